"""The counting of time where it meets hand-overs, full disks, wrong clocks, slow loops and restores."""

from __future__ import annotations

import asyncio
import itertools
import time
from types import SimpleNamespace

import pytest

import kvorum
from kvorum.app import node as app_node
from kvorum.consensus.base.settings import RetentionSettings
from kvorum.consensus.base.standing import Silence
from kvorum.core.codec import encode_operation
from kvorum.core.errors import ErrorCode
from kvorum.core.operations import Consistency, GrantLease
from kvorum.embedded.node import open_embedded
from kvorum.restore.new_cluster import _date_clock
from kvorum.statemachine.expiry.expiry import Lifetimes
from tests.support.alone import EMBEDDED, Node, Waiter, put

HOUR_MS = 3_600_000


def test_key_keeps_its_time_after_a_hand_over_that_was_given_up(monkeypatch):
    """No entry is appended during one, so none may count as the move of the clock."""
    node = Node()
    node.bind(b"other", ttl_ms=HOUR_MS)
    node.run(4)
    with monkeypatch.context() as patch:
        patch.setattr(type(node.subject.standing.machine), "transferring_to", 1)
        node.subject.timekeeper.forget_deadlines(b"")
    node.bind(b"k", ttl_ms=5000)

    assert node.run_until(lambda: node.state.get(b"", b"k") is None) >= 4.9


def test_leader_that_has_lost_its_witnesses_does_not_go_by_its_own_clock(monkeypatch):
    """After a long pause their answers are too old. The next leader would take its error for downtime."""
    node = Node()
    node.bind(b"k", ttl_ms=60_000)
    clocks = node.subject.wall_clocks
    wrong_ms = clocks.attested().latest_ms - HOUR_MS
    alone = clocks.attested()._replace(earliest_ms=wrong_ms, latest_ms=wrong_ms, by_quorum=False, by_all=False)
    with monkeypatch.context() as patch:
        patch.setattr(clocks, "attested", lambda: alone)
        assert node.run(6)
    node.down_for(1)

    assert node.read(b"k") == b"v"


def test_corrected_clock_reaches_the_log_at_once():
    """Also without a write; else the correction would count as downtime at an election right after it."""
    node = Node()
    node.bind(b"k", ttl_ms=60_000)
    node.loop.wall_s += 3600
    assert len(node.run(0.5)) == 1
    node.down_for(1)

    assert node.read(b"k") == b"v"


def test_lease_whose_end_waits_for_the_disk_is_not_renewed():
    """A leader that was silent for a moment still knows what it has proposed."""
    node = Node()
    lease = node.write(GrantLease(2000))
    node.disk.sync_delay_s = 0.5
    node.run_until(lambda: node.subject.timekeeper.is_ending(lease))
    node.subject.manager.space_changed(Silence.RESERVE_USED, has_space=False)
    node.routing.read(Consistency.READ_INDEX, reader := Waiter(), node.loop.now, node.loop.now + 5)
    reader.serve = lambda: None
    node.subject.manager.space_changed(Silence.RESERVE_USED, has_space=True)
    renewal = node.renew(lease)

    assert renewal.ttl_ms is None
    assert renewal.refusal.code == ErrorCode.LEASE_NOT_FOUND


def test_lease_ends_while_writes_to_a_slow_disk_keep_moving_the_clock():
    """A sync outlasts a step of the keys' clock, so an entry that moves that clock is always on its way."""
    node = Node()
    node.bind(b"k", ttl_ms=HOUR_MS)
    lease = node.write(GrantLease(2000))
    node.disk.sync_delay_s = 0.75
    for _ in range(60):
        node.subject.proposals.propose(encode_operation(put(b"traffic")), Waiter(), node.loop.now, 1e9)
        node.run(0.1)

    assert lease not in node.state.lifetimes.leases


def test_leader_whose_every_turn_is_slow_serves_while_keys_keep_running_out():
    """Each turn looks like a pause, in which more keys have become due."""
    node = Node()
    node.commit(*(put(b"k%03d" % number, ttl_ms=1000 + 100 * number) for number in range(600)))
    node.run(2)
    node.loop.turn_s = 0.3
    for _ in range(3):
        assert node.read(b"k599") == b"v"
        node.subject.proposals.propose(encode_operation(put(b"k")), writer := Waiter(), node.loop.now, 1e9)
        node.run_until(lambda writer=writer: writer.outcome is not None)
        assert writer.index


def test_pause_during_a_backlog_counts_too():
    """What ran out in it is not served either."""
    node = Node()
    node.commit(*(put(b"k%04d" % number, ttl_ms=10_000) for number in range(1000)), put(b"later", ttl_ms=60_000))
    node.down_for(20)
    node.run_until(lambda: node.subject.timekeeper.proposed)
    node.loop.now += 60

    assert node.read(b"later") is None


def test_sweep_waits_for_the_end_of_a_backlog():
    """Clients do, and it would take a share of their time."""
    node = Node(time=EMBEDDED)
    node.commit(*(put(b"k%04d" % number, ttl_ms=10_000) for number in range(6000)))
    watermark = node.state.low_watermark
    node.down_for(3600)
    node.run_until(lambda: not node.state.lifetimes.deadlines)
    assert node.state.low_watermark == watermark
    node.run_until(lambda: node.state.low_watermark > watermark, 0.2)


def test_walk_through_deadlines_takes_a_small_share_of_the_time(monkeypatch):
    """A key whose time to live is set again leaves a deleted row, and a look steps over all of them."""
    node = Node()
    node.bind(b"k", ttl_ms=HOUR_MS)
    looks = []

    def slow_look(*_):
        looks.append(node.loop.now)
        node.loop.now += 0.05
        return 0, None

    monkeypatch.setattr("kvorum.consensus.expiry.stale_deadlines.look_for_stale", slow_look)
    end = node.loop.now + 12
    while node.loop.now < end:
        node.bind(b"k", ttl_ms=HOUR_MS)

    assert 2 <= len(looks) <= 3


def test_restore_counts_nothing_for_keys_that_are_written_after_it(monkeypatch):
    """From a snapshot of cluster version 5 in which all keys with a time to live had ended."""
    for module in ("upkeep.versions", "requests.proposals"):
        monkeypatch.setattr(f"kvorum.consensus.{module}.FLOOR", 5)
    monkeypatch.setattr("kvorum.consensus.upkeep.versions.Versions._bound", lambda *_: (5, ""))
    node = Node()
    node.bind(b"old", ttl_ms=1000)
    node.run(3)
    _date_clock(node.state._engine, node.state.entry_time_ms - HOUR_MS)
    node.state.lifetimes = Lifetimes(node.state.view())
    assert node.state.cluster_version == 5
    monkeypatch.undo()
    node.down_for(0)
    node.bind(b"k", ttl_ms=60_000)
    node.run(1)

    assert node.read(b"k") == b"v"


def test_log_that_was_cut_to_its_end_is_not_taken_for_a_restored_one():
    """The only voter of such a log does not lead while members of another cluster call it."""
    node = Node(retention=RetentionSettings(retention_s=5))
    node.write(put(b"k"))
    machine = node.subject.standing.machine
    node.run_until(lambda: machine.base_index == machine.last_index)

    assert not node.subject.standing.has_empty_log


@pytest.mark.parametrize("closing", [False, True])
def test_sweep_that_meets_a_full_disk_goes_on_when_there_is_space(closing):
    """It may be the first to hear that a flush has failed which the engine began by itself."""
    node = Node(retention=RetentionSettings(retention_s=5))
    engine, sweeper = node.state._engine, node.state.sweeper
    node.write(put(b"k"))
    node.write(put(b"k"))
    node.run_until(lambda: node.state.low_watermark)
    engine.refusing = True
    if closing:
        node.subject.upkeep.finish(1)
    node.run(3)
    engine.refusing = False

    assert not sweeper.removed_total
    node.run_until(lambda: sweeper.removed_total)


def test_file_opens_only_when_its_backlog_has_ended(tmp_path, monkeypatch):
    """However long that takes: the first call then has its whole timeout."""
    monkeypatch.setattr("kvorum.statemachine.expiry.expiry.DUE_KEYS_MAX", 1)
    with kvorum.connect(f"file:{tmp_path}") as db:
        db.run(lambda tr: [tr.set(number, 1, ttl=3600) for number in range(320)])
    real_ns = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: real_ns() + 2 * HOUR_MS * 10**6)
    monkeypatch.setattr("kvorum.app.node.ALONE_WAIT_S", 1.0)
    until_current = app_node.Node._until_current

    def until_current_by_polls(node):
        """The wait's clock moves with each reading, so a pause of the machine does not look like a stuck node."""
        loop = SimpleNamespace(time=itertools.count(step=app_node.ALONE_POLL_S).__next__)
        parts = {name: getattr(node, name) for name in ("executor", "_embedded", "_is_current")}
        return until_current(SimpleNamespace(_loop=loop, **parts))

    monkeypatch.setattr(app_node.Node, "_until_current", until_current_by_polls)
    embedded = open_embedded(str(tmp_path))
    left = embedded._node.executor.lifetimes.deadlines
    asyncio.run(embedded.close())

    assert left == 0


def test_no_tick_looks_at_the_store_after_the_end_of_a_program(tmp_path):
    """One may be due in the turn of the loop that closes it."""
    with kvorum.connect(f"file:{tmp_path}") as db:
        db.set("k", 1, ttl=3600)
    embedded = open_embedded(str(tmp_path))
    soon, consensus, errors = embedded._soon, embedded._node.consensus, []
    embedded._loop.set_exception_handler(lambda _, context: errors.append(context["exception"]))

    def last_turn(halt):
        halt()
        consensus.timekeeper._next_look = 0
        for _ in range(2):  # the first may be put off
            consensus.ticker._tick()

    embedded._soon = lambda halt: soon(lambda: last_turn(halt))
    embedded.halt()
    embedded._node.log.halt()

    assert not errors
