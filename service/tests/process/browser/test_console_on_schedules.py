"""The view of schedules in Chromium."""

import pytest

import kvorum
from tests.process.browser.tab import expect

MARKUP = "<img src=x onerror=alert(1)><b id=planted>" + "_without_any_break" * 6
PRESS_AGAIN_AFTER_THE_NOTICE = """() => new MutationObserver((_, self) => {
    self.disconnect();
    const button = document.activeElement;
    setTimeout(() => button.click(), 300);
}).observe(document.querySelector("[role=status]"), { childList: true })"""
"""The page's own timer is as quick on a busy machine."""


@pytest.mark.extended
def test_operator_pages_filters_pauses_runs_and_removes(ops, root, logs):
    """Stored and declared schedules alike; the view is accessible and fits, and names stay text."""
    app = kvorum.Tasks(root / "reports")
    report = app.task(name="send_report")(lambda customer: customer)
    app.schedule("nightly", report, every=100 * 86_400, args=[0])
    app.connection.run(app.connection.db.client.run(lambda tr: app.schedules["nightly"].tick(app.store, tr)))

    def fill(tr):
        for number, name in enumerate([MARKUP, *(f"report/{each:02}" for each in range(51))]):
            app.set_schedule(name, report, cron="0 8 1 1 *", timezone="Europe/Oslo", args=[number], tr=tr)

    def click(row, button):
        ops.row(row).get_by_role("button", name=button).click()

    app.db.run(fill)
    ops.browse("reports")
    ops.follow("Queues in here", "a view of their own", "Schedules")
    expect(ops.rows).to_have_count(50)
    expect(ops.button("Run now")).to_have_count(0)
    ops.follow("Next page")
    expect(ops.rows).to_have_count(3)
    ops.follow("First page")
    ops.allow_edits()
    for name in (MARKUP, "nightly"):
        click(name, "Pause")
        expect(ops.cell(name, "Next run")).to_have_text("paused")
        click(name, "Run now")
        expect(ops.cell(name, "Its job")).to_have_text("waiting")
    click("nightly", "Run now")
    ops.shows("the last job has not finished")
    expect(ops.page.locator("#planted, main img")).to_have_count(0)
    ops.page.evaluate("scrollTo(0, 0)")
    ops.inspect("stored-schedules")
    click(MARKUP, "Resume")
    expect(ops.cell(MARKUP, "Next run")).to_contain_text("in ")

    ops.page.get_by_label("Start of a name").fill("report/5")
    ops.button("Filter").click()
    expect(ops.rows).to_have_count(1)
    click("report/50", "Remove")
    ops.page.get_by_role("dialog").get_by_role("button", name="Remove").click()
    ops.shows("No name has this prefix")
    assert [each.name for each in app.list_schedules() if each.paused] == ["nightly"]
    assert (app.queue().stats().waiting, "run-schedule" in logs()) == (2, True)


def test_each_action_has_a_column_of_its_own(ops, root):
    """Only the stored schedule can be removed, and only the declared one is paused."""
    app = kvorum.Tasks(root / "columns")
    report = app.task(name="report")(lambda: None)
    app.set_schedule("stored", report, every=100 * 86_400)
    app.schedule("declared", report, every=100 * 86_400)
    app.connection.run(app.connection.db.client.run(lambda tr: app.schedules["declared"].tick(app.store, tr)))
    app.pause_schedule("declared")
    ops.page.goto(f"{ops.address}#/schedules?app=t{app.store.space.prefix.hex()}")
    ops.allow_edits()
    expect(ops.rows.get_by_role("button")).to_have_text(["Run now", "Resume", "Run now", "Pause", "Remove"])

    places = [each.bounding_box()["x"] for each in ops.rows.get_by_role("button").all()]
    assert places[:2] == places[2:4]


def test_no_button_acts_twice(ops, root):
    """Not while its request runs, be it a plain button or a dialog's; nor by a second press after a quick answer."""
    app, held = kvorum.Tasks(root / "clicked"), []
    app.set_schedule("daily", app.task(name="report")(lambda: None), every=100 * 86_400)
    ops.page.goto(f"{ops.address}#/schedules?app=t{app.store.space.prefix.hex()}")
    ops.allow_edits()

    def press_twice(button, request):
        ops.page.route(f"**/api/{request}", lambda route: held.append(route))  # noqa: PLW0108 - Playwright takes no builtin
        with ops.page.expect_request(f"**/api/{request}"):
            button.press("Enter")
        button.press("Enter")
        with ops.page.expect_response("**/api/schedules"):
            pass
        (route,) = held
        held.clear()
        route.continue_()

    ops.page.evaluate(PRESS_AGAIN_AFTER_THE_NOTICE)
    press_twice(ops.button("Run now"), "run-schedule")
    ops.shows("A job was enqueued")

    ops.button("Pause").hover()
    for clicks in (1, 2):
        expect(ops.rows.get_by_role("button", disabled=True)).to_have_count(0)
        ops.page.mouse.down(click_count=clicks)
        ops.page.mouse.up(click_count=clicks)
        expect(ops.button("Resume")).to_be_enabled()

    ops.button("Remove").click()
    press_twice(ops.dialog.get_by_role("button", name="Remove"), "forget-schedule")
    ops.shows("The schedule was removed")
    changes = [name for url in ops.requests if (name := url.rpartition("/")[2]).endswith("-schedule")]
    assert (changes, app.queue().stats().waiting) == (["run-schedule", "pause-schedule", "forget-schedule"], 1)


@pytest.mark.extended
def test_a_change_whose_answer_is_lost_may_have_been_made(ops, root):
    """Here a proxy gives up. The warning outlasts a success and a view, or its user would enqueue a second job."""
    app = kvorum.Tasks(root / "lost")
    app.set_schedule("daily", app.task(name="report")(lambda: None), every=100 * 86_400)
    ops.page.goto(f"{ops.address}#/schedules?app=t{app.store.space.prefix.hex()}")
    ops.allow_edits()
    ops.page.route("**/api/run-schedule", lambda route: route.fulfill(response=route.fetch(), body="Gateway Timeout"))

    ops.button("Run now").click()

    doubt = ops.page.get_by_role("alert").filter(has_text="did not say whether this was done")
    expect(doubt).to_be_visible()
    assert app.queue().stats().waiting == 1

    ops.button("Pause").click()
    expect(ops.page.get_by_role("status")).to_contain_text("paused")
    ops.follow("Runbooks")
    ops.shows("First steps")
    ops.inspect("doubt")
    doubt.get_by_role("button", name="Dismiss").click()
    expect(doubt).to_have_count(0)
