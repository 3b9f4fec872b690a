"""Messages that nobody can have sent: refused with their reason, and nothing has changed."""

from __future__ import annotations

import pickle
from collections import deque
from functools import cache
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.core.cluster import Configuration
from kvorum.core.entries import Entry, EntryBatch, EntryKind
from kvorum.core.errors import RemoteError
from kvorum.core.expiry import Expiry
from kvorum.core.machine import AppliedUpTo, Apply, Persist, Persisted, Proposed, Received, Role, Send, Ticked
from kvorum.core.maintenance import Maintenance
from kvorum.raft.codec import NUMBER_MAX, decode, encode
from kvorum.raft.messages import (
    AppendReply,
    AppendRequest,
    CommitNotice,
    Heartbeat,
    HeartbeatReply,
    RaftMessage,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from kvorum.raft.plausible import TERMS_AHEAD_MAX
from kvorum_sim.cores.world import World, static_configuration

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.core.machine import Effect, Event
    from kvorum.raft.machine import RaftMachine

LEADER, FOLLOWER, STRANGER, LEARNER = 0, 1, 2, 3
"""Seats of the world below; node 2 is a follower too, and in these tests the one whose messages are forged."""


def settle(world: World) -> None:
    while world.letters:
        world.deliver(world.letters.pop(0))


@cache
def frozen(name: str) -> bytes:
    """
    A machine of a cluster in term 2 whose log ends at 8, committed up to 7; entry 1 is of term 1.

    The world is made once per role; each test thaws a copy.
    """
    world = World(3, learners=1)
    world.auto_persist = True
    for _ in range(3):
        world.tick(LEADER, 0.02)
    settle(world)
    world.feed(LEADER, Proposed([b"%d" % i for i in range(5)], 5))
    settle(world)
    node_id = {"leader": LEADER, "learner": LEARNER}.get(name.removesuffix(" with a cut log"), FOLLOWER)
    if name.endswith(" with a cut log"):
        world.cut_log(node_id, 4)
    world.feed(LEADER, Proposed([b"not committed"], 5))
    for letter in world.letters:
        if letter.to in (FOLLOWER, LEARNER):
            world.deliver(letter)
    while "candidate" in name and world.nodes[FOLLOWER].core.role != Role.CANDIDATE:
        world.tick(FOLLOWER, 0.1)
    machine = world.nodes[node_id].core
    if name == "candidate":
        world.feed(FOLLOWER, Received(STRANGER, VoteReply(machine.term + 1, prevote=True, granted=True)))
    assert machine.last_index == 8
    assert machine.commit_index == 7
    return pickle.dumps(machine)


ROLES = (
    "leader",
    "leader with a cut log",
    "follower",
    "follower with a cut log",
    "candidate that asks",
    "candidate",
    "learner",
    "learner with a cut log",
)


def carry_out(machine: RaftMachine, event: Event) -> list[Effect]:
    """Feed an event and all that its effects lead to; whatever is sent must be readable for its receiver."""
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


def check_works(machine: RaftMachine) -> None:
    """The machine lives through a few timeouts, then follows the next leader and commits with it."""
    for _ in range(40):
        carry_out(machine, Ticked(machine.real_time + 0.1, 0.5))
    term, last_index = machine.term + 1, machine.last_index
    entry = Entry.create(last_index + 1, term, EntryKind.NOOP, 0, b"")
    batch = EntryBatch([entry])
    request = AppendRequest(term, last_index, machine.log.last_term, entry.index, 0, batch=batch)

    effects = carry_out(machine, Received(STRANGER, request))

    assert machine.leader == STRANGER
    assert machine.applied_index == entry.index
    assert AppendReply(term, entry.index, 0) in [effect.message for effect in effects if isinstance(effect, Send)]


# --- whatever a peer may send -------------------------------------------------------------------------

number = st.one_of(
    st.integers(0, 10),
    st.sampled_from((TERMS_AHEAD_MAX, NUMBER_MAX - 1, NUMBER_MAX, 2**64 - 1)),
    st.integers(0, 2**64 - 1),
)
payloads = {
    EntryKind.CONFIGURATION: st.sampled_from(
        [configuration.encode() for configuration in (static_configuration(3), static_configuration(1, 3))]
        + [Configuration(()).encode(), static_configuration(0, 2).encode()]
    ),
    EntryKind.EXPIRY: st.builds(Expiry, st.integers(0, 2**56 - 1), st.tuples(number)).map(Expiry.encode),
    EntryKind.MAINTENANCE: st.builds(Maintenance, number, number, st.integers(0, 9)).map(Maintenance.encode),
}


@st.composite
def append_requests(draw: st.DrawFn) -> AppendRequest:
    """Mostly such as a leader could send, on any part of the log; sometimes with gaps, or of other terms and kinds."""
    prev_index, prev_term = draw(st.integers(0, 9)), draw(st.integers(0, 3))
    entries = []
    index, term = prev_index, prev_term
    for _ in range(draw(st.integers(0, 4))):
        index = draw(st.sampled_from((index + 1, index + 1, index + 1, index + 1, index + 1, index, 2**64 - 1)))
        term = min(term + draw(st.sampled_from((0, 0, 0, 1, -1))) % 2**64, 2**64 - 1)
        kind = draw(st.sampled_from((EntryKind.COMMAND, EntryKind.COMMAND, EntryKind.CONFIGURATION, 2, 4, 16, 99)))
        payload = draw(st.one_of(payloads.get(kind, st.just(b"x")), st.binary(max_size=20)))
        entries.append(Entry.create(index, term, kind, draw(number), payload))
        index = min(index, 2**64 - 2)
    batch = EntryBatch(entries) if entries else None
    return AppendRequest(
        draw(st.one_of(st.integers(1, 5), number)), prev_index, prev_term, draw(number), 0, batch=batch
    )


messages = st.one_of(
    st.builds(VoteRequest, number, number, number, prevote=st.booleans(), transfer=st.booleans()),
    st.builds(VoteReply, number, prevote=st.booleans(), granted=st.booleans()),
    append_requests(),
    st.builds(AppendRequest, number, number, number, number, number, batch=st.none()),
    st.builds(AppendReply, number, number, number, rejected=st.booleans(), hint_index=number, hint_term=number),
    st.builds(Heartbeat, number, number, number),
    st.builds(HeartbeatReply, number, number, number),
    st.builds(CommitNotice, number, number),
    st.builds(TimeoutNow, number),
)
frames = st.one_of(messages.map(lambda message: b"".join(encode(message))), st.binary(max_size=60))


@pytest.mark.extended(after=3)
@pytest.mark.slow
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("role", ROLES)
@given(arrivals=st.lists(st.tuples(st.integers(0, 4), frames), min_size=1, max_size=6))
def test_any_frame_is_handled_or_refused_without_a_trace(role: str, arrivals: Iterable[tuple[int, bytes]]) -> None:
    """From any sender, a stranger and the node itself included; and the machine goes on afterwards."""
    machine: RaftMachine = pickle.loads(frozen(role))
    for sender, frame in arrivals:
        machine.effects = []
        before = pickle.dumps(machine)
        try:
            carry_out(machine, Received(sender, machine.decode(frame)))
        except RemoteError:
            assert pickle.dumps(machine) == before
    check_works(machine)


# --- known cases --------------------------------------------------------------------------------------


def append(term: int, prev: tuple[int, int], *terms: int) -> AppendRequest:
    entries = [Entry.create(prev[0] + at, of, EntryKind.COMMAND, 5, b"forged") for at, of in enumerate(terms, 1)]
    return AppendRequest(term, *prev, 0, 0, batch=EntryBatch(entries) if entries else None)


@pytest.mark.parametrize(
    ("role", "message", "reason"),
    [
        ("leader", AppendReply(2, 900, 0), "answers for index 900, this leader's log ends at 8"),
        ("leader", AppendReply(2, 900, 0, rejected=True), "answers for index 900"),
        ("leader", HeartbeatReply(2, 0, 9), "answers for index 9"),
        ("leader", AppendReply(2, 8, 7), "answers read round 7, this leader's newest is 0"),
        ("leader", HeartbeatReply(2, 7, 8), "answers read round 7"),
        ("leader", Heartbeat(2, 8, 0), "node 2 says that it leads term 2, which node 0 leads"),
        ("leader", CommitNotice(2, 8), "which node 0 leads"),
        ("leader", append(2, (8, 2), 2), "which node 0 leads"),
        ("follower", Heartbeat(2, 8, 0), "which node 0 leads"),
        ("leader", append(3, (7, 1)), "entry of term 1 at index 7, where this node holds one of term 2"),
        ("follower", append(3, (7, 1)), "that cannot change any more"),
        ("follower", append(3, (5, 2), 2, 3), "entry of term 3 at index 7"),
        ("learner", append(3, (5, 2), 3), "entry of term 3 at index 6"),
        ("follower", Heartbeat(2**40, 0, 0), "terms rise by one"),
        ("candidate", VoteRequest(2**40, 8, 2, prevote=False), "terms rise by one"),
    ],
)
def test_what_nobody_can_have_sent_is_named(role: str, message: RaftMessage, reason: str) -> None:
    """Each of these once ended the process, or would have led it astray."""
    machine: RaftMachine = pickle.loads(frozen(role))
    with pytest.raises(RemoteError, match=reason):
        machine.handle(Received(STRANGER, message))
    check_works(machine)


def test_leader_that_changes_its_own_log_is_refused() -> None:
    """Within its term a leader only appends; entry 8 is not committed, but this leader has sent another one before."""
    machine: RaftMachine = pickle.loads(frozen("follower"))
    with pytest.raises(RemoteError, match="entry of term 1 at index 8"):
        machine.handle(Received(LEADER, append(2, (8, 1))))


def test_node_does_not_follow_itself() -> None:
    """It would take its clients' writes for a leader's, and propose them."""
    machine: RaftMachine = pickle.loads(frozen("follower"))
    with pytest.raises(RemoteError, match="it comes from node 1"):
        machine.handle(Received(FOLLOWER, Heartbeat(3, 0, 0)))


@pytest.mark.parametrize(
    ("role", "message"),
    [
        ("leader", AppendReply(1, 900, 9)),
        ("leader", HeartbeatReply(1, 9, 900)),
        ("leader", append(1, (7, 1), 1)),
        ("follower", AppendReply(2, 900, 9)),
        ("follower", append(3, (7, 2), 3)),
        ("follower", append(3, (20, 3))),
        ("follower with a cut log", append(3, (1, 1), 2)),
    ],
)
def test_late_and_overtaken_messages_are_no_forgeries(role: str, message: RaftMessage) -> None:
    """Of a log that was longer in an earlier term, to one that does not lead any more, from the next leader."""
    machine: RaftMachine = pickle.loads(frozen(role))
    carry_out(machine, Received(STRANGER, message))
    check_works(machine)
