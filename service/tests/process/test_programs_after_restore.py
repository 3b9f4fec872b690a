"""What a restore does to jobs, locks and watches (docs/operations/after-restore.md)."""

from __future__ import annotations

import shutil

import pytest

import kvorum
from kvorum.testing import LocalCluster
from tests.support.harness import kvorum as command


def test_restore_sets_jobs_and_locks_back_and_ends_watches(tmp_path):
    """The programs stay connected, and the cluster comes back at the same address."""
    with LocalCluster(tmp_path / "cluster", size=1) as cluster:
        cluster.start()
        node = cluster.leader()
        with kvorum.connect(cluster.url) as db, kvorum.connect(cluster.url) as watcher:
            with kvorum.Queue(db, "mail", ttl=3) as queue, db.lock("before", ttl=3) as lock:
                running, waiting, token = queue.put("running"), queue.put("waiting"), lock.token
                job = queue.take()
                assert command("snapshot", "save", str(tmp_path / "backup"), "--url", cluster.url).returncode == 0
                queue.finish(job)
                queue.finish(queue.take())
                queue.put("later")
            watch = watcher.watch("nothing")

            node.kill()
            [identity] = (tmp_path / "cluster").rglob("kvorum.json")
            shutil.rmtree(identity.parent)
            assert command("snapshot", "restore", str(tmp_path / "backup"), *node.arguments[:6]).returncode == 0
            cluster.start()
            cluster.leader()

            with pytest.raises(kvorum.TransactionTooOldError, match="restored"):
                next(iter(watch))
            with db.lock("before") as lock:
                assert lock.token > token
            with kvorum.Queue(db, "mail", backoff=0) as queue:
                jobs = [queue.take(timeout=60) for _ in range(2)]
                assert {(job.id, job.attempt) for job in jobs} == {(waiting, 1), (running, 2)}
                assert queue.take(timeout=0) is None
