"""Time on the leader: when leases and keys end, and what a renewal is worth (kvorum/consensus/DESIGN.md#expiry)."""

from __future__ import annotations

from itertools import pairwise

import pytest

from kvorum.consensus.base import frames
from kvorum.consensus.requests.renewals import WAITING_MAX
from kvorum.core.codec import encode_operation, encode_set
from kvorum.core.entries import EntryKind
from kvorum.core.errors import ErrorCode, RemoteError
from kvorum.core.expiry import Expiry
from kvorum.core.operations import GrantLease, Mutation, MutationKind, RevokeLease
from tests.support.alone import TURN_S, Alone, Waiter


@pytest.fixture
def alone():
    return Alone()


@pytest.mark.parametrize("ttl_s", [1, 10, 200])
def test_lease_ends_after_its_time_and_within_a_second(alone, ttl_s):
    """Counted from the last renewal; the clocks of client and leader may each be off by 0.1 %."""
    lease = alone.write(GrantLease(ttl_s * 1000))
    alone.bind(b"k", lease_id=lease)
    alone.run(0.7 * ttl_s)
    assert alone.renew(lease).ttl_ms == ttl_s * 1000
    took = alone.run_until(lambda: alone.state.get(b"", b"k") is None, 2 * ttl_s)
    assert 1.002 * ttl_s - 5 * TURN_S <= took <= 1.0021 * ttl_s + 1
    assert alone.renew(lease).refusal.code == ErrorCode.LEASE_NOT_FOUND


def test_key_ends_after_its_time_and_within_two_seconds(alone):
    """Up to half a second is the clock in the log late, and as much is added for the writes that find it so."""
    alone.bind(b"early", ttl_ms=1000)
    for number in range(40):
        alone.run(0.06 * (number % 5))
        key, began = b"k%d" % number, alone.loop.now
        alone.bind(key, ttl_ms=3000)
        if number % 8 == 0:
            took = alone.run_until(lambda key=key: alone.state.get(b"", key) is None)
            assert 3.0 <= alone.loop.now - began
            assert took <= 4.5


def test_clock_stands_still_without_deadlines_and_is_never_old_with_them(alone):
    """A cluster in which nothing expires writes nothing; one with distant deadlines an entry every five seconds."""
    alone.write(GrantLease(3_600_000))
    assert alone.run(30) == []
    alone.bind(b"k", ttl_ms=3_600_000)
    clocks = [expiry.clock_ms for expiry in alone.run(60)]
    assert 11 <= len(clocks) <= 12
    assert all(4900 <= later - earlier <= 5200 for earlier, later in pairwise(clocks))
    alone.bind(b"k", ttl_ms=1000)
    alone.run(5)
    assert alone.state.lifetimes.deadlines == 0
    assert alone.run(30) == []


def test_no_write_finds_a_clock_in_the_log_that_is_older_than_a_step(alone):
    """Its deadline counts from that clock, and would come too early."""
    alone.bind(b"k", ttl_ms=100_000)
    began = len(alone.entries)
    times = {}
    feed = alone.subject.proposals._feed

    def noted(proposed):
        feed(proposed)
        times[alone.subject.standing.machine.last_index] = alone.loop.now

    alone.subject.proposals._feed = noted
    for number in range(300):
        alone.write(Mutation(MutationKind.SET, b"", b"plain", b"v"))
        alone.run(0.001 * (number % 40))
    clock, ages = None, []
    for entry in alone.entries[began:]:
        if entry.kind == EntryKind.EXPIRY:
            clock = Expiry.decode(entry.payload).clock_ms
            at = times.get(entry.index + 1)
        elif entry.index in times and clock is not None and at is not None:
            ages.append(times[entry.index] - at)
    assert len(ages) > 200
    assert max(ages) <= 0.5 + TURN_S


def test_pause_of_the_process_ends_no_lease(alone):
    """Clients have renewed meanwhile, and their messages are still to be read."""
    lease = alone.write(GrantLease(10_000))
    alone.bind(b"leased", lease_id=lease)
    alone.loop.now += 3600
    alone.run(5)
    assert alone.state.get(b"", b"leased") == b"v"
    assert alone.renew(lease).ttl_ms == 10_000


def test_all_leases_end_in_bounded_entries(alone):
    """Ten thousand that run out together do not stop the writes of others."""
    for _ in range(250):
        waiters = [Waiter() for _ in range(10)]
        for waiter in waiters:
            body = encode_operation(GrantLease(60_000))
            alone.subject.proposals.propose(body, waiter, alone.loop.now, alone.loop.now + 5)
        alone.run_until(lambda waiters=waiters: all(waiter.outcome for waiter in waiters))
    alone.lose_leadership()
    assert len(alone.state.lifetimes.leases) == 2500
    ended = [len(expiry.leases) for expiry in alone.run(90) if expiry.leases]
    assert (sum(ended), max(ended)) == (2500, 1000)
    assert alone.state.lifetimes.leases == {}


def test_what_is_left_of_revoked_leases_goes_within_a_minute(alone):
    """Whoever grants and revokes all day must not fill the memory of the leader."""
    alone.loop.turn_s = 0.0005  # so that some come and go between two ticks
    for _ in range(50):
        lease = alone.write(GrantLease(86_400_000))
        alone.subject.timekeeper.extend([lease])
        alone.write(RevokeLease(lease))
    alone.loop.turn_s = TURN_S
    alone.run(65)
    keeper = alone.subject.timekeeper._leases
    assert (keeper._wakes, keeper._ended_at, keeper._fresh) == ([], {}, [])


def test_renewal_waits_for_the_end_that_is_proposed(alone):
    """Whether the lease is still there is decided by the log, not by who comes first to the leader."""
    lease = alone.write(GrantLease(5000))
    held = []
    pause, go_on = alone.subject.applier.pause, alone.subject.applier.go_on
    alone.run(4.9)
    pause()
    alone.run_until(lambda: alone.subject.timekeeper.is_ending(lease))
    waiter = Waiter()
    alone.subject.renewals.renew(lease, waiter, alone.loop.now, alone.loop.now + 5)
    alone.run(0.5)
    held.append((waiter.ttl_ms, waiter.refusal))
    go_on()
    alone.run(0.5)
    assert held == [(None, None)]
    assert waiter.refusal.code == ErrorCode.LEASE_NOT_FOUND


def test_new_leadership_gives_every_lease_its_whole_time_again(alone):
    """Nobody knows what the leader before it had acknowledged."""
    lease = alone.write(GrantLease(5000))
    alone.run(4.5)
    alone.lose_leadership()
    alone.run(4.9)
    assert lease in alone.state.lifetimes.leases
    alone.run(1.2)
    assert lease not in alone.state.lifetimes.leases


def test_renewal_without_a_leader_is_refused_in_time(alone):
    """The client may ask another node."""
    lease = alone.write(GrantLease(50_000))
    alone.subject.manager.space_changed("log", False)
    waiter = Waiter()
    alone.subject.renewals.renew(lease, waiter, alone.loop.now, alone.loop.now + 2)
    took = alone.run_until(lambda: waiter.refusal)
    assert (waiter.refusal.code, took <= 2.5) == (ErrorCode.UNAVAILABLE, True)


def test_frames_of_renewals_read_back_and_refuse_what_does_not_fit():
    """Peers of any kind may send anything."""
    (frame,) = frames.encode_renewals(2**63, [1, 2**55])
    assert frames.decode_renewals(frame) == (2**63, (1, 2**55))
    for flawed in (b"", frame[:8], frame[:-1], b"\x07" + frame[1:]):
        with pytest.raises(RemoteError):
            frames.decode_renewals(flawed)


def test_question_about_more_leases_than_a_node_can_ask_for_is_refused(alone):
    """To note millions of them would take the leader's time."""
    (frame,) = frames.encode_renewals(1, range(WAITING_MAX + 1))
    with pytest.raises(RemoteError, match="more than a node has waiting"):
        alone.subject.renewals.question_received(1, frame)


def test_plain_write_costs_no_entry_of_its_own(alone):
    """Without deadlines nothing comes before it."""
    alone.run(1)  # until the new cluster has raised its version
    began = len(alone.entries)
    waiter = Waiter()
    alone.subject.proposals.propose(encode_set(b"", b"k", b"v"), waiter, alone.loop.now, alone.loop.now + 5)
    alone.run_until(lambda: waiter.outcome)
    assert [entry.kind for entry in alone.entries[began:]] == [EntryKind.COMMAND]
