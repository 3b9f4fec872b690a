"""Today's workers go on with what tasks store from 0.6.0 on: starts, a job's timeout, places, and schedules' gaps."""

from __future__ import annotations

import pytest

import kvorum
from tests.releases import restarts
from tests.releases.old_data import url_of_tasks, working
from tests.releases.released import TODAY, since
from tests.support.waiting import until


@pytest.mark.parametrize("release", since("0.6.0"), ids=str)
def test_old_starts_are_counted_on_and_the_chores_are_taken_over(release, tmp_path, monkeypatch) -> None:
    """Today's worker joins the roster of the dead one, whose place ends with its lease."""
    url, expected = url_of_tasks(release, "restarts", tmp_path, monkeypatch), release.expected("restarts")
    with kvorum.connect(url) as db:
        app = restarts.tasks_of(db)
        jobs = {name: app.job(job["id"]) for name, job in expected["jobs"].items()}
        expected["jobs"]["expiring"]["state"] = "cancelled"  # its time has run out since the release showed it
        assert restarts.contents(app) == expected
        before, ((crew, dead),) = jobs["retried"].info(), expected["places"]
        assert (before.attempts, before.starts, len(before.interruptions), expected["expired"]) == (0, 2, 1, 1)
        assert expected["gaps"]
        (lease,) = app.connection.run(db.db.client.list_leases())

        with working(TODAY, "restarts:app", url, tmp_path):
            assert jobs["retried"].result(120) == 3
            with pytest.raises(kvorum.JobFailedError, match="Timeout"):
                jobs["with a timeout"].result(120)
            until(lambda: restarts.expired(app) == 2, "the count of expired jobs goes on")
            until(lambda: app.list_schedules()[0].job, "a job of the schedule")
            until(lambda: [each for each, _ in restarts.places(app)] == [crew, crew], "both workers on one roster")
            app.connection.run(db.db.client.revoke_lease(lease.lease_id))
            until(lambda: [worker == dead for _, worker in restarts.places(app)] == [False], "only today's place")

        assert jobs["retried"].info().interruptions == before.interruptions
