"""The views of tasks in Chromium."""

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import kvorum
from tests.process.browser.tab import expect
from tests.support.stored_tasks import busy_app

MARKUP = "\"'><img src=x onerror=alert(1)><b id=planted>&amp;" + "_without_any_break" * 6


@contextmanager
def working(nodes, subspace, name):
    """`busy_app` on a thread, because Playwright has this one's loop; gives the ids of its jobs."""
    made, ended = queue.Queue(), threading.Event()

    async def run():
        url = f"{nodes.url}/{subspace}?timeout=60&token_file={nodes.directory}/ops"
        async with kvorum.connect_async(url) as db, busy_app(db, name) as (_, ids):
            made.put(ids)
            await asyncio.to_thread(ended.wait)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(asyncio.run, run())
        try:
            yield made.get(timeout=120)
        finally:
            ended.set()
            running.result()


def show_state(tab, state):
    tab.main.get_by_role("list", name="States").get_by_role("link", name=state).click()
    expect(tab.main.get_by_role("list", name="States").locator("[aria-current]")).to_contain_text(state)


def test_operator_follows_a_job_and_retries_cancels_and_pauses(ops, nodes, root, logs):
    """Every view is accessible and fits; names, arguments, errors and results stay text; changes are audited."""
    with working(nodes, "mailer", MARKUP) as ids:
        app = kvorum.Tasks(root / "mailer")

        def inspect(name, text=MARKUP):
            expect(ops.main).to_contain_text(text)
            expect(ops.page.locator("#planted, main img")).to_have_count(0)
            ops.inspect(name)

        ops.browse("mailer")
        ops.follow("Queues in here", "a view of their own")
        expect(ops.cell(MARKUP, "Running")).to_have_text("1")
        expect(ops.button("Pause")).to_have_count(0)
        ops.allow_edits()
        ops.button("Pause").click()
        inspect("tasks", "paused")
        ops.follow("Workers")
        inspect("workers", "alive")
        ops.follow("Schedules")
        inspect("schedules", "not yet")
        ops.follow("Queues of tasks", "1 dead")
        ops.page.get_by_label("Select all").check()
        inspect("jobs", f"ValueError: {MARKUP}")
        expect(ops.main).not_to_contain_text("second line")
        assert ops.rows.locator(".preview.critical").evaluate("(it) => it.scrollWidth <= it.clientWidth")
        ops.follow(MARKUP)
        inspect("job", "Traceback")
        ops.button("Retry").click()
        ops.shows("1 job requeued")

        ops.follow(MARKUP)
        show_state(ops, "Waiting")
        expect(ops.rows).to_have_count(2)
        ops.page.get_by_label("Filter").fill("unknown")
        ops.button("Filter").click()
        expect(ops.rows).to_have_count(1)
        expect(ops.button("Cancel 0 selected")).to_be_disabled()
        ops.page.get_by_label(f"Select {ids['waiting']}").check()
        ops.button("Cancel 1 selected").click()
        expect(ops.dialog.get_by_role("button")).to_have_text(["Go back", "Cancel 1 job"])
        expect(ops.dialog.get_by_role("listitem")).to_have_text([f"unknown(){ids['waiting']}"])
        ops.button("Cancel 1 job").click()
        ops.shows("1 job cancelled")
        ops.field("Job id").fill(f" {ids['done']} ")
        ops.button("Open").click()
        expect(ops.main.get_by_role("group", name="Result")).to_contain_text("<b id=planted>")

        assert [app.job(ids[state]).info().state for state in ("dead", "waiting")] == ["waiting", "cancelled"]
        assert app.queue(MARKUP).stats().paused
        assert "cancel-jobs" in logs()


def test_a_job_that_returns_to_a_list_is_not_selected(ops, root):
    """Neither if it is back before the page has missed it, nor if a program took it out."""
    app = kvorum.Tasks(root / "ticked")
    first, second = map(app.task(name="charge")(lambda customer: customer).enqueue, ("ana", "bo"))
    assert [first.cancel(), second.cancel()] == [True, True]

    def comes_back_at_once(route):
        response = route.fetch()
        first.cancel()
        route.fulfill(response=response)

    ops.page.route("**/api/retry-jobs", comes_back_at_once)
    ops.page.goto(f"{ops.address}#/jobs?app=t{app.store.space.prefix.hex()}&queue=default&state=cancelled")
    ops.allow_edits()
    ops.page.get_by_label(f"Select {first.id}").check()
    ops.button("Retry 1 selected").click()
    ops.shows("1 job requeued")
    ops.page.get_by_label(f"Select {second.id}").check()
    expect(ops.main.locator(":checked")).to_have_count(1)

    second.retry()
    expect(ops.rows).to_have_count(1)
    second.cancel()
    expect(ops.rows).to_have_count(2)
    expect(ops.button("Retry 0 selected")).to_be_disabled()


def test_reader_sees_the_tasks_of_their_subspace_and_is_offered_no_change(visitor, nodes, root):
    """No list offers a change or the switch for it; the tasks of others are neither listed nor shown."""
    shop, private = (kvorum.Tasks(root / name) for name in ("shop", "private"))
    ours, theirs = (app.task(name="ship")(lambda: None) for app in (shop, private))
    _, secret = ours.enqueue(), theirs.enqueue()
    shop.set_schedule("daily", ours, every=100 * 86_400)
    visitor.log_in("reader")
    visitor.follow("Tasks")
    expect(visitor.cell("default", "Workers")).to_have_text("none")
    expect(visitor.main).not_to_contain_text("private")
    for links, text in (
        ([], "Oldest job"),
        (["Schedules"], "daily"),
        (["Tasks", "default"], "Due"),
        (["ship"], "Enqueued"),
    ):
        visitor.follow(*links)
        visitor.shows(text)
        expect(visitor.page.locator("body")).not_to_contain_text("Allow edits")
    visitor.page.goto(f"{visitor.address}#/job?app=t{private.store.space.prefix.hex()}&id={secret.id}")
    visitor.shows("You have no permission")
