"""Each test gets a new ``memory:`` node. So such a node must be cheap, and must share nothing with the last one."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

import pytest
import time_machine

import kvorum
from kvorum.app.administration.access import AccessAdministration
from kvorum_client.backends.cache import Cache

if TYPE_CHECKING:
    from kvorum.embedded.node import EmbeddedNode

HOUR_S = 3600


def embedded_of(db: kvorum.Database) -> EmbeddedNode:
    return db.db.client._node


@pytest.fixture(scope="module")
def cluster_ids() -> set[bytes | None]:
    return set()


@pytest.mark.parametrize("turn", range(2))
def test_nothing_outlasts_a_test(kvorum_db, cluster_ids, turn) -> None:
    """Each turn finds no trace of the other: no version, history, user, lease, watch, cache entry or moved clock."""
    embedded, cache = embedded_of(kvorum_db), Cache(kvorum_db, "pages", in_memory=True)
    node = embedded._node
    access = AccessAdministration(node.server.edge, node.executor, node.consensus, node.routing, may_close=True)
    assert node.directory.cluster_id not in cluster_ids, "versions count from the birth of a cluster"
    assert abs(node._wall_ms() / 1000 - time.time()) < HOUR_S
    assert not node.executor.lifetimes.leases
    assert not node.server.edge.methods["watch"].started
    assert not node.executor.access.records
    assert cache.get("page") is None
    kvorum_db.set("turn", turn)
    history = kvorum_db.watch(from_version=node.executor.low_watermark)
    assert next(history).value == turn

    cluster_ids.add(node.directory.cluster_id)
    kvorum_db.lease(HOUR_S).__enter__()
    cache.set("page", "text")
    asyncio.run_coroutine_threadsafe(access.perform("user-add", {"name": "ana"}, 60), embedded._loop).result()
    assert node.executor.lifetimes.leases
    assert node.server.edge.methods["watch"].started
    assert node.executor.access.records
    tomorrow = time.time() + 24 * HOUR_S
    with time_machine.travel(tomorrow):
        kvorum_db.set("ends", 1, ttl=HOUR_S)
        assert node._wall_ms() / 1000 > tomorrow - HOUR_S


def test_opening_waits_for_no_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lone node serves although its next regular tick is an hour away."""
    monkeypatch.setattr("kvorum.consensus.loop.ticker.TICK_S", HOUR_S)
    monkeypatch.setattr("kvorum.consensus.consensus.TICK_S", HOUR_S)
    monkeypatch.setattr("kvorum.app.node.ALONE_WAIT_S", 60)

    with kvorum.connect("memory:") as db:
        assert embedded_of(db)._node.consensus.standing.may_serve


def test_empty_database_takes_little_memory(kvorum_db) -> None:
    """A file of the log is made in its full size, and each page of it costs time."""
    files = embedded_of(kvorum_db).directory.rglob("*")

    assert sum(file.stat().st_size for file in files) < 2 * 1024 * 1024
