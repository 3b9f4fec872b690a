"""One queue is used by today's programs and those of 0.3.0, and on a node that is older than queues."""

from __future__ import annotations

import time

import pytest

import kvorum
from tests.releases.released import SECOND, THIRD, TODAY, alone, output

OLD = """
import os, sys, kvorum
queue = kvorum.Queue(kvorum.connect(sys.argv[1]), "q", ttl=1)
print(eval(sys.argv[2]), flush=True)
os._exit(0)
"""


@pytest.mark.extended
def test_workers_of_two_releases_share_a_queue(make_cluster) -> None:
    """Each goes by the other's remembered keys, and the old one by the longer lease of a job whose worker has died."""
    url = alone(make_cluster(1), TODAY) + "?timeout=60"

    def old(call):
        return output([*THIRD.python, "-c", OLD, url, call]).strip()

    def handler(tr, job):
        short = min(db._thread.call(client.list_leases()), key=lambda lease: abs(lease.ttl_s - 100))
        db._thread.call(client.revoke_lease(short.lease_id))
        seen.append((job.attempt, old("queue.take(0)")))

    with kvorum.connect(url) as db, kvorum.Queue(db, "q", ttl=100) as queue:
        client, seen = db.db.client, []
        queue.put("first", key="a", remember=600)
        assert old("queue.take(30).value") == "first"
        while queue.stats().workers:
            time.sleep(0.1)
        assert (queue.work(handler, idle=0), seen) == (1, [(2, "None")])

        queue.put("second", key="b", remember=600)
        assert old("queue.put(1, key='a'), queue.work(lambda tr, job: None, idle=0)") == "(None, 1)"
        assert (queue.put(1, key="b"), queue.stats()[:5]) == (None, (0, 0, 0, 0, 2))


@pytest.mark.extended
def test_queue_works_on_a_node_that_cannot_tell_lifetimes(make_cluster) -> None:
    """Nor can it give keys without their values."""
    with kvorum.connect(alone(make_cluster(1), SECOND) + "?timeout=60") as db:
        queue = kvorum.Queue(db, "q", attempts=1)
        ids = [queue.put(number) for number in range(3)]
        assert queue.work(lambda tr, job: 1 / job.value, idle=0) == 2
        assert (queue.stats().dead, queue.discard(ids[0]), queue.stats().dead) == (1, True, 0)
