"""The console's view by task, and what it shows of one job, in Chromium."""

import time

import pytest

import kvorum
from kvorum_client.tasks.eager import EagerWorker
from tests.process.browser.tab import expect

MARKUP = "\"'><img src=x onerror=alert(1)><b id=planted>" + "_without_any_break" * 6


@pytest.mark.extended
def test_operator_goes_from_a_task_to_the_errors_of_its_job(ops, root):
    """A task is found behind more jobs than one request reads; names and errors stay text."""
    app, calls = kvorum.Tasks(root / "by-task"), iter(range(1, 9))

    @app.task(name=MARKUP, attempts=3, backoff=0)
    def flaky():
        kvorum.report_progress({"step": MARKUP})
        msg = f"call {next(calls)} {MARKUP}"
        raise ValueError(msg)

    resize = app.task(name="images.resize")(lambda seconds: time.sleep(seconds) or seconds)
    rare = app.task(name="__proto__")(lambda: None)
    flaky.using(meta={"title": MARKUP}).enqueue()
    done = resize.enqueue(0.11)
    EagerWorker().run(app)
    app.db.run(lambda tr: [resize.using(tr=tr).enqueue(0) for _ in range(1001)])
    follower = app.task(name="sum")(lambda: None).using(after=[done, rare.enqueue()]).enqueue()

    def inspect(name, text=MARKUP):
        expect(ops.main).to_contain_text(text)
        expect(ops.page.locator("#planted, main img")).to_have_count(0)
        ops.inspect(name)

    ops.page.goto(f"{ops.address}#/tasks?app=t{app.store.space.prefix.hex()}")
    ops.follow("By task")
    expect(ops.cell("images.resize", "Waiting")).to_have_text("1,000+")
    expect(ops.cell("images.resize", "Done")).to_have_text("1")
    expect(ops.cell(MARKUP, "Failed attempts")).to_have_text("3")
    expect(ops.main).not_to_contain_text("0.4.0")
    inspect("by-task")
    ops.button("Count all").click()
    expect(ops.cell("images.resize", "Waiting")).to_have_text("1,001")
    ops.page.get_by_label("Sort by").select_option("waiting")
    expect(ops.rows.first).to_contain_text("images.resize")
    ops.page.get_by_label("Name of a task").fill("PROTO")
    expect(ops.rows).to_have_count(1)
    ops.follow("__proto__")
    ops.button("Search on").click()
    expect(ops.rows).to_have_count(1)
    inspect("jobs-of-task", "__proto__")

    ops.follow("Tasks", "By task", "1 dead", MARKUP)
    expect(ops.main.get_by_role("group", name="Last error")).to_contain_text("call 3")
    expect(ops.main.get_by_role("group", name="Progress")).to_contain_text('{"step": ')
    expect(ops.main.get_by_role("group", name="Meta")).to_contain_text('"title": ')
    ops.main.locator("summary", has_text="Failure 1").click()
    expect(ops.main.get_by_role("group", name="Failure 1")).to_contain_text("Traceback")
    inspect("job-with-errors", "call 2")

    ops.follow("Tasks", "By task", "sum")
    expect(ops.cell("sum", "Due")).to_have_text("after 2 jobs")
    ops.follow("sum")
    ops.shows(follower.id)
    expect(ops.cell("__proto__", "State")).to_have_text("waiting")
    inspect("job-that-waits", "1 of 2 jobs not done")


def test_operator_finds_the_large_subspace(ops, root):
    """It has more keys than one request reads."""
    (space := root / "sizes").set_many({("large", number): "x" * 2000 for number in range(600)} | {("small", 1): "x"})
    ops.page.goto(f"{ops.address}#/keys?folder=t{space.db.space.prefix.hex()}")
    ops.button("Measure sizes").click()
    expect(ops.rows.first).to_contain_text("1.2 MiB")
    expect(ops.rows.last).to_contain_text(" B")
    ops.inspect("sizes")
