"""A watch of the client: every event once, in order, whatever happens to the nodes."""

from __future__ import annotations

import asyncio
import contextvars
import math
import weakref

import pytest

import kvorum
import kvorum_idl
from kvorum_client import (
    ClientClosedError,
    FutureVersionError,
    HistoryGoneError,
    InvalidRequestError,
    KvorumClient,
    UnavailableError,
    WatchEvent,
    WatchRange,
)
from kvorum_client._base.arguments import end_of_prefix
from kvorum_client._calls import watch
from tests.support.garbage import collect_garbage
from tests.support.waiting import eventually


class Changes:
    """A log of changes that nodes serve, a few commits at a time."""

    def __init__(self) -> None:
        self.events: list[tuple[int, bytes]] = []
        self.version = 0
        self.page = 3
        self.more = asyncio.Event()

    def write(self, *keys: bytes) -> None:
        self.version += 1
        self.events += [(self.version, key) for key in keys]
        self.more.set()

    async def serve(self, request) -> dict:
        if request.from_version >= self.version:
            self.more.clear()
            await self.more.wait()
        found = [event for event in self.events if event[0] > request.from_version]
        versions = sorted({version for version, _ in found})[: self.page]
        return {
            "events": [
                kvorum_idl.WatchEvent(version=at, type="set", column_family="default", key=key, value=b"v")
                for at, key in found
                if at in versions
            ],
            "success": True,
            "resume_version": versions[-1] if versions else self.version,
            "has_more": len(versions) == self.page,
        }


def refusal(code: str) -> dict:
    return {"events": [], "success": False, "error": code, "error_code": code, "resume_version": 0}


@pytest.fixture
def changes(nodes) -> Changes:
    """What all three nodes serve."""
    made = Changes()
    for node in nodes:
        node.on("watch", made.serve)
        node.on("getReadVersion", lambda _: {"read_version": made.version, "success": True})
    return made


@pytest.fixture
async def everybody(nodes):
    """A client of all three nodes."""
    async with KvorumClient([node.endpoint for node in nodes], timeout_s=5.0) as client:
        yield client


async def take(events, count: int) -> list[tuple[int, bytes]]:
    found = [await anext(events) for _ in range(count)]
    return [(event.version, event.key) for event in found]


@pytest.mark.slow
async def test_watch_goes_on_at_another_node_without_gap_or_repetition(nodes, changes, everybody) -> None:
    """Refusals, broken connections and dead nodes in between."""
    changes.write(b"before")
    async with everybody.watch(b"k") as events:
        for turn in range(12):
            changes.write(b"a%d" % turn, b"b%d" % turn)
            changes.write(b"c%d" % turn)
            for node in nodes:
                for writer in list(node.connections)[: turn % 3]:
                    writer.transport.abort()
            nodes[turn % 3].on("watch", refusal(["STALE", "UNAVAILABLE", "INTERNAL", "TIMEOUT"][turn % 4]))
            nodes[(turn + 1) % 3].on("watch", changes.serve)
            if turn == 11:
                await nodes[2].stop()
            assert changes.events[1 + 3 * turn : 4 + 3 * turn] == await take(events, 3)
    assert not any(request.from_version == 0 for node in nodes for name, request in node.calls if name == "watch")


async def test_poll_asks_for_its_own_ranges_version_and_wait(nodes, changes, everybody) -> None:
    """It returns the events of one reply, and the version from which the next call goes on."""
    for key in (b"a", b"b", b"c", b"d", b"e"):
        changes.write(key)
    polled = everybody.watch(from_version=0)

    events, version = await polled.poll([WatchRange(b"a", b"x")], 1, 2.5)
    assert ([event.key for event in events], version) == ([b"b", b"c", b"d"], 4)
    events, version = await polled.poll([WatchRange(b"e", b"f")], version, 1.0)
    assert ([event.key for event in events], version) == ([b"e"], 5)

    asked = [request for node in nodes for name, request in node.calls if name == "watch"]
    assert sorted((each.from_version, each.timeout_ms, each.ranges[0].begin_key) for each in asked) == [
        (1, 2500, b"a"),
        (4, 1000, b"e"),
    ]


@pytest.mark.parametrize(("begin", "calls"), [(b"a", 1), (b"b", 2)], ids=["same range", "other range"])
async def test_poll_takes_up_a_cancelled_call_that_covers_it(nodes, changes, everybody, begin, calls) -> None:
    """Without the events that the caller has passed since."""
    polled = everybody.watch(from_version=0)
    waiting = asyncio.create_task(polled.poll([WatchRange(b"a")], 0, 5.0))
    await eventually(lambda: any(node.count("watch") for node in nodes))
    waiting.cancel()
    await asyncio.wait([waiting])
    changes.write(b"passed")
    changes.write(b"wanted")

    events, version = await polled.poll([WatchRange(begin)], 1, 5.0)

    assert ([event.key for event in events], version) == ([b"wanted"], 2)
    assert sum(node.count("watch") for node in nodes) == calls


def asked(nodes) -> int:
    return sum(node.count("watch") for node in nodes)


@pytest.mark.parametrize("wait_s", [15, 25])
async def test_long_poll_returns_when_its_wait_is_over(nodes, everybody, wait_s) -> None:
    """On the tests' clock. Such a wait is longer than the patience of one call."""

    async def quiet(request) -> dict:
        await asyncio.sleep(request.timeout_ms / 1000)
        return {"events": [], "success": True, "resume_version": request.from_version + 1, "has_more": False}

    for node in nodes:
        node.on("watch", quiet)
    clock = asyncio.get_running_loop().time
    began = clock()
    events, version = await asyncio.wait_for(everybody.watch(from_version=0).poll([WatchRange()], 0, wait_s), 40)

    assert (events, version) == ([], asked(nodes))
    assert clock() - began == pytest.approx(wait_s, abs=1)


@pytest.mark.parametrize("wait_s", [5, math.inf])
async def test_close_ends_a_poll_and_refuses_the_next(nodes, changes, everybody, wait_s) -> None:
    """A loop of polls that returned at once would never let other tasks run."""
    polled = everybody.watch(from_version=0)
    waiting = asyncio.create_task(polled.poll([WatchRange()], 3, wait_s))
    await eventually(lambda: asked(nodes))
    polled.close()

    assert await waiting == ([], 3)
    with pytest.raises(ClientClosedError, match="watch is closed"):
        await polled.poll([WatchRange()], 3, wait_s)


async def time_out(changes, timeout: float, times: int) -> None:
    for _ in range(times):
        with pytest.raises(TimeoutError):
            await changes.next(timeout)


@pytest.mark.parametrize("timeout", [0, -1, 0.001])
async def test_timeouts_share_one_request_and_lose_nothing(nodes, changes, timeout) -> None:
    """Also those that are too short to open a connection."""
    async with kvorum.connect_async(f"kvorum://{nodes[0].endpoint}?values=str") as db, db.watch() as watched:
        await time_out(watched, timeout, 200)
        assert asked(nodes) == 1
        changes.write(db.space.pack("k"))
        assert await watched.next(60) == kvorum.Change("k", "v")


@pytest.mark.slow
async def test_timeouts_in_an_outage_keep_the_pauses_between_attempts(nodes, changes) -> None:
    """A watch that is dropped meanwhile stops trying."""
    async with kvorum.connect_async(f"kvorum://{nodes[0].endpoint}?values=str&timeout=1") as db:
        watched = await db.watch().__aenter__()
        nodes[0].on("watch", refusal("UNAVAILABLE"))
        await time_out(watched, 0.01, 300)
        assert 2 < asked(nodes) < 20
        nodes[0].on("watch", changes.serve)
        changes.write(db.space.pack("k"))
        assert (await watched.next(60)).key == "k"

        nodes[0].on("watch", refusal("UNAVAILABLE"))
        changes.more.set()
        await time_out(watched, 1, 1)
        del watched
        collect_garbage()
        await asyncio.sleep(0.1)
        before = asked(nodes)
        await asyncio.sleep(3)
        assert asked(nodes) == before


async def test_watch_version_moves_behind_whole_commits_only(changes, everybody) -> None:
    """So another watch that begins there repeats a commit rather than lose a part of it."""
    changes.write(b"a", b"b")
    changes.write(b"c")
    events = everybody.watch(from_version=0)
    assert 0 == events.version

    seen = []
    for _ in range(3):
        seen.append(((await anext(events)).key, events.version))
    assert [(b"a", 0), (b"b", 1), (b"c", 2)] == seen
    events.close()
    with pytest.raises(StopAsyncIteration):
        await anext(events)


async def test_caller_that_gives_up_waiting_may_come_back(changes, everybody) -> None:
    """The call under way goes on, so nothing is asked twice, and nothing is lost."""
    events = everybody.watch()
    for _ in range(3):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(events), 0.02)
    changes.write(b"k")

    assert [(1, b"k")] == await take(events, 1)


async def test_watch_hands_out_every_kind_of_event(nodes, everybody) -> None:
    """A clear has an end instead of a value."""
    raw = [
        {"type": "set", "key": b"a", "value": b""},
        {"type": "delete", "key": b"b", "expired": True},
        {"type": "clear", "key": b"c", "value": b"d"},
        {"type": "clear", "key": b"e", "value": b""},
    ]
    made = [kvorum_idl.WatchEvent(version=7, column_family="f", **fields) for fields in raw]
    for node in nodes:
        node.on("watch", {"events": made, "success": True, "resume_version": 7, "has_more": False})
    events = everybody.watch(from_version=0)

    assert [
        WatchEvent(7, "set", "f", b"a", b""),
        WatchEvent(7, "delete", "f", b"b", expired=True),
        WatchEvent(7, "clear", "f", b"c", end=b"d"),
        WatchEvent(7, "clear", "f", b"e"),
    ] == [await anext(events) for _ in range(4)]


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("TRANSACTION_TOO_OLD", HistoryGoneError),
        ("TOO_LARGE", InvalidRequestError),
        ("FUTURE_VERSION", FutureVersionError),
    ],
)
async def test_watch_that_no_node_can_serve_says_why(nodes, everybody, code: str, error: type[Exception]) -> None:
    """A version from another cluster is above what every node has."""
    for node in nodes:
        node.on("watch", refusal(code))

    with pytest.raises(error, match=None if code == "TOO_LARGE" else "restored from a backup"):
        await anext(everybody.watch(from_version=5))


async def test_watch_waits_for_ever_only_once_it_has_begun(nodes, changes) -> None:
    """A cluster that is not there is an error within the time of a call; one that fails later is waited for."""
    async with KvorumClient([node.endpoint for node in nodes], timeout_s=0.3) as client:
        events = client.watch(from_version=0)
        changes.write(b"a")
        assert [(1, b"a")] == await take(events, 1)
        for node in nodes:
            await node.stop()
        with pytest.raises(UnavailableError):
            await anext(client.watch(from_version=0))
        waiting = asyncio.create_task(anext(events))
        await asyncio.sleep(0.5)
        assert not waiting.done()
        port = int(nodes[0].endpoint.rpartition(":")[2])
        await nodes[0].start(port)
        changes.write(b"b")
        assert b"b" == (await waiting).key


async def test_watch_leaves_a_node_that_does_not_answer(nodes, changes, everybody, monkeypatch) -> None:
    """A process that stands still keeps its connections."""
    monkeypatch.setattr(watch, "WAIT_S", 0.1)
    monkeypatch.setattr(watch, "SLACK_S", 0.1)
    events = everybody.watch(from_version=0)
    changes.write(b"a")
    await take(events, 1)
    silent = next(node for node in nodes if node.count("watch"))
    silent.on("watch", lambda _: asyncio.sleep(60))
    changes.write(b"b")
    changes.write(b"c")

    assert [(2, b"b"), (3, b"c")] == await take(events, 2)


async def test_watch_finds_the_cluster_after_all_nodes_it_was_given_are_replaced(
    nodes, changes, everybody, make_node, status_of
) -> None:
    """A client that only watches also keeps its list of members current."""
    tracker = everybody.caller.nodes
    later = make_node()
    await later.start()
    later.on("watch", changes.serve)
    later.on("getStatus", status_of(9, later.endpoint))
    try:
        async with everybody.watch(b"k") as events:
            members = [kvorum_idl.MemberInfo(node_id=9, kv_endpoint=later.endpoint, voter=True)]
            for number, node in enumerate(nodes):
                node.on("getStatus", status_of(number, nodes[0].endpoint) | {"members": members})
            tracker.topology.refresh_s = tracker.topology.interval_s = tracker._believed_until = 0.0
            async with asyncio.timeout(60):
                while later.endpoint not in tracker.topology.members.values():
                    changes.write(b"before")
                    await anext(events)
                    await asyncio.sleep(0.1)  # the clock of these tests hardly moves while the loop is busy
            for node in nodes:
                await node.stop()
            changes.write(b"after")

            assert [(changes.version, b"after")] == await take(events, 1)
    finally:
        await later.stop()


async def test_closed_client_ends_its_watches(nodes, changes) -> None:
    """Nobody waits for ever, and no connection is left."""
    client = KvorumClient([nodes[0].endpoint])
    waiting = asyncio.create_task(anext(client.watch(from_version=0)))
    while not nodes[0].count("watch"):
        await asyncio.sleep(0.01)
    await client.close()

    with pytest.raises(ClientClosedError):
        await waiting


async def test_iteration_that_is_left_gives_its_connection_back(nodes, changes) -> None:
    """Also without a word about closing."""
    async with KvorumClient([nodes[0].endpoint]) as client:
        changes.write(b"a")
        async for _ in client.watch(from_version=0):
            break
        collect_garbage()
        pool = client.caller.nodes.pools[nodes[0].endpoint]
        while pool._private:
            await asyncio.sleep(0.01)


async def test_calls_keep_no_context_that_keeps_their_watch(nodes, changes, everybody) -> None:
    """Web frameworks keep the objects of a request in context variables."""
    request = contextvars.ContextVar("request")

    async def serve() -> weakref.ref:
        request.set([])
        request.get().append(everybody.watch(from_version=0))
        await eventually(lambda: asked(nodes))
        return weakref.ref(request.get()[0])

    dropped = await asyncio.create_task(serve())
    await eventually(lambda: dropped() is None)


def test_end_of_a_prefix_is_the_next_key_that_does_not_begin_with_it() -> None:
    """Where there is none, the range has no end."""
    assert [b"b", b"a\x01", b"b", None, None] == [
        end_of_prefix(prefix) for prefix in (b"a", b"a\x00", b"a\xff\xff", b"\xff", b"")
    ]


async def test_watch_takes_a_prefix_or_ranges(everybody) -> None:
    """Both at once is a mistake, and so is a number."""
    with pytest.raises(InvalidRequestError):
        everybody.watch(b"a", ranges=[WatchRange()])
    with pytest.raises(TypeError):
        everybody.watch(5)
    with pytest.raises(TypeError):
        everybody.watch(ranges=[WatchRange(5)])


def test_watch_made_without_a_loop_raises_only_once(monkeypatch) -> None:
    """Its finalizer adds no error to the one that a recipe gets when it forgets `on_loop`."""
    unraisable = []
    monkeypatch.setattr("sys.unraisablehook", unraisable.append)
    with pytest.raises(RuntimeError, match="no running event loop"):
        watch.Watch(None, [], None)
    collect_garbage()

    assert not [each for each in unraisable if each.object is watch.Watch.__del__]


def test_watch_whose_request_cannot_be_written_raises():
    """No retry could make this version fit."""
    with kvorum.connect("memory:") as db, db.watch(from_version=2**63) as changes, pytest.raises(InvalidRequestError):
        changes.next(timeout=60)
