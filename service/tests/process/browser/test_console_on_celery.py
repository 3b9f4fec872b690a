"""Celery's queues in Chromium."""

import time

from tests.process.browser.tab import TOKENS, expect
from tests.support.stored_celery import DIED, broker

MARKUP = "<img src=x onerror=alert(1)><b id=planted>" + "_without_any_break" * 6


def test_users_see_and_change_the_queues_that_their_grants_allow(visitor, root):
    """No worker runs. Names stay text, and neither another application's queue nor a queue of replies is listed."""
    db, at = root.with_codec("bytes"), time.time() - 7200
    (db / ("shop", "eu")).set_many(broker("images", at) | broker(MARKUP, at, task=MARKUP, aside=1))
    (db / "billing").set_many(broker("invoices", at))

    visitor.log_in("reader")
    visitor.follow("Queues")
    expect(visitor.rows).to_have_count(2)
    for column, text in {"Waiting": "2", "Running": "1", "Workers": "none", "Done": "–"}.items():
        expect(visitor.cell("images", column)).to_have_text(text)
    expect(visitor.cell("images", "Oldest job")).to_contain_text("2 h")
    visitor.inspect("celery-queues")
    visitor.follow("1 dead")
    expect(visitor.rows).to_contain_text([MARKUP])
    expect(visitor.page.locator("body")).not_to_contain_text("Allow edits")
    expect(visitor.page.locator("#planted, main img")).to_have_count(0)

    visitor.button("Log out").click()
    visitor.send_token(TOKENS["shop"])
    expect(visitor.header.locator(".user")).to_have_text("shop")
    visitor.follow("Queues", "2 dead")
    expect(visitor.main.locator(".breadcrumbs .names")).to_have_text("shop/eu/images")
    expect(visitor.cell("task-5", "Error")).to_have_text(DIED)
    visitor.allow_edits()
    visitor.inspect("celery-dead-letters")
    visitor.row("task-5").get_by_role("button", name="Retry").click()
    expect(visitor.rows).to_have_count(1)
    visitor.button("Discard").click()
    expect(visitor.dialog).to_contain_text("shop.resize")
    visitor.dialog.get_by_role("button", name="Discard").click()
    visitor.shows("No dead letters")
    visitor.follow("Queues")
    expect(visitor.cell("images", "Waiting")).to_have_text("3")
