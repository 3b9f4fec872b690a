"""What the console shows of a web site's sessions, cache and tasks, and of the times of changes, in Chromium."""

import asyncio
import pickle
import re
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from tests.process.browser.tab import expect
from tests.support.caches import use_cache

COOKIE = "q7" * 16
TASK = "newsletters.subscriptions.tasks.send_confirmation_reminder"
LINES = """(name) => [...name.childNodes].filter((word) => word.data).map((word) => {
    const range = new Range();
    range.selectNode(word);
    return range.getClientRects().length;
})"""


def test_sessions_are_hidden_and_the_cache_is_legible(ops, root):
    """A login that happens while the page is open appears without its cookie."""
    site, head = (root / "site").with_codec("bytes"), struct.pack("<?d", 0, float("inf"))
    site.set(("django-cache", "value", ":1:cart"), head + pickle.dumps({"tea": 42}, 5))
    site.set(("django-sessions", "", "value", COOKIE), head + b"signed")

    ops.browse("site", "django-sessions", "''", "value")
    expect(ops.rows).to_contain_text(["sessions are hidden"])  # the page before also has one row
    expect(ops.rows).to_have_count(1)
    site.set(("django-sessions", "", "value", "z" + COOKIE[1:]), head + b"signed")
    expect(ops.main.locator(".feed")).to_contain_text("sessions are hidden")
    ops.inspect("sessions")
    assert not re.search(f"q7q7|{b'q7q7'.hex()}", ops.page.content())
    ops.rows.get_by_role("link").click()
    ops.shows("their names are the login cookies")

    ops.browse("site", "django-cache", "value", key=":1:cart")
    expect(ops.value).to_have_text("'tea' 42")
    ops.inspect("cached")


@pytest.mark.extended
def test_history_and_the_leader_have_times(ops, root):
    """The history also says how long it keeps a value."""
    root.set("setting", 1)
    root.set("setting", 2)

    ops.browse(key="setting")
    expect(ops.cell("current", "Written")).to_have_text(re.compile(r"\d s ago"))
    ops.shows("A replaced value is kept for 5 min")
    ops.inspect("history")
    ops.follow("Cluster")
    ops.shows(re.compile(r"term \d+, elected \d+ (s|min) ago"))
    ops.inspect("elected")


@pytest.mark.extended
def test_a_long_task_name_breaks_between_words(ops, root):
    """Each of its words stands in one line."""
    app = kvorum.Tasks(root / "names")
    app.task(name=TASK)(lambda: None).enqueue()

    ops.page.goto(f"{ops.address}#/tasks?app=t{app.store.space.prefix.hex()}")
    ops.follow("By task")
    ops.page.set_viewport_size({"width": 1100, "height": 800})

    assert ops.row(TASK).locator("bdi").evaluate(LINES) == [1] * 6
    ops.inspect("long-name")


def test_caches_are_listed_with_their_figures(ops, nodes):
    """A name is shown as text, and a long one fits."""
    url = f"{nodes.url}?timeout=60&token_file={nodes.directory}/ops"

    async def use():
        await use_cache(url, "shop", "django-cache", "", writes=250, max_bytes=2**18)
        await use_cache(url, "blog", "<b>pages</b>" + "x" * 200, writes=30, max_entries=300)

    with ThreadPoolExecutor(1) as thread:  # Playwright occupies this thread's loop
        thread.submit(asyncio.run, use()).result()
    ops.follow("Caches")

    shown = {"Budget": "256 KiB", "Entries": "208", "Hits": "1", "Misses": "2", "Hit rate": "33.3 %", "Evictions": "42"}
    for column, text in shown.items():
        expect(ops.cell("shop/django-cache", column)).to_have_text(text)
    ops.shows("blog/<b>pages<%2Fb>xxx")
    ops.inspect("caches")


def test_space_is_added_up_over_several_steps(ops, nodes):
    """A prefix is shown as text."""
    with kvorum.connect(f"{nodes.url}?timeout=60&values=bytes&token_file={nodes.directory}/ops") as db:
        for first in range(0, 12_000, 4000):
            db.set_many({("<i>logs<", number): bytes(100) for number in range(first, first + 4000)})
        ops.follow("Space")

        expect(ops.row("<i>logs</").locator("[data-label=Keys]")).to_have_text("12,000")
        expect(ops.page.get_by_role("button", name="Measure again")).to_be_enabled()
        ops.inspect("space")
        db.clear("<i>logs<")
