"""Time in which nobody led: what it ends, what it spares, and who waits (kvorum/consensus/DESIGN.md#downtime)."""

from __future__ import annotations

import pytest

from kvorum.consensus.base.settings import RetentionSettings, TimeSettings
from kvorum.core.codec import encode_operation, identified
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import AtomicCommit, Consistency, GrantLease, Mutation, MutationKind, bound
from tests.support.alone import EMBEDDED, Node, Waiter, put

OLD_RULE = TimeSettings(count_downtime=False)
ONE = (1).to_bytes(8, "little")


@pytest.mark.parametrize("level", [Consistency.READ_INDEX, Consistency.LEADER, Consistency.LOCAL])
@pytest.mark.parametrize("gap", ["down", "paused"])
def test_first_read_misses_all_that_ran_out_meanwhile(level, gap):
    """Also the last of more keys than one entry ends; a key with time left keeps just that."""
    node = Node()
    node.commit(*(put(b"k%04d" % number, ttl_ms=60_000) for number in range(2500)), put(b"long", ttl_ms=100_000))
    if gap == "down":
        node.down_for(90)
    else:
        node.loop.now += 90

    assert node.read(b"k2499", level) is None
    assert 9.0 <= node.run_until(lambda: node.state.get(b"", b"long") is None) <= 11.0


@pytest.mark.parametrize("time", [TimeSettings(), EMBEDDED], ids=["server", "embedded"])
@pytest.mark.parametrize("gap", ["down", "paused"])
@pytest.mark.parametrize("gap_s", [4, 8, 5 * 366 * 86_400])
def test_first_read_of_a_time_to_live_counts_the_gap(time, gap, gap_s):
    """Although no key has run out in it."""
    node = Node(time=time)
    node.commit(put(b"k", ttl_ms=2000 * gap_s))
    node.run(0.5)
    if gap == "down":
        node.down_for(gap_s)
    else:
        node.loop.now += gap_s

    def time_left(family, key):
        return node.state.time_left(family, key, int((node.loop.now + node.loop.wall_s) * 1000))[1]

    assert node.read(b"k", look=time_left) / 1000 == pytest.approx(gap_s - 0.5, rel=0.003, abs=0.5)


@pytest.mark.parametrize("idle_s", [0.0, 0.2, 0.45, 7.0])
@pytest.mark.parametrize("others", [False, True])
@pytest.mark.parametrize(("down_s", "value"), [(2.7, b"v"), (3.05, None)])
def test_time_counts_from_the_write_however_old_the_clock_in_the_log_is(idle_s, others, down_s, value):
    """A program may end right after its write."""
    node = Node(time=EMBEDDED)
    node.bind(b"other", ttl_ms=3_600_000 if others else 1000)
    node.run(3 + idle_s)
    node.bind(b"k", ttl_ms=3000)
    node.down_for(down_s)

    assert node.read(b"k") == value


def test_old_rule_counts_neither_downtime_nor_pauses():
    """`expiry.count_downtime = false`."""
    node = Node(time=OLD_RULE)
    node.bind(b"k", ttl_ms=10_000)
    node.down_for(3600)
    assert node.read(b"k") == b"v"
    node.loop.now += 3600
    assert node.read(b"k") == b"v"
    assert 9.0 <= node.run_until(lambda: node.state.get(b"", b"k") is None) <= 11.0
    assert node.state.low_watermark < node.state.last_commit_version


@pytest.mark.parametrize("jump_s", [3600, -3600])
def test_jump_of_a_running_servers_clock_is_no_downtime(jump_s):
    """Nor does it spoil the count of a later one."""
    node = Node()
    node.bind(b"k", ttl_ms=60_000)
    node.loop.wall_s += jump_s
    node.run(0.1)
    node.bind(b"after", ttl_ms=60_000)
    node.down_for(55)
    assert (node.read(b"k"), node.read(b"after")) == (b"v", b"v")
    node.down_for(6)
    assert (node.read(b"k"), node.read(b"after")) == (None, None)


def test_clock_that_was_once_far_ahead_leaves_no_trace():
    """The time of entries never falls otherwise."""
    node = Node(time=EMBEDDED)
    node.down_for(365 * 86400)
    node.commit(put(b"plain"))
    node.down_for(-365 * 86400)
    node.bind(b"k", ttl_ms=3000)
    node.down_for(3.1)

    assert node.read(b"k") is None


def test_embedded_node_counts_a_suspension_of_its_machine_for_keys():
    """No monotonic clock sees it. What is written after it loses nothing."""
    node = Node(time=EMBEDDED)
    node.bind(b"k", ttl_ms=60_000)
    node.run(1)
    node.loop.wall_s += 3600
    assert node.read(b"k") is None
    node.loop.wall_s += 3600
    node.bind(b"after", ttl_ms=3000)
    assert 2.9 <= node.run_until(lambda: node.state.get(b"", b"after") is None) <= 4


def test_lease_of_a_server_has_its_whole_time_after_downtime():
    """Its holder could not renew it."""
    node = Node()
    node.bind(b"k", lease_id=node.write(GrantLease(10_000)))
    node.down_for(3600)

    assert node.read(b"k") == b"v"
    assert 9.9 <= node.run_until(lambda: node.state.get(b"", b"k") is None) <= 11


@pytest.mark.parametrize("renewals", [0, 3])
def test_embedded_lease_ends_by_the_machines_clock_from_its_last_renewal(renewals):
    """However often the database is opened in between."""
    node = Node(time=EMBEDDED)
    lease = node.write(GrantLease(10_000))
    node.bind(b"k", lease_id=lease)
    for _ in range(renewals):
        node.run(6)
        assert node.renew(lease).ttl_ms == 10_000
    for _ in range(3):
        node.down_for(3)
        assert node.read(b"k") == b"v"
    node.down_for(1)

    assert node.read(b"k") is None


def test_leases_end_while_a_slow_disk_always_has_a_move_of_the_clock_under_way():
    """Each write comes more than a step after the last one."""
    node = Node()
    node.bind(b"timed", ttl_ms=1_800_000)
    node.disk.sync_delay_s = 0.6
    lease, began = node.write(GrantLease(2000)), node.loop.now
    while lease in node.state.lifetimes.leases:
        assert node.loop.now - began < 5
        node.subject.proposals.propose(encode_operation(put(b"k")), Waiter(), node.loop.now, node.loop.now + 5)
        node.run(0.1)


@pytest.mark.parametrize(("time", "run_s"), [(EMBEDDED, 0.1), (TimeSettings(), 12)])
def test_history_ages_between_short_lives(time, run_s):
    """No version goes early, and none stays much longer than the retention."""
    node = Node(time=time)
    written = {}
    for _ in range(12):
        written[node.write(put(b"k"))] = node.loop.now + node.loop.wall_s
        node.run(run_s)
        now, watermark = node.loop.now + node.loop.wall_s, node.state.low_watermark
        assert all(now - at >= 300 for version, at in written.items() if version <= watermark)
        assert all(now - at <= 315 for version, at in written.items() if version > watermark)
        node.down_for(70)
    assert watermark > min(written)


def test_watches_get_a_moment_to_come_back_for_old_history():
    """They may be some seconds behind when a cluster goes down."""
    node = Node()
    version = node.write(put(b"k"))
    node.down_for(3600)
    assert 10 <= node.run_until(lambda: node.state.low_watermark == version) <= 12


@pytest.mark.parametrize(("time", "left"), [(EMBEDDED, 0), (TimeSettings(), 1)])
def test_sessions_outlast_downtime_unless_their_clients_cannot(time, left):
    """A client of a cluster may still retry its write."""
    node = Node(time=time)
    body = identified(encode_operation(put(b"k")), b"c" * 16, 1)
    node.subject.proposals.propose(body, Waiter(), node.loop.now, node.loop.now + 5)
    node.run(1)
    node.down_for(7200)
    node.run(15)

    assert node.state.sessions_count == left


def test_log_forgets_deleted_values_with_the_store():
    """Also its newest segment, although nothing more is written."""
    node = Node(retention=RetentionSettings(retention_s=5))
    log = node.subject.cutter._log
    version = node.write(put(b"k", b"secret"))
    node.write(Mutation(MutationKind.DELETE, b"", b"k", b""))
    node.run(4)
    assert log.first_index <= version
    node.run(45)
    assert log.first_index > version
    newest = log._index.segments[-1].number
    node.run(45)
    assert [segment.number for segment in log._index.segments] == [newest]


@pytest.mark.parametrize("written_after_s", [0, 7, 33])
def test_log_keeps_a_time_for_erasure_that_is_below_the_retention(written_after_s):
    """Other writes go on, so the value's segment always has entries that are within the retention."""
    node = Node(retention=RetentionSettings(retention_s=30, erase_after_s=2))
    log, began = node.subject.cutter._log, node.loop.now

    def write_until(condition):
        while not condition():
            node.write(put(b"other"))
            node.run(0.5)

    write_until(lambda: node.loop.now >= began + written_after_s)
    version = node.write(put(b"k", b"secret"))
    node.write(Mutation(MutationKind.DELETE, b"", b"k", b""))
    write_until(lambda: node.state.low_watermark > version)
    passed_at = node.loop.now
    write_until(lambda: log.first_index > version)

    assert node.loop.now - passed_at < 4
    assert len(log._index.segments) <= 2


def test_reclaim_has_the_log_forget_deleted_values_while_writes_go_on():
    """Their segment also holds entries that are within the retention."""
    node = Node(retention=RetentionSettings(retention_s=100))
    log = node.subject.cutter._log
    node.subject.cutter._segment_ended_at = float("inf")  # as in a large store
    version = node.write(put(b"k", b"secret"))
    while node.state.low_watermark <= version:
        node.write(put(b"k"))
        node.run(5)
    assert log.first_index <= version

    node.subject.reclaim()
    for _ in range(7):
        node.write(put(b"k"))
        node.run(5)

    assert log.first_index > version


@pytest.mark.parametrize("how", ["delete", "overwrite", "clear"])
def test_deadlines_go_with_their_keys(how):
    """Those of the other keys stay, and hold."""
    node = Node()
    keys = [b"gone%04d" % number for number in range(1500)]
    node.commit(*(put(key, ttl_ms=86_400_000) for key in keys), put(b"a", ttl_ms=20_000), put(b"z", ttl_ms=90_000_000))
    node.commit(
        *{
            "delete": [Mutation(MutationKind.DELETE, b"", key, b"") for key in keys],
            "overwrite": [put(key) for key in keys],
            "clear": [Mutation(MutationKind.CLEAR_RANGE, b"", b"gone", b"gonf")],
        }[how]
    )
    node.run(4)
    assert (node.state.lifetimes.deadlines, len(node.rows())) == (2, 4)
    node.run(17)
    assert (node.read(b"a"), node.read(b"z")) == (None, b"v")


@pytest.mark.parametrize(
    ("kind", "operand"),
    [
        (MutationKind.COMPARE_AND_CLEAR, b"other"),
        (MutationKind.ADD, bytes(8)),
        (MutationKind.MAX, bytes(8)),
        (MutationKind.OR, ONE),
        (MutationKind.APPEND_IF_FITS, b""),
    ],
)
def test_atomic_operation_that_changes_nothing_leaves_the_key_its_end(kind, operand):
    """With a time to live or a lease, also if the same commit gave it."""
    node = Node()
    lease = node.write(GrantLease(2000))
    node.commit(put(b"timed", ONE, ttl_ms=2000), put(b"leased", ONE, lease_id=lease))
    keys = [b"timed", b"leased", b"same"]
    node.commit(put(b"same", ONE, ttl_ms=2000), *(Mutation(kind, b"", key, operand) for key in keys))
    assert [node.read(key) for key in keys] == [ONE] * 3
    node.run(3)
    assert [node.read(key) for key in keys] == [None] * 3


def test_full_store_takes_a_lock_and_no_other_value():
    """A job that cleans up may need one."""
    node = Node()
    node.subject.proposals.over_quota = True
    lease = node.write(GrantLease(10_000))

    def outcome(*mutations):
        waiter, body = Waiter(), encode_operation(AtomicCommit(0, mutations, (), ()))
        node.subject.proposals.propose(body, waiter, node.loop.now, node.loop.now + 5)
        node.run_until(lambda: waiter.outcome is not None)
        return waiter.outcome.code if isinstance(waiter.outcome, Refusal) else "applied"

    lock = bound(Mutation(MutationKind.SET, b"kvorum.locks", b"job", b"holder"), lease_id=lease)
    assert outcome(lock) == "applied"
    assert {
        outcome(lock, put(b"k")),
        outcome(put(b"k", lease_id=lease)),
        outcome(Mutation(MutationKind.SET, b"kvorum.locks", b"job", b"for ever")),
        outcome(lock._replace(value=lock.value + bytes(1000))),
    } == {ErrorCode.QUOTA_EXCEEDED}
