"""The view Top."""

import contextlib
import threading

import kvorum
from tests.process.browser.tab import expect

MARKUP = "<img src=x onerror=alert(1)>" + "_without_any_break" * 10


@contextlib.contextmanager
def conflicts(nodes, root):
    """A program of the user shop loses each first attempt to a rival."""
    is_over = threading.Event()

    def sell(db):
        runs = []

        def attempt(tr):
            tr.set("sold", tr.get(MARKUP, 0))
            if not runs:
                runs.append(root.increment(("shop", MARKUP)))

        db.run(attempt)

    def work():
        with kvorum.connect(f"{nodes.url}/shop?timeout=60&token_file={nodes.directory}/shop") as db:
            while not is_over.wait(0.1):
                sell(db)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def test_administrator_sees_clients_keys_and_conflicts(ops, nodes, root):
    """Markup in a key stays text, and a long key leaves room for the other columns."""
    with conflicts(nodes, root):
        ops.follow("Top")
        expect(ops.row("shop · ").filter(has_text=MARKUP)).to_have_count(1)
        ops.inspect("top")
        assert ops.cell(MARKUP, "Client").first.bounding_box()["width"] > 150
        ops.button("Conflicts").click()
        expect(ops.cell(MARKUP, "Mostly by")).to_contain_text("shop · ")
        expect(ops.rows).to_have_count(1)
        ops.inspect("top-conflicts")
    expect(ops.main.locator("img")).to_have_count(0)


def test_other_users_see_no_load_and_leave_no_connection(ops, open_tab):
    """Keys are data. The calls of a console have its name, and a logout ends its clients before they are idle."""
    visitor = open_tab(ops.address)
    visitor.log_in("reader")
    visitor.follow("Top")
    visitor.shows("this is for administrators")
    ops.follow("Top")
    expect(ops.row("reader · kvorum console").first).to_be_visible()

    with visitor.page.expect_response("**/api/log-out"):
        visitor.button("Log out").click()

    for _ in range(5):
        with ops.page.expect_response("**/api/top") as answer:
            pass
        if "reader" not in (users := {row["user"] for row in answer.value.json()["clients"]}):
            break
    assert "reader" not in users
    assert "ops" in users
