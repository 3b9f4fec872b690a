"""The console of three nodes in Chromium. Each test has a subspace of its own."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from tests.process.browser.tab import TOKENS, expect

MARKUP = "\"'><img src=x onerror=alert(1)><b id=planted>&amp;"
LONG = "a-very-long-name" + "_without_any_break" * 10


def dead_letter(db, name, value, error):
    queue = kvorum.Queue(db, name, ttl=300)
    queue.put(value)
    queue.fail(queue.take(60), error, retry=False)
    return queue


@pytest.mark.extended
def test_login_lasts_for_the_tab_until_logout(visitor, root, open_tab):
    """A closed cluster shows its state to anybody, and keys after a token that it knows, in that tab alone."""
    (root / "private").set("plan", 1)
    expect(visitor.row("healthy")).to_have_count(3)
    expect(visitor.row("leader")).to_have_count(1)
    visitor.shows("Sizes and traffic need a login")
    visitor.inspect("cluster")
    visitor.follow("Keys")
    visitor.send_token("0" * 64)
    visitor.shows("This token belongs to nobody")
    visitor.inspect("login")
    visitor.send_token("two words")
    visitor.shows("A token is one line")
    visitor.send_token(f' "{TOKENS["ops"]}" ')
    expect(visitor.row("private")).to_be_visible()

    visitor.page.reload()
    expect(visitor.row("private")).to_be_visible()
    open_tab(visitor.page.url).shows("This cluster is closed")
    visitor.button("Log out").click()
    visitor.shows("This cluster is closed")
    expect(visitor.main).not_to_contain_text("private")
    assert TOKENS["ops"] not in visitor.page.evaluate("JSON.stringify([sessionStorage, localStorage, document.cookie])")


def test_pages_and_search_reach_every_key(ops, root):
    """Three pages hold 120 keys once each and in order, and a search finds a name further down."""
    db = root / "paged"
    db.set_many({("user", number): {"name": f"user {number}"} for number in range(120)} | {("tag", "Needle", 7): 1})
    ops.browse("paged", "user")
    for first in (0, 50, 100):
        expect(ops.rows.locator(".names")).to_have_text([str(number) for number in range(first, min(120, first + 50))])
        if first < 100:
            ops.follow("Next page")
    expect(ops.page.get_by_role("link", name="Next page")).to_have_count(0)

    ops.button("Back").click()
    ops.follow("97")
    expect(ops.value).to_contain_text("user 97")
    ops.page.go_back()
    expect(ops.row("user 97")).to_be_in_viewport()
    ops.page.reload()  # as from a bookmark: the page before is not known, so Back would lead anywhere
    expect(ops.page.get_by_role("link", name="First page")).to_be_visible()
    expect(ops.button("Back")).to_have_count(0)

    ops.follow("paged")
    expect(ops.rows).to_have_count(2)
    for text, found in (("needle", ["tag/Needle/7"]), ("haystack", [])):
        ops.page.get_by_role("searchbox").fill(text)
        ops.button("Search").click()
        ops.shows("Searched 121 keys")
        expect(ops.rows.locator(".names")).to_have_text(found)
        ops.inspect(f"search-{text}")
    db.set(("tag", "7", "end "), 1)
    for text, found in (("paged/tag/\"7\"/'end '", "tag/\"7\"/'end '"), ("needle/7 ", "tag/Needle/7")):
        ops.page.get_by_role("searchbox").fill(text)
        ops.button("Search").click()
        expect(ops.rows.locator(".names")).to_have_text([found])


def test_values_are_shown_with_their_lifetime_and_their_changes(ops, root):
    """JSON, text and hex, with no number rounded; a TTL and a lease; and what a program writes meanwhile."""
    db = root / "shown"
    db.set("config", {"id": 2**63 + 1, "regions": ["eu"], "sale": True}, ttl=3 * 86400 + 1800)
    db.with_codec("bytes").set("logo", b"\x89PNG\x00\xff" * 9)
    with db.lease(ttl=300) as lease:
        db.set("owner", "web-1", lease=lease)
        ops.browse("shown")
        expect(ops.cell("config", "Expires")).to_have_text("3 d")
        expect(ops.cell("owner", "Expires")).to_have_text("lease")
        db.set("news", "just in")
        expect(ops.row("news")).to_contain_text("just in")
        expect(ops.main.locator(".feed")).to_contain_text("just in")
        ops.inspect("keys")
        ops.follow("owner")
        ops.shows(f"Lease{lease.id}")
        ops.follow("Leases")
        expect(ops.cell(str(lease.id), "Keys")).to_have_text("1")
        ops.inspect("leases")

    ops.browse("shown", key="config")
    expect(ops.value).to_have_text('{ "id": 9223372036854775809, "regions": [ "eu" ], "sale": true }')
    ops.shows("Time to live3 d")
    ops.inspect("key")
    ops.button("Text").click()
    expect(ops.value).to_have_text('{"id":9223372036854775809,"regions":["eu"],"sale":true}')
    ops.button("Hex").click()
    expect(ops.value).to_contain_text("7b 22 69 64 22 3a")
    ops.follow("shown", "logo")
    expect(ops.value).to_contain_text("89 50 4e 47 00 ff")
    expect(ops.button("JSON")).to_be_disabled()
    ops.inspect("hex")
    db.delete("logo")
    ops.shows("There is no such key")


def test_an_edit_needs_the_switch_and_can_be_put_back(ops, root, logs):
    """No button changes anything at first. A mistake stays in the editor; a save keeps the TTL, and is audited."""
    db = root / "edited"
    db.set("limit", {"orders": 10})
    db.set("limit", {"orders": 20}, ttl=3600)
    ops.browse("edited")
    expect(ops.row("limit")).to_be_visible()
    changing = ops.main.get_by_role("button", name=re.compile("New|Edit|Delete|Put"))
    expect(changing).to_have_count(0)
    ops.follow("limit")
    expect(ops.row('{"orders":10}')).to_be_visible()
    expect(changing).to_have_count(0)

    ops.allow_edits()
    expect(changing).to_have_count(3)
    ops.edit("{orders: 30}")
    ops.button("Save").click()
    ops.shows("This is no JSON")
    expect(ops.field("Value")).to_have_value("{orders: 30}")
    ops.field("Value").fill('{"orders": 30}')
    ops.button("Save").click()
    ops.shows("Saved.")
    assert db.get("limit") == {"orders": 30}
    assert db.ttl("limit") > 3000

    ops.row('{"orders":10}').get_by_role("button", name="Put this back").click()
    expect(ops.dialog).to_contain_text('"orders": 10')
    ops.inspect("put-back")
    ops.button("Put back").click()
    ops.shows("The value was put back.")
    assert db.get("limit") == {"orders": 10}
    assert "put-back" in logs()
    ops.page.reload()
    expect(ops.page.get_by_role("switch")).not_to_be_checked()


@pytest.mark.extended
def test_a_draft_outlasts_other_views_but_not_the_login(ops, root):
    """The browser asks before a reload drops it, and the next user of the tab does not get it."""
    (root / "shop").set("note", "old")
    ops.browse("shop", key="note")
    ops.allow_edits()
    ops.edit('"half a sent')
    ops.follow("Runbooks")
    ops.shows("First steps")
    ops.page.go_back()
    expect(ops.field("Value")).to_have_value('"half a sent')
    with ops.page.expect_event("dialog") as question:
        ops.page.evaluate("void setTimeout(() => location.reload())")
    question.value.dismiss()

    ops.button("Log out").click()
    ops.send_token(TOKENS["shop"])
    ops.allow_edits()
    ops.button("Edit").click()
    expect(ops.field("Value")).to_have_value('"old"')
    ops.field("Value").fill('"new"')
    ops.page.keyboard.press("Control+Enter")
    ops.shows("Saved.")
    assert (root / "shop").get("note") == "new"


@pytest.mark.extended
def test_a_change_by_somebody_else_is_not_overwritten_unseen(ops, root):
    """A save and a delete are refused; the editor keeps the draft, shows their value, and saves when asked again."""
    db = root / "contested"
    db.set("mode", "first")
    ops.browse("contested", key="mode")
    ops.allow_edits()
    ops.edit('"mine"')
    db.set("mode", "theirs")
    ops.shows("This key has changed since you began")
    ops.button("Save").click()
    expect(ops.page.get_by_role("group", name="Their value")).to_have_text('"theirs"')
    assert db.get("mode") == "theirs"
    ops.inspect("conflict")
    ops.page.get_by_label("Replace this value with mine").check()
    ops.button("Save mine anyway").click()
    ops.shows("Saved.")
    assert db.get("mode") == "mine"

    ops.button("Delete key").click()
    db.set("mode", "theirs again")
    ops.button("Delete").click()
    expect(ops.dialog).to_contain_text("Nothing was written")
    assert db.get("mode") == "theirs again"
    ops.inspect("delete-key")


def test_keys_are_created_and_deleted(ops, root):
    """A new key is one that programs read; a subspace goes only after its count and a typed word, and goes alone."""
    db = root / "made"
    db.set_many({("old", number): number for number in range(73)} | {"older": 1})
    ops.browse("made")
    ops.allow_edits()
    ops.button("New key").click()
    ops.field("Name").fill("older")
    ops.field("Value").fill("41")
    ops.button("Create").click()
    expect(ops.dialog).to_contain_text("There is such a key already")
    ops.inspect("new-key")
    ops.field("Name").fill("('visits', 7)")
    ops.button("Create").click()
    expect(ops.value).to_have_text("41")
    assert db.increment(("visits", 7)) == 42
    expect(ops.value).to_have_text("42")
    ops.button("Delete key").click()
    ops.button("Delete").click()
    ops.shows("There is no such key")

    ops.browse("made", "old")
    expect(ops.rows).to_have_count(50)
    ops.button("Delete subspace").click()
    ops.button("Delete 73 keys").click()
    ops.inspect("delete-subspace")
    assert db.get(("old", 72)) == 72
    ops.field("Type delete").fill("delete")
    ops.button("Delete 73 keys").click()
    expect(ops.rows.locator(".names")).to_have_text(["older"])
    assert dict(db.items()) == {"older": 1}


@pytest.mark.extended
def test_an_edit_needs_no_mouse(visitor, root):
    """From the login to the save by Tab, Enter and Space; the focus outlasts a redraw, and returns from the editor."""
    page, db = visitor.page, root / "typed"
    db.set("greeting", "hello")

    def reach(target, key="Enter"):
        target.wait_for()
        for _ in range(60):
            if target.evaluate("(node) => node === document.activeElement"):
                return page.keyboard.press(key)
            page.keyboard.press("Tab")
        return pytest.fail(f"Tab does not reach {target}")

    reach(page.get_by_role("link", name="Keys"))
    reach(page.get_by_label("Token"), "Home")
    page.keyboard.type(TOKENS["ops"] + "\n")
    reach(page.get_by_role("link", name="typed (subspace)"))
    reach(page.get_by_role("link", name="greeting"))
    expect(visitor.value).to_be_visible()
    reach(page.get_by_role("switch"), "Space")
    reach(visitor.button("Edit"))
    expect(visitor.field("Value")).to_be_focused()
    page.keyboard.press("ControlOrMeta+a")
    page.keyboard.type('"good ')
    with page.expect_response("**/api/cluster"):
        pass
    page.keyboard.type('day"')
    reach(visitor.button("Save"))
    expect(visitor.button("Edit")).to_be_focused()
    assert db.get("greeting") == "good day"


def test_a_lock_shows_its_holder_and_its_waiter(ops, root, monkeypatch):
    """The waiter moves up when the holder leaves."""
    db, done = root / "locked", threading.Event()

    def wait():
        monkeypatch.setattr("socket.gethostname", lambda: "web-2")
        with db.lock("report"):
            done.wait(120)

    monkeypatch.setattr("socket.gethostname", lambda: "web-1")
    with ThreadPoolExecutor() as threads:
        try:
            with db.lock("report"), kvorum.Semaphore(db, "exports", 2).permit():
                waiter = threads.submit(wait)
                ops.follow("Locks")
                expect(ops.cell("report", "Waiting")).to_contain_text("web-2")
                expect(ops.cell("report", "Held by")).to_contain_text("web-1")
                expect(ops.cell("exports", "Hold or wait")).to_have_text("1")
                ops.inspect("locks")
            expect(ops.cell("report", "Held by")).to_contain_text("web-2")
            expect(ops.cell("report", "Waiting")).to_have_text("nobody")
        finally:
            done.set()
        waiter.result()


def test_dead_letters_are_retried_and_discarded(ops, root):
    """A queue shows its depth, its oldest job and its dead letters; a worker gets the one that was retried."""
    db = root / "jobs"
    dead_letter(db, "orders", {"order": 1}, "the carrier refused the address").close()
    queue = dead_letter(db, "orders", {"order": 2}, "Traceback:\n  ship()\nKeyError: 'street'")
    queue.put({"order": 3})
    ops.follow("Queues")
    expect(ops.cell("orders", "Waiting")).to_have_text("1")
    expect(ops.cell("orders", "Oldest job")).to_contain_text('{"order":3}')
    ops.inspect("queues")
    ops.follow("2 dead")
    ops.row("KeyError").locator("summary").click()
    expect(ops.main.get_by_text("ship()")).to_be_visible()
    expect(ops.button("Retry")).to_have_count(0)
    ops.allow_edits()
    ops.inspect("dead-letters")

    ops.row("carrier").get_by_role("button", name="Retry").click()
    expect(ops.rows).to_have_count(1)
    ops.button("Discard").click()
    ops.inspect("discard")
    ops.dialog.get_by_role("button", name="Discard").click()
    ops.shows("No dead letters")
    jobs = [queue.take(60), queue.take(60)]
    assert sorted(job.value["order"] for job in jobs) == [1, 3]
    assert (queue.stats().waiting, queue.dead()) == (0, [])

    for job in jobs:
        queue.fail(job, "again", retry=False)
    ops.page.reload()
    ops.allow_edits()
    ops.button("Retry this page").click()
    ops.dialog.get_by_role("button", name="Retry").click()
    ops.shows("No dead letters")
    assert queue.stats().waiting == 2
    queue.close()


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("user", ["shop", "reader"])
def test_a_user_gets_what_the_grants_allow(visitor, root, user):
    """Only their subspace is listed; another one's address is refused, as are the leases. A reader gets no edits."""
    (root / "shop").set("price", 5)
    (root / "billing").set("iban", "secret")
    with (root / "shop").lock("restock"), (root / "billing").lock("payday"):
        visitor.log_in(user)
        expect(visitor.rows.locator(".names")).to_have_text(["shop"])
        visitor.follow("Locks")
        expect(visitor.rows.locator(".names")).to_have_text(["shop/restock"])
    visitor.browse("shop", key="price")
    expect(visitor.value).to_have_text("5")
    expect(visitor.page.get_by_role("switch")).to_have_count(1 if user == "shop" else 0)
    if user == "shop":
        visitor.allow_edits()
        visitor.edit("6")
        visitor.button("Save").click()
        visitor.shows("Saved.")
    assert (root / "shop").get("price") == (6 if user == "shop" else 5)

    visitor.page.goto(visitor.address + "#/key?key=" + b"\x02billing\x00\x02iban\x00".hex())
    expect(visitor.main.get_by_role("heading", name="History")).to_have_count(0)
    visitor.shows("Not allowed")
    expect(visitor.main).not_to_contain_text("secret")
    visitor.follow("Leases")
    visitor.shows("A lease expires unless it is renewed")
    visitor.shows("Not allowed")
    if user == "reader":
        visitor.inspect("denied")


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("name", [MARKUP, LONG], ids=["markup", "long"])
def test_odd_names_and_values_stay_text_within_the_window(ops, root, name, monkeypatch):
    """As subspace, key, value, search, lock, holder, queue, job and error, in every view and dialog that shows them."""
    db = root / name

    def stays_text(view, place, times):
        expect(place).to_contain_text(re.compile(".*".join([re.escape(name[:100])] * times), re.DOTALL))
        expect(ops.page.locator("#planted, main img, dialog img")).to_have_count(0)
        if name == LONG:
            ops.inspect(f"long-{view}")

    db.with_codec("bytes").set(name, name.encode())
    ops.browse(name)
    expect(ops.cell(name, "Size")).to_have_text(f"{len(name)} B")
    db.with_codec("bytes").set(name, name.encode() + b"!")
    stays_text("keys", ops.main, 5)
    ops.page.get_by_role("searchbox").fill(name)
    ops.button("Search").click()
    ops.shows("Searched 1 key")
    ops.rows.get_by_role("link").click()
    ops.allow_edits()
    stays_text("key", ops.main, 3 if name == LONG else 5)  # History shortens a long value
    ops.button("Put this back").click()
    stays_text("put-back", ops.dialog, 2)
    ops.page.keyboard.press("Escape")
    ops.button("Edit").click()
    expect(ops.field("Value")).to_have_value(name + "!")

    monkeypatch.setattr("socket.gethostname", lambda: name[:100])
    with db.lock(name):
        ops.follow("Locks")
        expect(ops.main.get_by_role("columnheader", name="Held by")).to_be_visible()
        stays_text("locks", ops.main, 2)
    queue = dead_letter(db.with_codec("bytes"), name, name.encode(), name)
    queue.put(name.encode())
    queue.close()
    ops.follow("Queues")
    stays_text("queues", ops.row(name).filter(has_text="1 dead"), 3)
    ops.row(name).get_by_role("link", name="1 dead").click()
    ops.main.locator("summary").click()
    stays_text("dead-letters", ops.main, 5)
