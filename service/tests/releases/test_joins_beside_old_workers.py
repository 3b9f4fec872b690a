"""Jobs that wait for others, and jobs that expire, on a queue that a real worker of the previous release serves too."""

from __future__ import annotations

import contextlib
import json
from datetime import UTC, datetime

import pytest

import kvorum
from tests.releases.old_data import working
from tests.releases.released import PREVIOUS, TODAY, alone, output
from tests.support.waiting import until


def enqueue_chord(app, first):
    """Twenty parts with all mixtures of delay, expiry and key, and their follower. One more part has expired."""
    part, total = app.named("part"), app.named("total")

    def enqueue(tr):
        parts = []
        for n in range(first, first + 20):
            task = part.using(tr=tr, delay=n % 2 / 10, expires=None if n % 3 else 3600, key=None if n % 5 else n)
            parts.append(task.enqueue(n))
            assert n % 5 or task.enqueue(n).id == parts[-1].id
        part.using(tr=tr, expires=datetime(2020, 1, 1, tzinfo=UTC), key=("late", first)).enqueue(-2)
        return total.using(tr=tr, after=parts, timeout=600).enqueue(f"total {first}")

    return app.db.run(enqueue)


@pytest.mark.extended
def test_workers_of_two_releases_share_a_busy_queue(make_cluster, tmp_path) -> None:
    """The old worker is alone, then both work, then the new one is alone. Both releases count each job once."""
    url = alone(make_cluster(1), TODAY) + "?timeout=120"

    def work_off(firsts):
        followers = [enqueue_chord(app, first) for first in firsts]
        assert [job.result(120) for job in followers] == [sum(range(n, n + 20)) for n in firsts]

    def shown(by, *words):
        return json.loads(output([*by.program, "tasks", *words, "--output", "json"], KVORUM_URL=url))

    with kvorum.connect(url) as db, contextlib.ExitStack() as old_worker:
        app = kvorum.Tasks(db)
        old_worker.enter_context(working(PREVIOUS, "joined:app", url, tmp_path))
        dead, wide = map(app.job, output(PREVIOUS.script("joined.py"), KVORUM_URL=url).split())
        work_off([0])
        until(lambda: dead.info().state == "dead", "the old worker's dead letter")
        with working(TODAY, "joined:app", url, tmp_path):
            until(lambda: len(app.workers()) == 2, "both workers")
            work_off(range(20, 400, 20))
            old_worker.close()
            assert dead.retry()
            work_off([400])
            until(lambda: app.queue().stats()[:3] == (0, 0, 0), "an empty queue")

        names = [*range(-1, 420), "wide", *(f"total {n}" for n in range(0, 420, 20))]
        assert {name: count for (_, name), count in db.items("ran")} == dict.fromkeys(names, 1)
        stats = app.queue().stats()
        assert (stats.done, stats.cancelled, stats.dead, stats.failures) == (len(names), 21, 1, 14)
        assert {job.attempts for job in app.queue().jobs("done", limit=1000)} == {1}
        assert (wide.result(0), len(wide.info().after)) == (-1000, 1000)
        assert not any("damaged" in job.info()._record for job in (dead, wide))
        assert dead.info().meta == {"": "m" * 980}
        assert shown(PREVIOUS, "show", dead.id).items() <= shown(TODAY, "show", dead.id).items()
