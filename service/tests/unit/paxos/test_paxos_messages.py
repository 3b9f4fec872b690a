"""Ballots and messages of Paxos: what is sent is read back, and what nobody can have sent changes nothing."""

from __future__ import annotations

import pickle
from collections import deque
from functools import cache
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.core.algorithms import AlgorithmSettings
from kvorum.core.entries import Entry, EntryBatch, EntryKind
from kvorum.core.errors import RemoteError, StartupError
from kvorum.core.machine import AppliedUpTo, Apply, Persist, Persisted, Proposed, Received, Role, Send, Ticked
from kvorum.paxos.ballots import SEATS, next_ballot, owner
from kvorum.paxos.codec import decode, encode
from kvorum.paxos.machine import create_machine
from kvorum.paxos.messages import LearnReply, LearnRequest, Promise
from kvorum.raft.codec import NUMBER_MAX
from kvorum.raft.messages import AppendReply, AppendRequest, Heartbeat, HeartbeatReply, TimeoutNow, VoteRequest
from kvorum_sim.cores.world import World

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.core.machine import Effect, Event
    from kvorum.paxos.machine import PaxosMachine

LEADER, FOLLOWER, OTHER = 0, 1, 2


@given(st.integers(0, 2**40), st.integers(0, SEATS - 1), st.integers(0, SEATS - 1))
def test_ballots_rise_and_no_two_nodes_share_one(ballot: int, one: int, other: int) -> None:
    """The next ballot is later than any that the node knows, and belongs to it alone."""
    assert next_ballot(ballot, one) > ballot
    assert owner(next_ballot(ballot, one)) == one
    assert (next_ballot(ballot, one) == next_ballot(ballot, other)) == (one == other)


def test_node_without_ballots_does_not_start() -> None:
    """A node id that would share its ballots with another one is refused."""
    disk: Any = World(1).nodes[0].disk
    with pytest.raises(StartupError, match="node ids below 1000"):
        create_machine(SEATS, disk.recover(), disk, AlgorithmSettings(), applied_index=0, now=0, incarnation=1)


# --- bytes --------------------------------------------------------------------------------------------


def batch(prev_index: int, *terms: int) -> EntryBatch:
    return EntryBatch(
        [Entry.create(prev_index + at, term, EntryKind.COMMAND, 5, b"value") for at, term in enumerate(terms, 1)]
    )


number = st.integers(0, NUMBER_MAX)
learned = st.builds(
    lambda term, prev, terms: LearnReply(term + 9, prev, 1, batch=batch(prev, *sorted(terms))),
    st.integers(0, 2**40),
    st.integers(0, 2**40),
    st.lists(st.integers(1, 9), min_size=1, max_size=5),
)
honest = st.one_of(
    st.builds(Promise, number, prevote=st.booleans(), granted=st.booleans(), last_index=number, last_term=number),
    st.builds(LearnRequest, number, number, number),
    st.builds(LearnReply, number, number, number, hint_index=number, hint_term=number, gone=st.booleans()),
    st.builds(VoteRequest, number, number, number, prevote=st.booleans(), transfer=st.booleans()),
    st.builds(AppendReply, number, number, number),
    learned,
)


@given(honest)
def test_any_message_survives_the_wire(message: object) -> None:
    """Also those that Paxos shares with Raft."""
    assert decode(b"".join(encode(message))) == message  # type: ignore[arg-type]


@given(honest, st.data())
def test_message_cut_short_is_refused(message: object, data: st.DataObject) -> None:
    """No prefix of a message passes for one."""
    frame = b"".join(encode(message))  # type: ignore[arg-type]
    with pytest.raises(RemoteError):
        decode(frame[: data.draw(st.integers(0, len(frame) - 1))])


# --- whatever a peer may send -------------------------------------------------------------------------


@cache
def frozen(role: str) -> bytes:
    """A machine of three whose log ends at 5 in ballot 1000, committed up to 4; thawed anew for each test."""
    world = World(3, algorithm="paxos")
    world.auto_persist = True
    for _ in range(3):
        world.tick(LEADER, 0.02)
    while world.letters:
        world.deliver(world.letters.pop(0))
    for payloads in ((b"a", b"b"), (b"not chosen",)):
        world.feed(LEADER, Proposed(payloads, 5))
        while world.letters and (len(payloads) == 2 or world.letters[0].to != LEADER):
            world.deliver(world.letters.pop(0))
    machine = world.nodes[LEADER if role == "leader" else FOLLOWER].core
    if role not in {"leader", "follower"}:
        while machine.role != Role.CANDIDATE:
            world.tick(FOLLOWER, 0.1)
        promise = {"last_index": 9, "last_term": 1000}
        world.feed(FOLLOWER, Received(OTHER, Promise(2001, prevote=True, granted=True, **promise)))
        if role == "learner of values":
            world.feed(FOLLOWER, Received(OTHER, Promise(2001, prevote=False, granted=True, **promise)))
            assert machine.role == Role.CANDIDATE
    assert (machine.last_index, machine.commit_index) == (5, 4)
    return pickle.dumps(machine)


def carry_out(machine: PaxosMachine, event: Event) -> list[Effect]:
    """Feed an event and all that its effects lead to."""
    done = []
    effects = deque(machine.handle(event))
    while effects:
        effect = effects.popleft()
        done.append(effect)
        if isinstance(effect, Persist):
            disk: Any = machine.reader
            disk.under_way.append(effect)
            effects.extend(machine.handle(Persisted(disk.write_one())))
        elif isinstance(effect, Apply):
            effects.extend(machine.handle(AppliedUpTo(effect.batch.entries[-1].index)))
        elif isinstance(effect, Send):
            decode(b"".join(encode(effect.message)))
    return done


ballots = st.one_of(st.sampled_from((0, 1, 1000, 1001, 1002, 2000, 2001, 2002, 3002)), number)
indexes = st.one_of(st.integers(0, 10), number)
forged_batch = st.builds(
    lambda prev, terms: (prev, batch(prev, *sorted(terms))),
    st.integers(0, 9),
    st.lists(st.sampled_from((1, 1000, 1002, 2001, 2002)), min_size=1, max_size=4),
)
forged = st.one_of(
    st.builds(VoteRequest, ballots, indexes, ballots, prevote=st.booleans(), transfer=st.booleans()),
    st.builds(Promise, ballots, prevote=st.booleans(), granted=st.booleans(), last_index=indexes, last_term=ballots),
    st.builds(LearnRequest, ballots, indexes, ballots),
    st.builds(LearnReply, ballots, indexes, ballots, hint_index=indexes, hint_term=ballots, gone=st.booleans()),
    st.builds(lambda term, prev, of: LearnReply(term, prev[0], of, batch=prev[1]), ballots, forged_batch, ballots),
    st.builds(
        lambda term, prev, of: AppendRequest(term, prev[0], of, 9, 0, batch=prev[1]), ballots, forged_batch, ballots
    ),
    st.builds(AppendReply, ballots, indexes, indexes, rejected=st.booleans(), hint_index=indexes, hint_term=ballots),
    st.builds(Heartbeat, ballots, indexes, indexes),
    st.builds(HeartbeatReply, ballots, indexes, indexes),
    st.builds(TimeoutNow, ballots),
)


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("role", ["leader", "follower", "candidate", "learner of values"])
@given(arrivals=st.lists(st.tuples(st.integers(0, 3), forged), min_size=1, max_size=6))
def test_any_frame_is_handled_or_refused_without_a_trace(role: str, arrivals: Iterable[tuple[int, Any]]) -> None:
    """From any sender; afterwards the machine follows the next leader and commits with it."""
    machine: PaxosMachine = pickle.loads(frozen(role))
    for sender, message in arrivals:
        machine.effects = []
        before = pickle.dumps(machine)
        try:
            carry_out(machine, Received(sender, machine.decode(b"".join(encode(message)))))
        except RemoteError:
            assert pickle.dumps(machine) == before
    for _ in range(40):
        carry_out(machine, Ticked(machine.real_time + 0.1, 0.5))
    term, last = next_ballot(machine.term, OTHER), machine.last_index
    request = AppendRequest(term, last, machine.log.last_term, last + 1, 0, batch=batch(last, term))
    carry_out(machine, Received(OTHER, request))
    assert (machine.leader, machine.applied_index) == (OTHER, last + 1)


@pytest.mark.parametrize(
    ("role", "message", "reason"),
    [
        ("follower", Heartbeat(3000, 0, 0), "uses ballot 3000, which is not its own"),
        ("leader", VoteRequest(2001, 9, 1000, prevote=False), "uses ballot 2001"),
        (
            "candidate",
            Promise(2001, prevote=False, granted=True, last_index=9, last_term=2001),
            "has accepted ballot 2001",
        ),
        ("learner of values", LearnReply(2001, 5, 1000, batch=batch(5, 2001)), "before ballot 2001, which cannot be"),
        ("learner of values", LearnReply(2001, 3, 1000, batch=batch(3, 1002)), "which cannot be"),
    ],
)
def test_what_nobody_can_have_sent_is_named(role: str, message: Any, reason: str) -> None:
    """Node 2 uses other nodes' ballots, promises what it has accepted already, and changes what is chosen."""
    machine: PaxosMachine = pickle.loads(frozen(role))
    with pytest.raises(RemoteError, match=reason):
        machine.handle(Received(OTHER, message))
