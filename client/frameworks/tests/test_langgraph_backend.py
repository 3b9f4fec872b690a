"""The checkpointer under LangGraph's conformance suite, and under real graphs."""

import asyncio
import math
import operator
import random
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Annotated, TypedDict

import anyio
import pytest
from langgraph.checkpoint.base import empty_checkpoint
from langgraph.checkpoint.base import id as ids
from langgraph.checkpoint.conformance import checkpointer_test, validate
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import Command, interrupt

import kvorum
from kvorum.testing import LocalCluster, wait_for
from kvorum_client import Observer
from kvorum_client.backends import checkpoints
from kvorum_client.backends.connection import shared_database
from kvorum_client.backends.langgraph import KvorumSaver
from kvorum_client.database.locks.place import LOCKS

CHANCE = random.Random(1)
THREAD = {"configurable": {"thread_id": "chat"}}


class Log(TypedDict):
    log: Annotated[list, operator.add]


def graph_of(saver, node=lambda state: {"log": ["answer"]}, state=Log):
    builder = StateGraph(state).add_node("node", node).add_edge(START, "node")
    return builder.compile(checkpointer=saver)


def stored_bytes(url):
    return sum(len(value) for _, value in shared_database(url).with_codec("bytes").items())


@pytest.mark.parametrize("face", ["url", pytest.param("async database", marks=pytest.mark.extended)])
async def test_conformance(url, face):
    """All capabilities, the optional ones too."""

    @checkpointer_test(name="kvorum")
    async def saver():
        if face == "url":
            yield KvorumSaver(url)
        else:
            yield KvorumSaver(db)

    async with kvorum.connect_async(url) as db:
        results = (await validate(saver)).results
    assert [failure for result in results.values() for failure in result.failures] == []
    assert all(result.passed for result in results.values())
    assert sum(result.tests_passed for result in results.values()) >= 81


def test_a_conversation_is_interrupted_resumed_forked_and_copied(url):
    """Blocking and async calls, and two savers, share it."""

    def ask(state):
        return {"messages": [("ai", interrupt("what now?"))]}

    def said(config):
        return [message.content for message in graph.get_state(config).values.get("messages", [])]

    graph, replica = (graph_of(KvorumSaver(url), ask, MessagesState) for _ in range(2))
    graph.invoke({"messages": [("user", "hi")]}, THREAD)
    assert replica.get_state(THREAD).tasks[0].interrupts[0].value == "what now?"
    asyncio.run(replica.ainvoke(Command(resume="tea"), THREAD))
    last, asked, _ = graph.get_state_history(THREAD)
    fork = graph.update_state(asked.config, {"messages": [("ai", "coffee")]}, as_node="node")
    assert (said(last.config), said(fork)) == (["hi", "tea"], ["hi", "coffee"])
    graph.checkpointer.copy_thread("chat", 7)
    graph.checkpointer.delete_thread("chat")
    assert (said(THREAD), said({"configurable": {"thread_id": 7}})) == ([], ["hi", "coffee"])
    assert len([*graph.checkpointer.list(None)]) == 4
    graph.checkpointer.prune([7], strategy="delete")
    assert stored_bytes(url) == 0


@pytest.mark.extended
def test_pruning_frees_the_space_of_a_thread_of_50_mb(url):
    """Its last state is above the limits of a value and of a transaction."""

    class Document(TypedDict):
        text: bytes

    texts = [CHANCE.randbytes(size * 1_000_000) for size in (7, 7, 11)]
    answers = iter(texts)
    graph = graph_of(KvorumSaver(url), lambda state: {"text": next(answers)}, Document)
    for _ in texts:
        graph.invoke({"text": b""}, THREAD)
    assert stored_bytes(url) > 50_000_000
    graph.checkpointer.prune(["chat"])
    assert 11_000_000 < stored_bytes(url) < 11_010_000
    assert [state.values for state in graph.get_state_history(THREAD)] == [{"text": texts[-1]}]


def test_pruning_keeps_what_a_delta_channel_is_rebuilt_from(url):
    """Before its first snapshot and after; what lies before a snapshot goes."""
    from langgraph.channels.delta import DeltaChannel  # noqa: PLC0415 - the LangGraph of `make oldest` lacks it

    class Deltas(TypedDict):
        log: Annotated[
            list, DeltaChannel(lambda log, writes: log + [x for w in writes for x in w], snapshot_frequency=5)
        ]

    graph, expected = graph_of(KvorumSaver(url), state=Deltas), []
    for turn in range(6):
        graph.invoke({"log": [turn]}, THREAD)
        expected += [turn, "answer"]
        if turn == 3:
            graph.update_state(THREAD, {"log": ["edit"]})
            expected += ["edit"]
        graph.checkpointer.prune(["chat"])
        assert graph.get_state(THREAD).values["log"] == expected
    assert len([*graph.checkpointer.list(THREAD)]) < 9


@pytest.mark.parametrize("snapshot_frequency", [1, 3, 1000])
def test_deleting_runs_leaves_the_delta_channel_of_other_runs_whole(kvorum_db, snapshot_frequency):
    """Or it refuses, and deletes nothing in any thread. The latest runs can always go."""
    from langgraph.channels.delta import DeltaChannel  # noqa: PLC0415 - the LangGraph of `make oldest` lacks it

    channel = DeltaChannel(lambda log, writes: sum(writes, log), snapshot_frequency=snapshot_frequency)
    saver = KvorumSaver(kvorum_db)
    graph, plain = graph_of(saver, state=TypedDict("Deltas", {"log": Annotated[list, channel]})), graph_of(saver)

    def states(thread):
        history = graph.get_state_history(thread)
        return [(state.metadata["run_id"], state.values) for state in history]

    refused = 0
    for number, runs in enumerate([[0], [1], [2], [0, 2], [3], [2, 3]]):
        thread, earlier = ({"configurable": {"thread_id": f"{name}{number}"}} for name in "ba")
        for run in range(4):
            graph.invoke({"log": [run]}, thread | {"metadata": {"run_id": f"{number}-{run}"}})
        ids, before = [f"{number}-{run}" for run in runs], states(thread)
        plain.invoke({"log": []}, earlier | {"metadata": {"run_id": ids[0]}})
        try:
            saver.delete_for_runs(ids)
        except ValueError:
            assert 3 not in runs
            assert (states(thread), bool(saver.get_tuple(earlier))) == (before, True)
            refused += 1
        else:
            assert states(thread) == [each for each in before if each[0] not in ids]
            assert saver.get_tuple(earlier) is None
    assert refused == {1: 0, 3: 3, 1000: 4}[snapshot_frequency]


def test_a_task_writes_more_than_a_commit_has_operations(kvorum_db):
    """As one with 10,000 `Send`s does. If it writes again, the first writes stay, but the last error."""
    saver = KvorumSaver(kvorum_db)
    config = saver.put(THREAD, empty_checkpoint(), {}, {})
    first = [("tasks", number) for number in range(10_001)]
    saver.put_writes(config, [*first, ("__error__", "old")], "task")
    saver.put_writes(config, [("tasks", "again")] * 10_002, "task")
    saver.put_writes(config, [("tasks", "fewer"), ("__error__", "new")], "task")
    written = [write[1:] for write in saver.get_tuple(config).pending_writes]
    assert written == [("__error__", "new"), *first, ("tasks", "again")]


@pytest.mark.extended
def test_pruning_takes_more_operations_than_a_commit_has(kvorum_db):
    """Each call of a subgraph leaves a namespace; the neighbouring thread stays whole."""
    saver, channels = KvorumSaver(kvorum_db), [f"channel{number}" for number in range(50)]
    places = [("chat", f"subgraph:{number}") for number in range(110)] + [("chat2", "")]
    for thread, namespace in places:
        config = {"configurable": {"thread_id": thread, "checkpoint_ns": namespace}}
        for version in (1, 2):
            values = dict.fromkeys(channels, version)
            checkpoint = empty_checkpoint() | {"channel_values": values, "channel_versions": values}
            config = saver.put(config, checkpoint, {}, values)
    saver.prune(["chat"])
    assert [kept.checkpoint["channel_values"] for kept in saver.list(THREAD)] == [values] * 110
    assert kvorum_db.count() == (110 + 2) * (1 + len(channels))


@pytest.mark.extended
def test_pruning_makes_room_in_a_store_at_its_quota(tmp_path):
    """The node's files shrink, and the thread goes on from its last saved state."""
    settings = (
        "[quota]\nsoft_limit_bytes = 12000000\n[mvcc]\nretention_seconds = 1\n[rocksdb]\nwrite_buffer_size_mb = 1"
    )

    class Document(TypedDict):
        text: bytes

    def is_saved(size):
        try:
            return bool(graph.update_state(THREAD, {"text": CHANCE.randbytes(size)}, as_node="node"))
        except kvorum.QuotaExceededError:
            return False

    with LocalCluster(tmp_path, size=1, settings=settings) as nodes:
        nodes.start()
        node = nodes.leader()
        with kvorum.connect(nodes.url) as db:
            graph = graph_of(KvorumSaver(db), state=Document)
            wait_for(lambda: not is_saved(1_500_000) or None, "the quota", [node])
            graph.checkpointer.prune(["chat"])
            assert len(graph.get_state(THREAD).values["text"]) == 1_500_000
            wait_for(lambda: node.metrics()["kvorum_backend_size_bytes"] < 12_000_000 or None, "space", [node], 120)
            wait_for(lambda: is_saved(1) or None, "a write", [node])


def test_runs_on_one_thread_wait_for_each_other(url):
    """Blocking and async ones; no message is lost."""
    graph = graph_of(KvorumSaver(url))

    async def arun(number):
        async with graph.checkpointer.alock("chat"):
            await graph.ainvoke({"log": [number]}, THREAD)

    def run(number):
        if number % 2:
            return asyncio.run(arun(number))
        with graph.checkpointer.lock("chat"):
            return graph.invoke({"log": [number]}, THREAD)

    with ThreadPoolExecutor(6) as pool:
        [*pool.map(run, range(6))]
    log = graph.get_state(THREAD).values["log"]
    assert (sorted(log[::2]), log[1::2]) == ([*range(6)], ["answer"] * 6)


async def test_a_second_run_can_fail_instead(url):
    """Other threads are free, and a waiter that is cancelled leaves nothing behind."""
    saver = KvorumSaver(url)
    with KvorumSaver(url).lock("chat"), saver.lock("other", timeout=0):
        with pytest.raises(TimeoutError, match="another run has the thread 'chat'"), saver.lock("chat", timeout=0):
            pass
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1), saver.alock("chat"):
                pass
    async with saver.alock("chat", timeout=60):
        pass


def test_a_run_that_lost_its_lock_saves_nothing_more(url):
    """As after a long pause: its place in the lock's queue is gone."""
    saver = KvorumSaver(url)

    async def end_locks(tr):
        tr.client.clear_range(b"", b"\xff", family=LOCKS)

    def node(state):
        saver._run(saver._values.db.run(end_locks))
        return {"log": ["late"]}

    graph = graph_of(saver, node)
    with pytest.raises(kvorum.LeaseLostError), saver.lock("chat"):
        graph.invoke({"log": ["question"]}, THREAD, durability="sync")
    assert graph.get_state(THREAD).values["log"] == ["question"]


async def test_a_cancelled_run_releases_its_lock(kvorum_db):
    """Starlette cancels through anyio when a browser hangs up, and anyio cancels again at every await."""
    saver = KvorumSaver(kvorum_db)
    for _ in range(20):
        with anyio.CancelScope() as scope:
            async with saver.alock("chat", timeout=30, ttl=600):
                scope.cancel()
                await anyio.sleep_forever()
        assert scope.cancelled_caught


def test_wrong_arguments_delete_nothing(kvorum_db):
    """One id would be taken apart into letters."""
    with pytest.raises(TypeError, match="list of ids"):
        KvorumSaver(kvorum_db).prune("chat")
    with pytest.raises(ValueError, match="strategy"):
        KvorumSaver(kvorum_db).prune(["chat"], strategy="latest")


def test_commits_decide_what_is_latest_whatever_the_clocks(kvorum_db, monkeypatch):
    """For runs, edits, lists, copies and pruning, with a clock behind and after one that was far ahead."""
    saver, real = KvorumSaver(kvorum_db), time.time_ns
    graph, said = graph_of(saver, lambda state: {}), []

    def turn(wrong_s, step=graph.invoke):
        said.append(len(said))
        with monkeypatch.context() as patch:
            patch.setattr(time, "time_ns", lambda: real() + wrong_s * 10**9)
            patch.setattr(ids, "_last_v6_timestamp", None)  # as in another process
            step({"log": said[-1:]}, THREAD)
        assert graph.get_state(THREAD).values["log"] == said

    for wrong_s in (0, -1000, 0, 10**6, 0):
        turn(wrong_s)
    turn(-2000, lambda values, config: graph.update_state(config, values))
    history = [*saver.list(THREAD)]
    assert [each.parent_config for each in history] == [each.config for each in history[1:]] + [None]
    for place, each in enumerate(history):
        assert [*saver.list(THREAD, before=each.config)] == history[place + 1 :]
    assert [*saver.list({"configurable": {"thread_id": "chat", "checkpoint_ns": ""}}, limit=2)] == history[:2]
    saver.put(history[2].parent_config, history[2].checkpoint, history[2].metadata, {})
    saver.copy_thread("chat", "copy")
    assert graph.get_state({"configurable": {"thread_id": "copy"}}).values["log"] == said
    saver.prune(["chat"])
    assert [*saver.list(THREAD)] == history[:1]
    turn(0)
    saver.prune(["chat", "copy"], strategy="delete")
    assert kvorum_db.count() == 0


def test_history_that_is_copied_in_newest_first_keeps_its_order(kvorum_db):
    """As a move from another checkpointer does it."""
    source, target = KvorumSaver(kvorum_db / "source"), KvorumSaver(kvorum_db / "target")
    for _ in range(2):
        graph_of(source).invoke({"log": ["question"]}, THREAD)
    for each in source.list(THREAD):
        target.put(each.parent_config or THREAD, each.checkpoint, each.metadata, each.checkpoint["channel_versions"])
    assert [each.config for each in target.list(THREAD)] == [each.config for each in source.list(THREAD)]
    assert target.get_tuple(THREAD).checkpoint == source.get_tuple(THREAD).checkpoint


@pytest.fixture
def lasting_horizons(monkeypatch):
    monkeypatch.setattr(checkpoints, "HORIZON_S", math.inf)


def put(saver, checkpoint_id, value=b""):
    checkpoint = empty_checkpoint() | {"id": checkpoint_id, "channel_values": {"c": value}}
    return saver.put(THREAD, checkpoint | {"channel_versions": {"c": "1"}}, {}, {"c": "1"})


@pytest.mark.usefixtures("lasting_horizons")
def test_a_turn_reads_only_its_latest_checkpoint():
    """Its three checkpoints and the writes of its two tasks take one request each."""
    methods = []

    class Counter(Observer):
        def call_begun(self, method, family):
            methods.append(method)

    with kvorum.connect("memory:", observer=Counter()) as db:
        graph = graph_of(KvorumSaver(db))
        for reads in (3, 4):
            methods.clear()
            graph.invoke({"log": ["question"]}, THREAD)
            assert methods[reads:] == ["atomicCommit"] * 5


@pytest.mark.usefixtures("lasting_horizons")
@pytest.mark.parametrize("reads_first", [True, False])
def test_a_write_without_a_read_heeds_what_others_have_written(kvorum_db, reads_first):
    """Before the run has read, or after: a task's first writes, a greater id, a note, and the chunks of a value."""
    saver, other = KvorumSaver(kvorum_db), KvorumSaver(kvorum_db)

    def after(step):
        saver.delete_thread("chat")
        saver.get_tuple(THREAD)
        step()
        if not reads_first:
            saver.get_tuple(THREAD)

    config = {"configurable": {"thread_id": "chat", "checkpoint_id": "b"}}
    after(lambda: other.put_writes(config, [("c", 1), ("c", 2)], "task"))
    saver.put_writes(config, [("c", 3)], "task")
    assert [write[2] for write in saver.get_tuple(put(saver, "b")).pending_writes] == [1, 2]

    after(lambda: put(other, "c"))
    assert put(saver, "b") == other.get_tuple(THREAD).config

    def leave_a_note():
        put(other, "z")
        put(other, "a")
        other.prune(["chat"])

    after(leave_a_note)
    assert put(saver, "b") == other.get_tuple(THREAD).config

    after(lambda: put(other, "a", bytes(1_100_000)))
    put(saver, "b")
    assert sum(len(value) for _, value in kvorum_db.with_codec("bytes").items()) < 10_000
