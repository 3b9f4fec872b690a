"""The views of tasks in Chromium."""

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import kvorum
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from tests.process.browser.tab import expect
from tests.support.stored_tasks import busy_app
from tests.support.waiting import eventually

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
    show_jobs(ops, app, "cancelled")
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


def show_jobs(tab, app, state):
    tab.page.goto(f"{tab.address}#/jobs?app=t{app.store.space.prefix.hex()}&queue=default&state={state}")
    tab.allow_edits()


def test_a_chain_is_cancelled_with_its_followers_and_retried_as_a_whole(ops, root):
    """A follower counts once, and not if it has ended. The focus stays on the page after each change."""
    app = kvorum.Tasks(root / "chain")
    step = app.task(name="step")(lambda: None)
    first = step.enqueue()
    second = step.using(after=[first]).enqueue()
    third = step.using(after=[first, second]).enqueue()
    last = step.using(after=[third]).enqueue()
    step.using(after=[first]).enqueue().cancel()
    step.enqueue()
    title = ops.main.get_by_role("heading", name="Jobs", exact=True)
    show_jobs(ops, app, "waiting")
    ops.page.get_by_label(f"Select {first.id}").check()
    ops.button("Cancel 1 selected").press("Enter")
    expect(ops.dialog).to_contain_text("This also cancels 3 followers.")
    ops.button("Cancel 1 job").press("Enter")
    ops.shows("1 job cancelled")
    expect(title).to_be_focused()

    assert [each.cancel() for each in (last, third, second)] == [True] * 3
    show_state(ops, "Cancelled")
    ops.page.get_by_label(f"Select {last.id}").check()
    ops.button("Retry 1 selected").press("Enter")
    ops.shows(f"0 jobs requeued. 1 job stayed: {last.id}, because it waits for a job that is dead, cancelled or gone.")
    expect(title).to_be_focused()

    ops.page.get_by_label("Select all").check()
    ops.button("Retry 5 selected").click()
    expect(ops.page.get_by_role("status")).to_have_text("5 jobs requeued.")
    assert [each.info().state for each in (first, second, third, last)] == ["waiting", *["delayed"] * 3]


def test_an_earlier_error_names_its_group(ops, nodes, root):
    """The traceback is so long that it is cut when the next attempt fails."""
    app = kvorum.Tasks(root / "groups")

    async def fail_twice():
        async with kvorum.connect_async(f"{nodes.url}/groups?timeout=60&token_file={nodes.directory}/ops") as db:
            served = kvorum.Tasks(db)

            async def deliver():
                raise KeyError(0)

            @served.task(name="ship", attempts=2, backoff=0)
            async def ship():
                async with asyncio.TaskGroup() as group:
                    for _ in range(5):
                        group.create_task(deliver())

            job = await ship.aenqueue()
            engine = Engine(served, db, LoopExecutor(served, db, 1), queues=["default"], ttl=300)
            running = asyncio.create_task(engine.run())
            await eventually(lambda: served.queue().ajobs("dead"), "a dead letter")
            engine.stop(0)
            await running
            return job.id

    with ThreadPoolExecutor(1) as pool:
        job_id = pool.submit(asyncio.run, fail_twice()).result()
    ops.page.goto(f"{ops.address}#/job?app=t{app.store.space.prefix.hex()}&id={job_id}")
    expect(ops.main.locator("summary")).to_contain_text(
        "ExceptionGroup: unhandled errors in a TaskGroup (5 sub-exceptions) KeyError: 0"
    )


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
