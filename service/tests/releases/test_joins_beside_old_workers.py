"""Jobs that wait for others, and jobs that expire, on a queue that a real worker of 0.4.0 serves too."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

import kvorum
from tests.releases.old_data import working
from tests.releases.released import FOURTH, TODAY, alone, output
from tests.support.waiting import until


def test_old_workers_run_predecessors_and_new_ones_catch_up(make_cluster, tmp_path) -> None:
    """First the old release is alone, and its commands meddle. Then both work off one queue."""
    url = alone(make_cluster(1), FOURTH) + "?timeout=120"

    def old(*words):
        return output([*FOURTH.program, "tasks", *words], KVORUM_URL=url)

    with kvorum.connect(url) as db, working(FOURTH, "joined:app", url, tmp_path, "--queue=default") as worker:
        app = kvorum.Tasks(db)
        part, total = app.named("part"), app.named("total")
        doomed = [part.using(queue=queue).enqueue(-1) for queue in ("cancelled", "purged")]
        orphans = [total.using(after=[job]).enqueue("orphan") for job in doomed]
        slow = part.using(queue="new").enqueue(1000)
        early = total.using(after=[slow]).enqueue("early")
        expired = part.using(expires=datetime(2020, 1, 1, tzinfo=UTC)).enqueue(-2)
        old("cancel", doomed[0].id)
        old("purge", "purged", "waiting")
        app.queue("new").pause()
        old("retry", early.id)

        def chord(first):
            def enqueue(tr):
                parts = [part.using(tr=tr, expires=None if n % 10 < 9 else 3600).enqueue(n) for n in numbers]
                return parts, total.using(tr=tr, after=parts).enqueue(f"total {first}")

            numbers = range(first, first + 20)
            return db.run(enqueue)

        chords = [chord(0)]
        assert chords[0][0][18].result(120) == [18, False]
        until(lambda: "(needs kvorum 0.5.0) wait" in worker.text, "the old worker's warning")
        assert [job.info().attempts for job in (early, expired, chords[0][1])] == [0, 0, 0]
        assert chords[0][1].id in old("jobs", "default", "delayed")

        with working(TODAY, "joined:app", url, tmp_path, "--queue=default,new"):
            until(lambda: early.info().state == "delayed", "the follower that was lined up early to wait again")
            app.queue("new").resume()
            chords += [chord(first) for first in range(20, 200, 20)]
            assert [job.result(120) for _, job in chords] == [sum(range(n, n + 20)) for n in range(0, 200, 20)]
            assert early.result(120) == 1000
            for job, why in zip((*orphans, expired), ("which was cancelled", "is gone", "expired"), strict=True):
                with pytest.raises(kvorum.JobFailedError, match=why):
                    job.result(120)

        ran = {name: count for (_, name), count in db.items("ran")}
        assert ran == dict.fromkeys([*range(200), 1000, "early", *(f"total {n}" for n in range(0, 200, 20))], 1)
        assert {job.result(0)[1] for parts, _ in chords for job in parts[9::10]} == {True}
        assert json.loads(old("show", early.id, "--output", "json"))["result"] == 1000
        assert "default" in old("list")
