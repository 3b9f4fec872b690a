"""Searches, lines at locks, and a login that ends, in Chromium."""

import asyncio
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import kvorum
from kvorum.console.coordination import PLACES_MAX
from kvorum.console.search import SEARCHED_KEYS
from kvorum.testing import Process, wait_for
from kvorum_client.database.locks.aio import LOCK, SEMAPHORE
from kvorum_client.database.locks.place import LOCKS
from kvorum_client.subspace import Subspace
from tests.process.browser.tab import TOKENS, expect
from tests.process.console_page import folder, key
from tests.support import harness


def search(tab, text, found):
    tab.page.get_by_role("searchbox").fill(text)
    tab.button("Search").click()
    expect(tab.rows.locator(".names")).to_have_text(found)


def test_the_same_search_again_gives_the_new_result(ops, root):
    """A key is also found as `kvorum get` spells it: from above its subspace, in it, and not by its likes."""
    db = root / "sought"
    db.set_many({("user", 7342): 1, ("user", 73421): 1, ("user", "7342"): 1, "plum": 1})
    ops.browse("sought")
    search(ops, "plum", ["plum"])
    db.delete("plum")
    db.set("plumber", 1)
    search(ops, "plum", ["plumber"])
    search(ops, "('user', 7342)", ["user/7342"])
    ops.browse("sought", "user")
    expect(ops.rows).to_have_count(3)
    search(ops, "('user', 7342)", ["7342"])


@pytest.mark.extended
def test_a_search_goes_on_until_it_has_a_match_or_the_end(ops, root):
    """It never says "Nothing found" before that, nor after an earlier page had matches."""
    db, held = root / "many", []
    for first in range(0, SEARCHED_KEYS, 1000):
        db.set_many({("a", number): 1 for number in range(first, first + 1000)})
    db.set(("b", "needle"), 1)
    ops.browse("many")
    expect(ops.rows).to_have_count(2)
    ops.page.route(
        "**/api/search",
        lambda route: held.append(route) if route.request.post_data_json.get("from") else route.continue_(),
    )
    with ops.page.expect_request(lambda request: "search" in request.url and request.post_data_json.get("from")):
        search(ops, "needle", [])
    ops.shows("Searching…Searched 10,000 keys")
    held.pop().continue_()
    ops.page.unroute("**/api/search")
    expect(ops.rows.locator(".names")).to_have_text(["b/needle"])

    search(ops, "('a', 5)", ["a/5"])
    ops.follow("Search on")
    ops.shows("No further matches")


def test_lines_are_counted_and_no_waiter_passes_for_a_holder(ops, nodes):
    """Also a line that is longer than a page. Nodes do not know how many permits a semaphore has."""

    async def line_up():
        async with kvorum.connect_async(f"{nodes.url}?timeout=60&token_file={nodes.directory}/ops") as db:
            for name, kind, length in (("crowded", LOCK, PLACES_MAX + 50), ("exports", SEMAPHORE, 11)):
                async with db.client.transaction() as tr:
                    for number in range(1, length + 1):
                        tr.set(kind.queue(Subspace((name,))).pack(number), b'"web-%d"' % number, family=LOCKS)

    with ThreadPoolExecutor(1) as pool:  # Playwright has this thread's loop
        pool.submit(asyncio.run, line_up()).result()
    ops.follow("Locks")
    expect(ops.cell("crowded", "Waiting")).to_contain_text(f"and {PLACES_MAX + 41} more")
    ops.follow("Next page")
    expect(ops.cell("exports", "Hold or wait")).to_have_text("11")
    expect(ops.cell("exports", "In order of request")).to_contain_text("and 3 more")
    expect(ops.main).not_to_contain_text("Held by")


def test_a_failed_job_is_listed_with_its_type_and_first_line(ops, root):
    """In a plain queue here; test_console_on_tasks has the jobs of tasks."""
    queue = kvorum.Queue(root / "failed", "orders")
    queue.put(1)
    queue.fail(queue.take(60), ValueError("no street\nin order 1"), retry=False)
    queue.put(2)
    with pytest.raises(ExceptionGroup) as group:
        raise ExceptionGroup("parcels", [KeyError("zip")])  # noqa: EM101
    queue.fail(queue.take(60), group.value, retry=False)
    queue.close()
    ops.page.goto(f"{ops.address}#/dead-letters?queue={folder('failed', 'kvorum.queues', 'orders')}")
    headlines = ["ValueError: no street", "ExceptionGroup: parcels (1 sub-exception) KeyError: 'zip'"]
    expect(ops.main.locator("summary")).to_have_text(headlines)


def command(nodes, *arguments):
    done = harness.kvorum(*arguments, "--endpoints", nodes.leader().endpoint)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.extended
def test_tabs_follow_the_grants(open_tab, nodes, root, logs, tmp_path):
    """Also views that load once: in `kvorum console`, and in a node's console whose user keeps another grant."""
    run = partial(command, nodes)
    token = run("user", "add", "temp")
    run("grant", "temp", "read", "shop")
    run("grant", "temp", "read", "wages")
    (root / "wages").set("salary", "confidential")
    (tmp_path / "token").write_text(token)
    url = f"{nodes.url}/wages?token_file={tmp_path}/token"
    console = Process([sys.executable, "-m", "kvorum"], ["console", url, "--port", "0"], tmp_path / "console.out")
    console.start()
    try:
        local = wait_for(lambda: re.search(r"(http://\S+) until", console.text), "address", [console])[1]
        on_node = open_tab(f"http://{nodes.leader().http_endpoint}/console/#/keys?text=salary")
        on_node.send_token(token)
        tabs = {
            on_node: "confidential",
            open_tab(f"{local}#/keys?text=salary"): "confidential",
            open_tab(f"{local}#/space"): "Keys and values",
            open_tab(f"{local}#/key?key={key('wages', 'salary')}"): "confidential",
        }

        def all_show_their_data():
            for tab, text in tabs.items():
                tab.shows(text)

        def none_shows_its_data():
            for tab, text in tabs.items():
                expect(tab.page.locator("body")).not_to_contain_text(text)

        all_show_their_data()
        [*tabs][-1].page.get_by_title("Show all of it").click()
        run("revoke", "temp", "read", "wages")
        none_shows_its_data()
        run("grant", "temp", "read", "wages")
        all_show_their_data()
        cluster = open_tab(local)
        cluster.shows("Commits")
        tabs[cluster] = "Commits"
        run("user", "remove", "temp")
        none_shows_its_data()
        for tab in tabs:
            tab.page.close()
    finally:
        console.stop(60)


@pytest.mark.extended
def test_tabs_of_a_removed_user_show_the_login_form_alone(open_tab, nodes, root, logs):
    """Also views that ask for nothing more, or need no login; a dialog goes too. The next user gets the same view."""
    token = command(nodes, "user", "add", "mallory")
    command(nodes, "grant", "mallory", "read", "payroll")
    (root / "payroll").set("salary", "confidential")
    views = {
        "keys?text=salary": "confidential",
        "space": "payroll",
        "cluster": "Commits",
        f"key?key={key('payroll', 'salary')}": "confidential",
    }
    tabs = [open_tab(f"http://{nodes.leader().http_endpoint}/console/#/keys") for _ in views]
    for tab, (view, text) in zip(tabs, views.items(), strict=True):
        tab.send_token(token)
        expect(tab.header).to_contain_text("mallory")
        tab.page.goto(tab.address.removesuffix("keys") + view)
        tab.shows(text)
    tabs[-1].page.get_by_title("Show all of it").click()
    expect(tabs[-1].dialog).to_contain_text("confidential")

    command(nodes, "user", "remove", "mallory")
    for tab, text in zip(tabs, views.values(), strict=True):
        tab.shows("This token belongs to nobody")
        shown = tab.page.locator("body").text_content()
        assert (text in shown, "mallory" in shown, tab.dialog.count()) == (False, False, 0)
        assert token not in tab.page.evaluate("JSON.stringify(sessionStorage)")
    tabs[-1].send_token(TOKENS["ops"])
    expect(tabs[-1].value).to_contain_text("confidential")
