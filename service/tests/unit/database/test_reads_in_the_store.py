"""A caller reads single keys straight from a store in its own process, and gets what the node would answer."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

import kvorum
from kvorum.consensus.expiry.timekeeper import Timekeeper
from kvorum.embedded import node
from kvorum.statemachine.expiry import expiry
from kvorum_client._calls.direct import DirectCaller
from kvorum_client.database.opening.embedded import KEYS_ON_LOOP_MAX

KEYS = [("k", 1), ("k", 2), ("k", 3)]


@pytest.fixture
def db(monkeypatch):
    monkeypatch.setattr(Timekeeper, "is_still_current", lambda _: True)  # on a busy machine it lags
    with kvorum.connect("memory:?timeout=120") as opened:
        opened.set_many({("k", 1): "one", ("k", 2): "two"})
        yield opened


@pytest.fixture
def sent(db, monkeypatch):
    """The methods of the requests that reach the node."""
    names, call = [], DirectCaller.call
    monkeypatch.setattr(
        DirectCaller,
        "call",
        lambda self, name, *rest, **options: names.append(name) or call(self, name, *rest, **options),
    )
    return names


def executor_of(db):
    return db.db.client._node._node.executor


def answer(db, keys, **fields):
    async def ask():
        return await db.db.client.caller.call("getMany", {"keys": [*map(db.db.space.pack, keys)], **fields})

    reply = db._run(ask())
    return [(each.found, each.value) for each in reply.results], reply.read_version


def both_answers(db, sent, keys):
    """Of the store and of the node, at one version."""
    executor = executor_of(db)
    while True:
        before = executor.applied_index
        sent.clear()
        found, version = answer(db, keys)
        if not sent:
            return found, answer(db, keys, consistency="leader", read_version=version)[0]
        assert version > before, "the store leaves it to the node only if that writes meanwhile"


@pytest.mark.parametrize(
    "read", [lambda tr: [*map(tr.get, KEYS)], lambda tr: tr.get_many(KEYS[:2]) + tr.get_many(KEYS[2:])]
)
def test_transaction_sends_only_its_commit(db, sent, read):
    """Also for a key that is missing."""
    executor = executor_of(db)
    before = executor.applied_index
    db.run(lambda tr: tr.set("all", read(tr)))
    node_wrote_too = executor.applied_index > before + 1
    assert [name for name in sent if not (node_wrote_too and name in {"snapshotGet", "getMany"})] == ["atomicCommit"]
    assert db.get("all") == ["one", "two", None]


@pytest.mark.parametrize(
    ("change", "after"),
    [
        (lambda db: db.set(("k", 2), "new"), "new"),
        (lambda db: db.delete(("k", 2)), None),
        (lambda db: db.clear("k"), None),
    ],
)
@pytest.mark.parametrize("read", [lambda tr: tr.get(("k", 2)), lambda tr: tr.get_many(KEYS)[1]])
def test_write_between_two_reads_is_not_shown_and_conflicts(db, change, after, read):
    """The second attempt shows it."""
    seen = []

    def body(tr):
        tr.get("first")
        if not seen:
            change(db)
        seen.append(read(tr))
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
            outcomes.append(embedded.read_at([key], None))
        except LookupError:
            outcomes.append("declined")

    monkeypatch.setattr(engine, "write", write_and_read)
    db.set(("k", 1), "new")
    assert outcomes[0] == "declined"


def test_store_gives_the_answer_of_the_node(db, sent):
    """For values that are empty, small, large, deleted, cleared and missing, and for a key that is named twice."""
    raw = db.with_codec("bytes")
    raw.set_many({"empty": b"", "large": b"x" * 100_000, "deleted": b"1", ("cleared", 1): b"1"})
    raw.delete("deleted")
    raw.clear("cleared")
    keys = [*KEYS, "empty", "large", "deleted", ("cleared", 1), ("k", 1)]
    of_store, of_node = both_answers(db, sent, keys)
    assert of_store == of_node
    assert [found for found, _ in of_store] == [True, True, False, True, True, False, False, True]


def test_store_hides_expired_keys_whose_deletion_lags(db, monkeypatch):
    """It is asked between two groups of deletions."""
    executor, seen = executor_of(db), Future()
    keys, finish = [*map(db.db.space.pack, [("visit", 49), ("k", 1)])], type(executor)._finish

    def finish_and_read(self, *arguments):
        finish(self, *arguments)
        if self is executor and self.lifetimes.backlog.clock_ms and not seen.done():
            seen.set_result((self.lifetimes.deadlines, db.db.client._node.read_at(keys, None)[0]))

    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    monkeypatch.setattr(type(executor), "_finish", finish_and_read)
    db.set_many({("visit", number): 0 for number in range(50)}, ttl=0.1)
    not_deleted, values = seen.result(60)
    assert not_deleted
    assert values == [None, b'"one"']


def test_write_between_two_keys_of_a_call_does_not_split_them(db, monkeypatch):
    """The node answers instead."""
    executor, writes = executor_of(db), [{("k", 1): "new", ("k", 2): "new"}]
    get = type(executor).get

    def get_and_write(self, family, key):
        value = get(self, family, key)
        if writes and key == db.db.space.pack(("k", 1)):
            with ThreadPoolExecutor(1) as pool:
                pool.submit(db.set_many, writes.pop()).result()
        return value

    monkeypatch.setattr(type(executor), "get", get_and_write)
    assert db.get_many(KEYS) == ["new", "new", None]


def test_values_that_fill_a_reply_come_in_parts(db, sent, monkeypatch):
    """One call must not read a gigabyte without a pause."""
    monkeypatch.setattr(node, "RESPONSE_BYTES_MAX", 4)
    assert both_answers(db, sent, KEYS)[0] == [(True, b'"one"')]
    assert db.get_many(KEYS) == ["one", "two", None]


@pytest.mark.parametrize("key", [b"", b"k" * 20_000])
def test_illegal_key_is_refused(db, key):
    """The node says why."""
    with pytest.raises(kvorum.KvorumError, match=r"keys\[1\]"):
        db._run(db.db.client.get_many([b"legal", key]))


def test_closed_database_is_refused_while_another_keeps_the_store_open(tmp_path):
    """Both share one node."""
    with kvorum.connect(url := f"file:{tmp_path}?exclusive=true") as staying:
        staying.set("k", 1)
        with kvorum.connect(url) as leaving:
            assert leaving.get_many(["k"]) == [1]
        with pytest.raises(kvorum.ClientClosedError):
            leaving.get_many(["k"])


def test_task_leaves_many_keys_to_the_node(sent):
    """They would hold up its event loop."""

    async def main():
        async with kvorum.connect_async("memory:") as db:
            return await db.get_many(range(KEYS_ON_LOOP_MAX + 1))

    assert asyncio.run(main()) == [None] * (KEYS_ON_LOOP_MAX + 1)
    assert sent == ["getMany"]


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
