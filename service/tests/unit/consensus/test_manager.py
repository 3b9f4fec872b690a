"""All parts of consensus together: time on a slow loop, and the end of a process."""

from __future__ import annotations

import asyncio
import random

import pytest

from kvorum.consensus.base import frames
from kvorum.consensus.upkeep.snapshots import SAVES_MAX
from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import FLOOR
from kvorum.core.codec import TAG_BYTES, encode_operation, encode_set
from kvorum.core.entries import Entry, EntryKind, HardState
from kvorum.core.errors import RemoteError
from kvorum.core.machine import Role
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind
from kvorum.core.snapshot import Manifest
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.rows.layout import STATE_KEY, pack_state
from kvorum_sim.disk import LogDisk, SimulatedLog
from kvorum_sim.memory_engine import MemoryEngine
from tests.support.alone import SlowLoop, build, open_log, start


def test_time_goes_on_where_every_turn_of_the_loop_is_slow():
    """A stall postpones one tick; a loop that is slow for good still elects and sends heartbeats."""
    loop = SlowLoop(0.3)
    subject = build(loop)
    start(subject)
    for _ in range(40):
        loop.turn()

    assert subject.standing.may_serve


def test_node_serves_nothing_before_it_shows_what_its_log_held_at_the_start():
    """A restarted leader whose no-op commits at once still has a log to apply: until then its state is an old one."""
    loop = SlowLoop(0.02)
    disk = LogDisk.drawn(random.Random(1))
    former = build(loop, open_log(loop, disk))
    start(former)
    body = encode_operation(AtomicCommit(0, (Mutation(MutationKind.SET, b"", b"key", b"value"),)))
    for _ in range(20):
        loop.turn()
        for _ in range(300):
            former.proposals.propose(body, Waiter(), loop.now, loop.now + 10)
    for _ in range(200):
        loop.turn()
    held = former.standing.applied_index
    loop.booked.clear()
    disk.files.kill()
    flushed = KvStoreExecutor(MemoryEngine())
    flushed.begin(1)
    subject = build(loop, open_log(loop, disk), flushed)
    start(subject)
    seen = []
    for _ in range(400):
        loop.turn()
        seen.append((subject.standing.is_leader, subject.standing.may_serve, subject.standing.applied_index >= held))

    assert (True, False, False) in seen, "it led while it still applied: only then does this test see anything"
    assert [moment for moment in seen if moment[1] and not moment[2]] == []
    assert subject.standing.may_serve
    assert subject.standing.alone


def test_each_process_numbers_what_it_asks_peers_from_a_place_of_its_own():
    """An answer meant for the former life of a node fits no question and no forward of its present one."""
    lives = [build(SlowLoop(0.02), seed=seed) for seed in range(20)]

    assert len({life.proposals._first_position // 2**20 for life in lives}) == len(lives)
    assert len({next(life.reads._numbers) // 2**20 for life in lives}) == len(lives)


def test_stop_leaves_nothing_that_touches_the_storage_later():
    """Storage closes right after: neither ticks nor the rest of a replay may run into it."""
    loop = SlowLoop(0.02)
    subject = build(loop)
    start(subject)
    for _ in range(100):
        loop.turn()
    assert subject.standing.may_serve
    asyncio.run(subject.stop(0.0))
    for _ in range(5):
        loop.turn()

    assert [] == loop.booked


class HangingLog(SimulatedLog):
    """A disk that, from some moment on, does not answer."""

    hangs = False

    def append(self, *arguments: object) -> None:
        """Keep what is appended while the disk hangs."""
        if self.hangs:
            self.kept.append(arguments)
        else:
            super().append(*arguments)

    def recover(self) -> None:
        """The disk answers again."""
        self.hangs = False
        for arguments in self.kept:
            super().append(*arguments)


def test_space_ends_with_the_first_and_comes_back_with_the_last_that_lacks_it():
    """Log, store and reserve each have their own view of the disk; the node takes part when all of them go on."""
    loop = SlowLoop(0.02)
    subject = build(loop)
    start(subject)
    for _ in range(100):
        loop.turn()
    assert subject.standing.may_serve
    subject.manager.space_changed("reserve", False)
    subject.manager.space_changed("log", False)
    subject.applier.flush_refused()
    subject.manager.space_changed("reserve", True)
    subject.manager.space_changed("log", True)
    assert not subject.standing.is_leader
    assert ("disk_space", False) in subject.status.readiness()
    assert "disk of this node is full" in subject.standing.unavailable("no leader").text
    for _ in range(60):
        loop.turn()

    assert subject.standing.may_serve, "the next flush succeeded"
    assert ("disk_space", True) in subject.status.readiness()


def test_time_of_entries_does_not_fall_after_an_install_and_a_restart():
    """With nothing behind the base the log alone knows the time of before; the leader's first no-op keeps to it."""
    loop = SlowLoop(0.02)
    engine = MemoryEngine()
    KvStoreExecutor(engine)
    batch = engine.batch()
    batch.put(STATE_KEY, pack_state(1000, 0, 0))
    engine.write(batch)
    first = Configuration.of([Member(0, "node:9090", "")])
    configured = Entry.create(900, 7, EntryKind.CONFIGURATION, 0, first.encode())
    manifest = Manifest(bytes(16), 1000, 7, 5_000_000, configured)
    disk = LogDisk.drawn(random.Random(1))
    disk.shadow.reset(0, HardState(7), 1000, 7)
    disk.shadow.durable(0)
    log = open_log(loop, disk, installed=manifest)
    subject = build(loop, log, KvStoreExecutor(engine))
    start(subject)
    assert subject.snapshots.applied_time_ms == 5_000_000
    for _ in range(100):
        loop.turn()

    assert subject.standing.may_serve
    assert [entry.time_ms for entry in log.read(1001, 1001, 1)] == [5_000_000], "the clock shows a few seconds only"


class Waiter:
    told = False

    def decided(self, *_: object) -> None:
        self.told = True


def test_a_sync_that_hangs_silences_the_node_until_it_ends():
    """A leader whose disk does not answer neither works nor leaves; silent, it lets the others elect."""
    loop = SlowLoop(0.02)
    log = open_log(loop, kind=HangingLog)
    log.kept = []
    subject = build(loop, log)
    start(subject)
    for _ in range(100):
        loop.turn()
    assert subject.standing.is_leader
    log.hangs = True
    waiter = Waiter()
    subject.proposals.propose(b"\x01\x00\x00\x00\x00\x01kv", waiter, loop.now, loop.now + 60)
    for _ in range(90):
        loop.turn()
    assert subject.standing.is_leader, "a slow disk is not a dead one"
    for _ in range(20):
        loop.turn()
    assert not subject.standing.is_leader
    assert ("log_writable", False) in subject.status.readiness()
    log.recover()
    for _ in range(20):
        loop.turn()

    assert subject.standing.is_leader
    assert waiter.told


def test_space_that_returns_while_a_sync_hangs_loses_no_forwarded_write():
    """The node is silent for two reasons: only the end of the last one makes it speak, and goes on with what waits."""
    loop = SlowLoop(0.02)
    log = open_log(loop, kind=HangingLog)
    log.kept = []
    subject = build(loop, log)
    start(subject)
    while subject.standing.cluster_version < FLOOR:
        loop.turn()
    log.hangs = True
    for _ in range(subject.settings.outstanding_max):
        subject.proposals.propose(encode_set(b"", b"own", b"v"), Waiter(), loop.now, loop.now + 60)
    loop.turn()
    item = frames.ForwardItem(60_000, bytes(TAG_BYTES) + encode_set(b"", b"forwarded", b"v"))
    subject.proposals.forward_received(
        1, b"".join(frames.encode_forward(subject.standing.term, 0, [item], resync=True))
    )
    while not subject.standing.log_hangs:
        loop.turn()
    subject.manager.space_changed("log", False)
    subject.manager.space_changed("log", True)
    assert not subject.standing.is_leader
    log.recover()
    for _ in range(50):
        loop.turn()

    assert subject.standing.is_leader
    assert subject.entrance._state.get(b"", b"forwarded") == b"v"


async def test_snapshots_for_files_never_take_the_place_of_a_member():
    """With as many stalled downloads as there may be, two members still get theirs, and a third download is refused."""
    loop = SlowLoop(0.05)
    subject = build(loop)
    start(subject)
    while not subject.standing.is_leader:
        loop.turn()
    snapshots = subject.snapshots
    stalled = [snapshots.save() for _ in range(SAVES_MAX)]
    for download in stalled:
        await anext(download)

    for member in (1, 2):
        assert [chunk async for chunk in snapshots.serve(member, b'{"stream": "snapshot"}')]
    with pytest.raises(RemoteError, match="being saved"):
        await anext(snapshots.save())
    for download in stalled:
        await download.aclose()
    assert [chunk async for chunk in snapshots.save()]


def test_open_seat_is_not_healthy_by_what_the_directory_before_it_said():
    """After a replacement nobody has reached the member, however lately its predecessor was heard."""
    loop = SlowLoop(0.02)
    subject = build(loop)
    start(subject)
    for _ in range(40):
        loop.turn()
    said = frames.Report(
        True, Role.FOLLOWER, False, 1, 0, subject.standing.applied_index, subject.standing.applied_index, 1000, 7
    )
    subject.contacts.heard(1, loop.now)
    subject.contacts.reported(1, 7, said)

    def seen(incarnation: int) -> tuple[str, float | None]:
        status = subject.status.member_status(Member(1, "other:9090", "", incarnation=incarnation), 0)
        return status.health, status.last_contact_age_s

    assert seen(7) == ("healthy", 0.0)
    assert seen(0) == ("unknown", None)


def test_log_that_waits_for_space_does_not_hang():
    """The time of its sync counts from the moment at which there is space."""
    loop = SlowLoop(0.02)
    log = open_log(loop, kind=HangingLog)
    log.kept = []
    subject = build(loop, log)
    start(subject)
    while subject.standing.cluster_version < FLOOR:
        loop.turn()
    log.hangs = True
    subject.proposals.propose(encode_set(b"", b"own", b"v"), Waiter(), loop.now, loop.now + 60)
    loop.turn()

    subject.manager.space_changed("log", False)
    loop.now += 30
    subject.manager.watch_log(loop.now)
    subject.manager.space_changed("log", True)
    subject.manager.watch_log(loop.now)
    assert not subject.standing.log_hangs

    subject.manager.watch_log(loop.now + 30)
    assert subject.standing.log_hangs
