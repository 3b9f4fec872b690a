"""The figures of each task, beside workers and commands of a release that keeps none."""

from functools import partial

import pytest

import kvorum
from kvorum_client.tasks import totals
from tests.releases import mailer
from tests.releases.released import EARLIER, TODAY, alone
from tests.releases.test_old_tasks import working


@pytest.mark.parametrize("release", [each for each in EARLIER if each.name == "0.4.0"], ids=str)
def test_totals_leave_out_what_an_old_worker_has_ended(release, make_cluster, tmp_path) -> None:
    """Its job has no run time, and does not lower the mean."""
    url = alone(make_cluster(1), release) + "?values=cbor&timeout=120"
    with kvorum.connect(url) as db:
        app, jobs = mailer.tasks_of(db), []
        for each in (TODAY, release):
            with working(each, url, tmp_path):
                jobs.append(app.tasks["echo"].enqueue(1))
                jobs[-1].result(120)
        new, old = (job.info().run_s for job in jobs)
        found = app.connection.run(db.db.client.run(partial(totals.read, app.store, queue="default")))["echo"]

        assert (app.queue().stats().done, found["done"], old) == (2, 1, None)
        assert found["mean_s"] == pytest.approx(new, abs=0.001)
