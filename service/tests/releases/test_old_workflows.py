"""Today's programs and workers go on with the workflows and stored schedules that an earlier release left."""

from __future__ import annotations

import pytest

import kvorum
from tests.releases import orders
from tests.releases.old_data import listed_kinds, url_of_tasks, working
from tests.releases.released import EARLIER, TODAY, since
from tests.support.waiting import until

each_release = pytest.mark.parametrize("release", since("0.5.0"), ids=str)


@each_release
def test_old_workflows_show_what_they_showed_and_are_finished(release, tmp_path, monkeypatch) -> None:
    """A follower gets the results of both releases. Each failure reaches the hook once, and schedules catch up."""
    url, expected = url_of_tasks(release, "workflows", tmp_path, monkeypatch), release.expected("workflows")
    failed = ["dead", "follower of the dead", "expired", "follower of the cancelled"]
    failed += ["cancelled too late"] * release.is_since("0.14.0")
    with kvorum.connect(url) as db:
        app = orders.tasks_of(db)
        jobs = {name: app.job(job["id"]) for name, job in expected["jobs"].items()}
        # Its time has run out since the release showed it.
        expected["jobs"]["expired"] |= {"state": "cancelled", "error_message": "it expired before it began"}
        assert orders.contents(app) == expected
        assert jobs["packing"].info().progress == {"packed": 1, "of": 3}
        assert [each.error.split()[-1] for each in jobs["dead"].info().errors] == ["1", "2", "3"]

        def reports():
            return {app.job(job.id).result(0) for job in app.queue("reports").jobs("done")}

        assert jobs["dead"].retry()
        assert jobs["follower of the dead"].retry()
        (lease,) = app.connection.run(db.db.client.list_leases())
        app.connection.run(db.db.client.revoke_lease(lease.lease_id))
        with working(TODAY, "orders:app", url, tmp_path):
            assert jobs["follower"].result(120) == ["ana", 1, orders.LARGE, 3]
            assert [jobs[name].result(120) for name in ("polling", "successor", "in time")] == [1, 2, "in time"]
            assert jobs["successor"].info().started_at >= jobs["polling"].info().finished_at
            for name, why in (("expired", "expired"), ("follower of the cancelled", "which was cancelled")):
                with pytest.raises(kvorum.JobFailedError, match=why):
                    jobs[name].result(120)
            assert jobs["follower of the dead"].result(120) == ["ana", "charged"]

            until(lambda: reports() == {"stored", "skipped"}, "a job of each schedule that is not paused")
            assert [app.run_schedule(name).result(120) for name in ("paused", "declared")] == ["paused", "declared"]
            until(lambda: len(orders.alerts(app)) == len(failed), "the hook's jobs")

        assert orders.alerts(app) == dict.fromkeys(failed, 1)
        assert jobs["packing"].info().progress == {"packed": 3, "of": 3}
        paused = {each.name: each.paused for each in app.list_schedules()}
        assert paused == {"declared": True, "paused": True, "skipped": False, "stored": False}


def kind_of(key, kinds):
    """Of the kinds that fit a key, the one with the most fixed elements."""

    def fixed(kind):
        return {at: name for at, name in enumerate(kind) if name.startswith('"') or name == "None"}

    shown = [repr(part).replace("'", '"') for part in key]
    fitting = [kind for kind in kinds if len(kind) == len(key) and fixed(kind).items() <= {*enumerate(shown)}]
    assert fitting, f"the format page lacks {key}"
    return max(fitting, key=lambda kind: len(fixed(kind)))


def test_data_of_the_last_release_has_every_kind_of_key(tmp_path, monkeypatch) -> None:
    """The format page lists the kinds. For a new one, extend `orders.py` or `restarts.py`."""
    kinds, found = listed_kinds(released=True), set()
    for data in ("tasks", "workflows", "restarts"):
        with kvorum.connect(url_of_tasks(EARLIER[-1], data, tmp_path / data, monkeypatch)) as db:
            keys = (db / "kvorum.tasks").keys()
            found |= {kind_of(key if isinstance(key, tuple) else (key,), kinds) for key in keys}

    assert found == {*kinds}
