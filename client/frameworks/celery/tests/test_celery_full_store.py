"""A backlog fills the store, and a worker that starts afterwards empties it."""

import base64
import os

from celery import chord
from kombu.exceptions import OperationalError

import kvorum
from kvorum.testing import LocalCluster
from kvorum_client._sharing.databases import _databases

SETTINGS = "[quota]\nsoft_limit_bytes = 2000000\n[rocksdb]\nwrite_buffer_size_mb = 1"
TASKS = """
@app.task
def length(text):
    return len(text)
"""


def test_a_worker_starts_in_a_full_store_and_finishes_every_task(tmp_path, make_site):
    """No space comes back meanwhile. So mingling, acks, results, a chain and a chord all need the reserve."""
    with LocalCluster(tmp_path / "node", size=1, settings=SETTINGS) as cluster:
        cluster.start()
        site = make_site(url := f"{cluster.url}/shop?timeout=60", TASKS)
        chained = (site.task("add", 1, 2) | site.task("add", 4)).delay()
        joined = chord([site.task("add", 1, 2), site.task("add", 3, 4)], app=site.app)(site.task("total"))
        sent = []

        def is_refused():
            try:
                sent.append(site.task("length", base64.b64encode(os.urandom(75_000)).decode()).delay())
            except OperationalError as problem:
                assert str(problem).count("QUOTA_EXCEEDED") == 1  # noqa: PT017 - most calls succeed
                return "reached its quota" in str(problem) and "kvorum space" in str(problem)
            return False

        while not is_refused():
            assert len(sent) < 2000
        worker = site.worker(mingle=True)

        assert [each.get(60) for each in sent] == [100_000] * len(sent)
        assert (chained.get(60), joined.get(60)) == (7, 10)
        assert site.app.control.ping([worker.name], timeout=60) == [{worker.name: {"ok": "pong"}}]
        with kvorum.connect(url) as db:
            site.until(lambda: not db.count(("kvorum.celery", "body")), "the last ack")
        assert is_refused()
        site.until(lambda: "events wait for kvorum" in worker.text, "the warning about events")
        assert "broker waits" not in worker.text
        site.close()
        for each in [each for each in _databases if cluster.endpoints[0] in (each or "")]:
            _databases.pop(each).close()
