"""Users' tests get an empty database, or a cluster to break."""

from __future__ import annotations

import pytest

TESTS = """
import threading

import pytest

import kvorum

left = []

def test_first(kvorum_db):
    kvorum_db.add("visits")
    assert kvorum_db.get("visits") == 1
    left.extend([kvorum_db.lock("job", ttl=600).__enter__(), kvorum_db.lease(600).__enter__()])
    changes = kvorum_db.watch("nothing")

    def watch():
        try:
            list(changes)
        except kvorum.ClientClosedError:
            pass

    left.append(threading.Thread(target=watch, daemon=True))
    left[-1].start()

def test_second(kvorum_db):
    left[-1].join(60)
    assert not left[-1].is_alive()
    with kvorum_db as db, db.lock("job", timeout=0):
        assert db.get("visits") is None

def test_after_a_close(kvorum_db):
    assert list(kvorum_db.items()) == []

@pytest.mark.asyncio
@pytest.mark.parametrize("again", range(2))
async def test_async(kvorum_async_db, again):
    assert await kvorum_async_db.client.list_leases() == []
    await kvorum_async_db.client.grant_lease(600)
    await kvorum_async_db.add("visits")
    assert await kvorum_async_db.get("visits") == 1

def test_cluster(kvorum_cluster):
    kvorum_cluster.db.set("x", 1)
    killed = kvorum_cluster.kill_leader()
    with kvorum.connect(kvorum_cluster.url + "?timeout=60") as db:
        assert db.get("x") == 1
    killed.start()
    assert kvorum_cluster.leader() is not killed
"""

pytest_plugins = ("pytester",)


@pytest.mark.extended
def test_fixtures_serve_the_tests_of_a_program(pytester: pytest.Pytester) -> None:
    """Nothing has to be configured, and no key, lock, lease, watch or closed handle reaches the next test."""
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_subprocess("-p", "no:randomly")

    result.assert_outcomes(passed=6)
