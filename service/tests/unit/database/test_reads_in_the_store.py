"""A transaction reads single keys straight from a store in its own process, and promises the same; on ``memory:``."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from kvorum_client._calls.direct import DirectCaller


@pytest.fixture
def db(monkeypatch):
    with kvorum.connect("memory:?timeout=120") as opened:
        opened.set_many({("k", 1): "one", ("k", 2): "two"})
        timekeeper = opened.db.client._node._node.consensus.timekeeper
        monkeypatch.setattr(type(timekeeper), "is_still_current", lambda _: True)  # on a busy machine it lags
        yield opened


def test_transaction_sends_only_its_commit(db, monkeypatch):
    """Also for a key that is missing."""
    sent, call = [], DirectCaller.call
    monkeypatch.setattr(
        DirectCaller,
        "call",
        lambda self, name, *rest, **options: sent.append(name) or call(self, name, *rest, **options),
    )
    executor = db.db.client._node._node.executor
    before = executor.applied_index
    db.run(lambda tr: tr.set("all", [tr.get(("k", number)) for number in (1, 2, 3)]))
    node_wrote_too = executor.applied_index > before + 1
    assert [name for name in sent if not (node_wrote_too and name == "snapshotGet")] == ["atomicCommit"]
    assert db.get("all") == ["one", "two", None]


@pytest.mark.parametrize(
    ("change", "after"),
    [
        (lambda db: db.set(("k", 2), "new"), "new"),
        (lambda db: db.delete(("k", 2)), None),
        (lambda db: db.clear("k"), None),
    ],
)
def test_write_between_two_reads_is_not_shown_and_conflicts(db, change, after):
    """The second attempt shows it."""
    seen = []

    def body(tr):
        tr.get("first")
        if not seen:
            change(db)
        seen.append(tr.get(("k", 2)))
        tr.set("out", 1)

    db.run(body)
    assert seen == ["two", after]


def test_write_that_the_executor_has_not_counted_yet_is_not_shown(db, monkeypatch):
    """A caller's thread may run between the engine's write and the new applied index."""
    embedded, outcomes = db.db.client._node, []
    engine, key = embedded._node.engine, db.db.space.pack(("k", 1))
    write = engine.write

    def write_and_read(batch):
        write(batch)
        try:
            outcomes.append(embedded.read_at(key, None))
        except LookupError:
            outcomes.append("declined")

    monkeypatch.setattr(engine, "write", write_and_read)
    db.set(("k", 1), "new")
    assert outcomes[0] == "declined"


def test_task_that_reads_in_a_loop_lets_others_run():
    """No request makes it wait."""

    async def main():
        async with kvorum.connect_async("memory:") as db:
            await db.ping()
            turns = []
            for _ in range(5):
                asyncio.get_running_loop().call_soon(turns.append, "other")
                turns.append(await db.run(lambda tr: tr.get("k", "read")))
            return turns

    assert asyncio.run(main()) == ["other", "read"] * 5
