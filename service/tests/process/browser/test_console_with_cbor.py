"""``kvorum console`` with a URL that has ``values=cbor``, in Chromium."""

import re
import sys
import uuid

import pytest

import kvorum
from kvorum.testing import Process, wait_for
from kvorum_client.tasks.eager import EagerWorker
from tests.process.browser.tab import expect

ORDER = uuid.UUID(int=7)


@pytest.mark.extended
def test_jobs_and_keys_read_as_the_program_has_them(open_tab, tmp_path):
    """An edit stores CBOR, and is refused where it would change a type."""
    url = f"file:{tmp_path}/data?values=cbor&timeout=60"
    with kvorum.connect(url) as db:
        app = kvorum.Tasks(db)
        ship = app.task(name="ship", attempts=3)(lambda *_, **__: ORDER)
        short, long, bare = (
            ship.enqueue(999, "", to=[1, {}]),
            ship.enqueue(ORDER, {"a,": [2]}, by=b"air"),
            ship.enqueue(),
        )
        EagerWorker().run(app)
        app.schedule("often", ship, every=21_600)
        app.connection.run(app.connection.db.client.run(lambda tr: app.schedules["often"].tick(app.store, tr)))
        db.set("order", ORDER)
        console = Process([sys.executable, "-m", "kvorum"], ["console", url, "--port", "0"], tmp_path / "console.out")
        console.start()
        try:
            top = wait_for(lambda: re.search(r"(http://\S+) until", console.text), "address", [console])[1]
            tab = open_tab(f"{top}console/#/tasks")
            tab.follow("Schedules")
            tab.shows("every 6 h")
            tab.follow("Queues of tasks", "default")
            tab.page.get_by_label("Filter").fill(str(ORDER))
            tab.button("Filter").click()
            expect(tab.rows).to_have_count(1)
            expect(tab.cell("ship", "Attempts")).to_have_text("1 of 3")
            tab.inspect("cbor-jobs")
            calls = "none", '999, "", to=[1, {}]', f'"{ORDER!r}",\n{{"a,": [2]}},\nby="b\'air\'"'
            for job, call in zip((bare, short, long), calls, strict=True):
                tab.follow("Tasks")
                tab.field("Job id").fill(job.id)
                tab.button("Open").click()
                tab.shows(job.id)
                assert tab.main.get_by_role("group", name="Arguments").inner_text() == call
            expect(tab.main.get_by_role("group", name="Result")).to_have_text(f'"{ORDER!r}"')
            tab.inspect("cbor-job")

            tab.browse(key="order")
            tab.allow_edits()
            tab.button("Edit").click()
            tab.shows("would lose its types")
            tab.inspect("cbor-key")
            tab.browse()
            tab.button("New key").click()
            tab.field("Name").fill("cart")
            tab.field("Value").fill("[1]")
            tab.button("Create").click()
            tab.edit('{"items": [1.5]}')
            tab.button("Save").click()
            tab.shows("Saved.")
            assert db.get("cart") == {"items": [1.5]}
            tab.page.close()
        finally:
            console.stop(60)
