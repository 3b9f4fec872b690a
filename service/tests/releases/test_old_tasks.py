"""Today's programs and workers go on with the tasks that an earlier release left, and work beside its workers."""

from __future__ import annotations

import json
from contextlib import ExitStack

import pytest

import kvorum
from kvorum_client.tasks.eager import EagerWorker
from tests.releases import mailer
from tests.releases.old_data import url_of_tasks, working
from tests.releases.released import PREVIOUS, TODAY, alone, as_further_data, output, since
from tests.support.waiting import until

each_release = pytest.mark.parametrize("release", since("0.4.0"), ids=str)


@pytest.fixture
def url(release, tmp_path, monkeypatch):
    return url_of_tasks(release, "tasks", tmp_path, monkeypatch)


@pytest.mark.essential
@each_release
def test_old_jobs_show_what_they_showed(release, url) -> None:
    """There are jobs in every state, with large and CBOR values."""
    with kvorum.connect(url) as db:
        app = mailer.tasks_of(db)
        found = mailer.contents(app)

        assert found == release.expected("tasks")
        assert {job["state"] for job in found["jobs"].values()} == {*mailer.STATES}
        assert app.job(found["jobs"]["large"]["id"]).result(0) == mailer.LARGE
        assert app.job(found["jobs"]["cbor"]["id"]).result(0) == mailer.CBOR


@pytest.mark.parametrize("release", as_further_data(since("0.4.0")))
def test_old_jobs_are_worked_off(release, url, tmp_path) -> None:
    """A key keeps a duplicate out, the dead worker holds the limit until its lease ends, and schedules catch up."""
    with kvorum.connect(url) as db:
        app = mailer.tasks_of(db)
        jobs = {name: app.job(job["id"]) for name, job in release.expected("tasks")["jobs"].items()}
        assert app.tasks["echo"].using(key=("order", 7)).enqueue("again").id == jobs["keyed"].id
        assert jobs["dead"].retry()
        assert jobs["cancelled"].retry()

        def results(*names):
            return [jobs[name].result(120) for name in names]

        (lease,) = app.connection.run(db.db.client.list_leases())
        with working(TODAY, "mailer:app", url, tmp_path):
            assert results("keyed", "delayed", "cancelled") == ["keyed", "delayed", "cancelled"]
            assert results("dead", "failed once", "large and waiting") == ["sent", "sent", [mailer.LARGE, mailer.CBOR]]
            assert [jobs[name].info().state for name in ("running", "limited")] == ["running", "waiting"]
            app.connection.run(db.db.client.revoke_lease(lease.lease_id))
            assert results("running", "limited") == [1, 2]

            def reports():
                return {app.job(job.id).result(0) for job in app.queue("reports").jobs("done")}

            until(lambda: reports() == {"hourly", "nightly"}, "a job of each schedule")
        assert [jobs[name].info().attempts for name in ("running", "failed once", "limited")] == [2, 2, 1]
        assert app.queue("paused").stats().paused
        assert jobs["paused"].info().state == "waiting"


def test_workers_of_two_releases_pass_jobs_to_each_other(make_cluster, tmp_path) -> None:
    """They share one limit and one queue. Each job commits once, and the old program reads what both have done."""
    url = alone(make_cluster(1), PREVIOUS) + "?values=cbor&timeout=120"
    with (
        kvorum.connect(url) as db,
        working(PREVIOUS, "mailer:app", url, tmp_path, "--queue=old,default"),
        working(TODAY, "mailer:app", url, tmp_path, "--queue=new,default"),
    ):
        app = mailer.tasks_of(db)
        output(PREVIOUS.script("mailer.py", "relay", "new", "old", "new"), KVORUM_URL=url)
        until(lambda: len(db.get("relayed by") or ()) == 3, "three jobs")
        assert db.get("relayed by") == [TODAY.name, PREVIOUS.name, TODAY.name]

        relay, value = app.tasks["relay"], [mailer.LARGE, mailer.CBOR]
        assert app.tasks["echo"].using(queue="old").enqueue(value).result(120) == value
        for job in [relay.using(meta={"name": str(number)}).enqueue([]) for number in range(20)]:
            job.result(120)

        assert len(db.get("relayed by")) == 23
        assert json.loads(output(PREVIOUS.script("mailer.py", "show"), KVORUM_URL=url)) == mailer.contents(app)


def test_old_worker_holds_a_successor_back_and_then_runs_it(make_cluster, tmp_path) -> None:
    """The first job runs in the test. The old worker gets to a job that is due after the successor."""
    url, states = alone(make_cluster(1), PREVIOUS) + "?values=cbor&timeout=120", []
    with kvorum.connect(url) as db, ExitStack() as stack:
        app = kvorum.Tasks(db)

        @app.task(name=mailer.tasks_of(db).tasks["echo"].name)
        def echo(_):
            states.append(successor := echo.using(key=7, rerun=True).enqueue("second"))
            stack.enter_context(working(PREVIOUS, "mailer:app", url, tmp_path))
            echo.using(delay=0.5).enqueue("later").result(120)
            states.append(successor.info().state)
            app.tasks.clear()  # the successor is left to the old worker

        echo.using(key=7).enqueue("first")
        EagerWorker().run(app)
        assert (states[0].result(120), states[1]) == ("second", "delayed")
