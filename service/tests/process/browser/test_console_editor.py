"""A key's page and its editor in Chromium, while programs write."""

import re
import sys
from functools import partial

import pytest

import kvorum
from kvorum.testing import Process, wait_for
from tests.process.browser.tab import expect
from tests.support.patience import PatientCluster

PASTE = """(node, text) => { node.value = text; node.dispatchEvent(new Event("input")) }"""
"""Playwright's `fill` takes minutes for thousands of lines."""
VALUE_AND_CURRENT_ROW = """() => [".value-box", "tbody tr:has(.badge.info) .preview"]
    .map((selector) => document.querySelector(selector)?.textContent)"""


@pytest.fixture(scope="module")
def cluster_class():
    return partial(PatientCluster, size=1)


@pytest.fixture
def db(root, request):
    """The test's own subspace."""
    return root / request.node.name


@pytest.fixture
def open_key(ops, request):
    """Opens the page of the key k in that subspace, with edits allowed."""

    def open_key():
        ops.browse(request.node.name, key="k")
        ops.allow_edits()

    return open_key


def refused(tab, press):
    """Press something that saves; wait until the editor has taken the answer, which must be a conflict."""
    with tab.page.expect_response("**/api/save") as answer:
        press()
    assert answer.value.json()["error"]["code"] == "conflict"
    expect(tab.field("Value")).to_be_editable()
    expect(tab.button("Save")).to_be_enabled()


def consent(tab):
    return tab.page.get_by_role("checkbox", name=re.compile("Replace this value|Store the key again|I am sure"))


def middle(button):
    box = button.bounding_box()
    return box["x"] + box["width"] / 2, box["y"] + box["height"] / 2


def address_of(console):
    return re.search(r"(http://\S+) until", console.text)


def ttl_field(tab):
    return tab.page.get_by_label("Time to live in seconds")


def test_only_its_own_button_decides_a_conflict(ops, db, open_key):
    """Ctrl+Enter, and Enter or a click on Save, bring the conflict again; so does that button after a third value."""
    db.set("k", "first")
    open_key()
    ops.edit('"mine"')
    db.set("k", "theirs")
    shortcut, save = partial(ops.field("Value").press, "Control+Enter"), ops.button("Save")
    for press in (shortcut, shortcut, partial(save.press, "Enter"), partial(save.press, "Enter"), save.click):
        refused(ops, press)
    assert db.get("k") == "theirs"

    db.set("k", "third")
    consent(ops).check()
    refused(ops, partial(ops.button("Save mine anyway").press, "Enter"))
    expect(ops.page.get_by_role("group", name="Their value")).to_have_text('"third"')
    expect(ops.button("Save mine anyway")).not_to_be_focused()
    expect(consent(ops)).not_to_be_checked()
    ops.button("Discard mine").click()
    expect(ops.value).to_have_text('"third"')
    assert db.get("k") == "third"


def test_no_click_alone_decides_a_conflict(ops, db, open_key):
    """The layout may put any button under the pointer. The box says of when its value is, and what came after."""
    db.set("k", "first")
    open_key()
    ops.edit('"mine"')
    db.set("k", "theirs")
    refused(ops, ops.button("Save").click)
    ops.button("Save mine anyway").click()
    expect(consent(ops)).to_be_focused()
    assert db.get("k") == "theirs"

    ops.shows("When you pressed Save, the key held:")
    db.set("k", "third")
    ops.shows("has changed again since you pressed Save")
    db.delete("k")
    ops.shows("This key was deleted")


def test_a_dialog_that_opens_under_the_pointer_needs_a_consent(ops, db, open_key):
    """The button that opens it is moved to where its verb comes up, as some window would have it."""
    db.set("k", 1)
    open_key()
    ops.button("Delete key").click()
    expect(ops.dialog).to_contain_text("k will be deleted.")
    x, y = middle(ops.button("Delete"))
    ops.button("Go back").click()
    left, top = middle(ops.button("Delete key"))
    ops.button("Delete key").evaluate("(node, by) => node.style.translate = by", f"{x - left}px {y - top}px")
    ops.page.mouse.click(x, y)
    expect(consent(ops)).not_to_be_checked()
    ops.button("Delete").click()
    expect(consent(ops)).to_be_focused()
    assert db.get("k") == 1
    consent(ops).check()
    ops.button("Delete").click()
    ops.shows("The key was deleted.")


def test_a_key_that_never_rests_is_reset_and_deleted_with_a_consent(ops, db, open_key):
    """It counts on before each request, and keeps its TTL. One's own delete is blamed on nobody else."""
    db.increment("k", ttl=9000)
    open_key()
    ops.page.route(re.compile("/api/(save|delete)$"), lambda route: (db.increment("k"), route.continue_()))
    ops.edit("0")
    refused(ops, ops.button("Save").click)
    consent(ops).check()
    ops.page.get_by_label("Also replace any later value").check()
    ops.button("Save mine anyway").click()
    ops.shows("Saved.")
    assert db.get("k") == 0
    assert 8000 < db.ttl("k") < 9200

    ops.button("Edit").click()
    ops.button("Delete key").click()
    ops.button("Delete").click()
    expect(ops.dialog.get_by_role("group", name="Present value")).to_have_text("1")
    ops.button("Delete").click()
    anyway = ops.page.get_by_label("Do it anyway")
    expect(anyway).to_be_focused()
    anyway.check()
    ops.button("Delete").click()
    expect(ops.main).to_contain_text("This key was deleted.")
    assert db.get("k") is None


def test_json_stays_readable_and_its_history_shows_what_differs(ops, db, open_key):
    """Text replaces JSON only with a consent. A row names each change with its path, and nothing that stayed."""
    order = {"customer": "Ana", "note": "Ring twice. " * 20, "roles": ["buyer", "admin", "payer"]}
    db.set("k", order | {"status": "open", "rev": 2})
    open_key()
    expect(ops.rows).to_have_count(1)
    for _ in range(2):  # the second write changes nothing, and must not borrow the change of the next one
        db.set("k", order | {"status": "sent", "rev": 2})
    db.set("k", order | {"roles": ["buyer", "payer"], "status": "sent", "rev": 3})
    beginning = re.compile(r'^\{"customer"')
    differences = ['roles[1]: removed "admin" rev: 2 → 3', beginning, 'status: "open" → "sent"', beginning]
    expect(ops.rows.locator(".preview")).to_have_text(differences)
    assert ops.rows.locator(".preview").evaluate_all("(all) => all.every((it) => it.scrollWidth <= it.clientWidth)")

    ops.button("Text").click()
    ops.button("Edit").click()
    for text, why in (
        ("[1e999]", "could not store"),
        ('{"a":1,"a":2}', "more than once"),
        ("plain", "not be stored as"),
    ):
        ops.field("Value").fill(text)
        ops.button("Save").click()
        ops.shows(why)
    assert db.get("k")["rev"] == 3
    ops.page.get_by_label("Let me save any Text here").check()
    ops.button("Save").click()
    ops.shows("Saved.")
    assert db.with_codec("bytes").get("k") == b"plain"

    ops.shows("Size5 B")
    ops.button("Hex").click()
    ops.edit("no hex")
    ops.button("Save").click()
    ops.shows("Hex needs two digits")
    assert not ops.page.get_by_text("Saved.").count()


def test_a_save_whose_answer_is_lost_is_not_blamed_on_somebody(ops, db, open_key):
    """Nor is the conflict that the next save meets. Here a proxy answers, with JSON of its own."""
    db.set("k", 1)
    open_key()
    ops.edit("2")
    gateway = {"status": 502, "json": {"message": "Bad Gateway"}}
    ops.page.route("**/api/save", lambda route: route.fulfill(response=route.fetch(), **gateway), times=1)
    ops.button("Save").click()
    ops.shows("did not say whether this was done")
    ops.shows("Your own earlier try may be the cause.")
    refused(ops, ops.button("Save").click)
    expect(ops.main).not_to_contain_text("Somebody")
    assert db.get("k") == 2
    ops.errors[:] = [error for error in ops.errors if "status of 502" not in error]


def test_a_new_key_keeps_what_was_typed(ops, db, request):
    """Through Escape and Back, and a reload would ask. Ctrl+Enter creates the key, which ends all that."""
    would_ask = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"
    db.set("other", 1)
    ops.browse(request.node.name)
    ops.allow_edits()
    ops.button("New key").click()
    ops.field("Name").fill("k")
    ops.field("Value").fill('"typed"')
    ttl_field(ops).fill("9000.5")
    assert ops.page.evaluate(would_ask)
    ops.page.keyboard.press("Escape")
    ops.button("New key").click()
    ops.page.go_back()
    ops.follow(f"{request.node.name} (subspace)")
    expect(ops.row("other")).to_be_visible()
    ops.button("New key").click()
    ops.field("Value").press("Control+Enter")
    expect(ops.value).to_have_text('"typed"')
    assert 8000 < db.ttl("k") < 9100
    assert not ops.page.evaluate(would_ask)


def test_a_ttl_lands_only_on_the_key_that_was_shown(ops, db, open_key):
    """Not on another value, nor after a program has changed the TTL, even a counter's."""
    db.set("k", "old")
    open_key()
    for meanwhile in (
        partial(db.set, "k", 1),
        partial(db.set, "k", 2, ttl=9000),
        partial(db.expire, "k", 5000),
        partial(db.persist, "k"),
    ):
        ops.button("Change TTL").click()
        ttl_field(ops).fill("1000")
        meanwhile()
        ops.button("Change").click()
        expect(ops.dialog).to_contain_text("Nothing was written")
        assert db.ttl("k") > 1100
        ops.button("Go back").click()


def test_a_save_without_typing_is_a_write_or_a_conflict(ops, db, open_key):
    """The write keeps the bytes. After a change or a delete, the value that the editor shows can be stored again."""
    raw = db.with_codec("bytes")
    raw.set("k", b"[1,  2]")
    open_key()
    ops.button("Edit").click()
    ops.button("Save").click()
    expect(ops.rows).to_have_count(2)
    assert raw.get("k") == b"[1,  2]"

    for meanwhile, text in ((partial(db.set, "k", 3), "has changed"), (partial(db.delete, "k"), "was deleted")):
        ops.button("Edit").click()
        meanwhile()
        refused(ops, ops.button("Save").click)
        ops.shows(f"This key {text}")
        consent(ops).check()
        ops.button("Save mine anyway").click()
        expect(ops.value).to_be_visible()
        assert (db.get("k"), db.ttl("k")) == ([1, 2], float("inf"))


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("way", ["save", "put-back"])
def test_an_expired_key_comes_back_only_with_a_ttl_that_was_asked_for(ops, db, open_key, nodes, way):
    """Even if it got its TTL after the page was loaded."""
    db.set("k", "old")
    open_key()
    if way == "save":
        ops.edit('"mine"')
    db.expire("k", 0.1)
    if way == "save":
        wait_for(lambda: db.get("k") is None, "expiry", nodes.nodes)
        refused(ops, ops.button("Save").click)
        ops.shows("This key has expired.")
        ops.inspect("expired")
        consent(ops).check()
    else:
        expect(ops.row("expired")).to_be_visible()
        ops.button("Put this back").click()
    store = ops.button("Save mine anyway" if way == "save" else "Put back")
    store.click()
    expect(ttl_field(ops)).to_be_focused()
    assert db.get("k") is None
    ttl_field(ops).fill("9000")
    store.click()
    expect(ops.value).to_have_text('"mine"' if way == "save" else '"old"')
    assert 8000 < db.ttl("k") < 9100


def test_a_ttl_is_set_changed_and_removed(ops, db, open_key):
    """Zero deletes nothing, a fraction is taken, and a counter may count on. The editor says what a save keeps."""
    db.set("k", 0)
    open_key()
    for seconds, shown in ((90_000, "(1 d|24 h)"), (9000.5, "2 h")):
        ops.button("Change TTL").click()
        ttl_field(ops).fill("0")
        ops.button("Change").click()
        expect(ttl_field(ops)).to_be_focused()
        db.increment("k")
        ttl_field(ops).fill(str(seconds))
        ops.button("Change").click()
        ops.shows(re.compile(f"Time to live{shown}"))
        assert 0.9 * seconds < db.ttl("k") < 1.01 * seconds
    ops.button("Edit").click()
    ops.shows("The key keeps its time to live: 2 h")
    ops.button("Cancel").click()

    ops.button("Change TTL").click()
    ops.page.get_by_label("Keep the key for ever").check()
    ops.inspect("ttl")
    ops.button("Change").click()
    ops.shows("Time to livenone")
    assert (db.get("k"), db.ttl("k")) == (2, float("inf"))


@pytest.mark.extended
def test_a_ttl_replaces_only_a_lease_that_was_shown(ops, db, open_key):
    """Nor does the page claim to have changed a key that is gone."""
    db.set("k", 1)
    open_key()

    def change(meanwhile):
        ops.button("Change TTL").click()
        ttl_field(ops).fill("9000")
        meanwhile()
        ops.button("Change").click()

    with db.lease(ttl=300) as lease:
        change(partial(db.set, "k", 1, lease=lease))
        expect(ops.dialog).to_contain_text("lease has changed meanwhile")
        ops.page.keyboard.press("Escape")
        change(lambda: expect(ops.dialog).to_contain_text("The key will leave its lease"))
        ops.shows("Leasenone")
    assert db.get("k") == 1
    change(partial(db.delete, "k"))
    expect(ops.dialog).to_contain_text("has expired or was deleted")


@pytest.mark.extended
def test_a_value_is_put_back_although_its_write_has_left_history(open_tab, tmp_path):
    """The page stays open meanwhile. The node then restarts with a long history, so that the test need not hurry."""
    settings = '[console]\nkeys = "anyone"\n[mvcc]\nretention_seconds = 1\n'
    with PatientCluster(tmp_path, size=1, settings=settings) as nodes:
        nodes.start()
        node = nodes.leader()
        with kvorum.connect(f"{nodes.url}?timeout=60") as db:
            db.set("k", "old")
            tab = open_tab(f"http://{node.http_endpoint}/console/")
            tab.browse(key="k")
            tab.allow_edits()
            version = int(tab.rows.locator("span.mono").get_attribute("title").removeprefix("version "))
            db.set("other", 1)
            tab.button("Change TTL").click()  # the page loads the key again, and keeps its rows
            ttl_field(tab).fill("9000")
            tab.button("Change").click()
            tab.shows("Time to live2 h")
            wait_for(lambda: node.metrics()["kvorum_backend_compacted_revision"] > version, "end of history", [node])
            node.stop()
            nodes.config.write_text(
                nodes.config.read_text().replace("retention_seconds = 1", "retention_seconds = 300")
            )
            node.start()
            db.set("k", "new")
            tab.row('"old"').get_by_role("button", name="Put this back").click()
            tab.button("Put back").click()
            tab.shows("The value was put back.")
            assert db.get("k") == "old"
        tab.page.close()
    tab.errors = [error for error in tab.errors if not error.startswith("Failed to load resource: net::")]


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("form", ["JSON", "Hex"])
def test_the_layout_of_the_editor_does_not_count_against_the_limit(ops, db, open_key, form):
    """What is too large is told before a save: when the editor would open, and while the text grows."""
    value = [{"a": [1, [2, 3]], "b": "c d"}] * (1500 if form == "JSON" else 1000)
    db.set("k", value)
    open_key()
    ops.button(form).click()
    ops.button("Edit").click()
    draft = ops.field("Value").input_value()
    assert len(draft) > 64 * 1024
    ops.field("Value").evaluate(PASTE, draft * 2)
    ops.shows("too large to edit")
    ops.field("Value").evaluate(PASTE, draft.replace(*(("1", "7") if form == "JSON" else ("31", "37")), 1))
    expect(ops.main).not_to_contain_text("too large to edit")
    ops.button("Save").click()
    ops.shows("Saved.")
    assert db.get("k") == [{"a": [7, [2, 3]], "b": "c d"}, *value[1:]]

    db.set("k", [""] * 15_000)  # 44 KiB, but a request escapes each quote
    ops.shows("Size43.9 KiB")
    ops.button("Edit").click()
    ops.shows("too large to edit")
    expect(ops.field("Value")).to_have_count(0)


def test_the_value_of_a_counter_agrees_with_its_history(ops, db, open_key):
    """At each of its steps, and after more changes than the page is told of."""
    db.set("k", 0)
    open_key()
    for steps in (1, 1, 1, 1, 30):
        number = [db.increment("k") for _ in range(steps)][-1]
        expect(ops.rows.first.locator(".preview")).to_have_text(str(number))
        assert ops.page.evaluate(VALUE_AND_CURRENT_ROW) == [str(number)] * 2
    expect(ops.rows.locator(".preview")).to_have_text([str(number - age) for age in range(20)])


@pytest.mark.extended(after=1)
@pytest.mark.parametrize(
    ("view", "edit"),
    [("key", "Edit"), ("keys", "New key"), ("dead-letters", "Retry")],
)
def test_a_reader_is_offered_no_edits(visitor, root, view, edit):
    """A writer is, in the same view."""
    shop = root / "shop"
    shop.set("price", 5)
    if view == "dead-letters":
        queue = kvorum.Queue(shop, "mail")
        queue.put(1)
        queue.fail(queue.take(60), "refused", retry=False)
        queue.close()
    links, text = {
        "keys": (("Keys", "shop (subspace)"), "price"),
        "key": (("Keys", "shop (subspace)", "price"), "current"),
        "dead-letters": (("Queues", "1 dead"), "refused"),
    }[view]
    for user, offered in (("shop", 1), ("reader", 0)):
        visitor.log_in(user)
        visitor.follow(*links)
        expect(visitor.row(text)).to_be_visible()
        expect(visitor.page.get_by_role("switch")).to_have_count(offered)
        if offered:
            visitor.allow_edits()
        expect(visitor.button(edit)).to_have_count(offered)
        visitor.button("Log out").click()


@pytest.mark.extended
def test_kvorum_console_offers_no_edits_with_the_url_of_a_reader(open_tab, nodes, root, tmp_path):
    """With that of a writer, it does."""
    (root / "shop").set("price", 5)
    for user, offered in (("shop", 1), ("reader", 0)):
        url = f"{nodes.url}/shop?token_file={nodes.directory}/{user}"
        console = Process([sys.executable, "-m", "kvorum"], ["console", url, "--port", "0"], tmp_path / f"{user}.out")
        console.start()
        try:
            tab = open_tab(wait_for(partial(address_of, console), "address", [console])[1])
            tab.browse(key="price")
            expect(tab.value).to_have_text("5")
            expect(tab.page.get_by_role("switch")).to_have_count(offered)
            tab.page.close()
        finally:
            console.stop(60)
