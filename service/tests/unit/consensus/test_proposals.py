"""Proposals: order, forwarding in unbroken sequence, and outcomes that the log makes certain."""

from __future__ import annotations

import math
import struct
from typing import TYPE_CHECKING

import pytest

from kvorum.consensus.base import frames
from kvorum.consensus.requests.grouping import GROUP_FROM
from kvorum.consensus.requests.proposals import Proposals
from kvorum.core.cluster import Member
from kvorum.core.cluster_version import FLOOR
from kvorum.core.codec import RESERVE_AT, TAG_BYTES, encode_delete, encode_operation, encode_set, identified
from kvorum.core.entries import HEADER_BYTES, Entry, EntryKind
from kvorum.core.errors import ErrorCode, Refusal, StorageFailedError
from kvorum.core.limits import ENTRY_BYTES_MAX, FORWARDED_BYTES_MAX
from kvorum.core.operations import APPLIED, AtomicCommit, Mutation, MutationKind
from kvorum.space.plan import Plan
from kvorum.space.reserve import RESERVE_PARTS
from kvorum.space.usage import STORE_COPIES

if TYPE_CHECKING:
    from kvorum.core.machine import Proposed

PREFIX = b"\x01" * 8 + b"\x02" * 8
WAIT_S = 4.0
OUTSTANDING_MAX = 1000
DEADLINE_S = 10.0


class Waiter:
    """Notes what it is told; being told twice is a failure of the subject."""

    def __init__(self, name: str = "") -> None:
        self.name = name
        self.told: list[tuple[int, object]] = []

    def decided(self, index: int, outcome: object) -> None:
        assert not self.told, f"{self.name} told twice"
        self.told.append((index, outcome))

    @property
    def code(self) -> str | None:
        """Error code it was told, None if applied or still waiting."""
        return self.told[0][1].code if self.told and isinstance(self.told[0][1], Refusal) else None


class FakeHost:
    """Everything that proposals are handed, which does nothing but remember."""

    takes_writes = True
    cluster_version = FLOOR
    stalled = False
    clock_due = math.inf
    hides_keys = False
    uncommitted_bytes = 0
    transferring_to = None
    last_index = 0
    leader_wait_s = WAIT_S
    outstanding_max = OUTSTANDING_MAX

    def __init__(self, node_id: int = 0) -> None:
        self.node_id = node_id
        self.term = 1
        self.leader: int | None = None
        self.free = 1000
        self.now = 0.0
        self.appended: list[bytes] = []
        self.sent: list[tuple[int, int, bytes]] = []
        self.link = True
        self.machine = self.loop = self

    @property
    def applied_index(self) -> int:
        return self.free - OUTSTANDING_MAX

    def feed(self, event: Proposed) -> None:
        self.free -= len(event.payloads)
        self.appended += event.payloads

    def send(self, peer: int, kind: int, parts: list[bytes]) -> bool:
        if self.link:
            self.sent.append((peer, kind, b"".join(parts)))
        return self.link

    def call_soon(self, _: object) -> None:
        """The tests flush themselves."""

    def call_later(self, _: float, callback: object) -> object:
        self.timer = callback
        return callback

    @property
    def is_leader(self) -> bool:
        return self.leader == self.node_id

    def is_current(self, _: float) -> bool:
        return True

    def wall_ms(self) -> int:
        return 0

    def clock(self) -> float:
        return self.now

    def gone(self) -> Refusal:
        return self.unavailable("this node is shutting down")

    def unavailable(self, why: str) -> Refusal:
        return Refusal(ErrorCode.UNAVAILABLE, why)

    def forwards(self) -> list[frames.Forward]:
        """Forward frames sent so far, decoded, and forgotten."""
        sent, self.sent = self.sent, []
        return [frames.decode_forward(data) for _, kind, data in sent if kind == frames.FORWARD]

    def replies(self) -> list[frames.ForwardReply]:
        """Forward replies sent so far, decoded, and forgotten."""
        sent, self.sent = self.sent, []
        return [frames.decode_forward_reply(data) for _, kind, data in sent if kind == frames.FORWARD_REPLY]


def build(node_id: int = 0, *, first_position: int = 0, plan: Plan | None = None) -> tuple[FakeHost, Proposals]:
    host = FakeHost(node_id)
    subject = Proposals(
        host,
        host,
        host,
        host.feed,
        host.send,
        host,
        host,
        tag_prefix=PREFIX,
        plan_space=lambda: plan,
        first_position=first_position,
    )
    subject.value_of = lambda *_: None
    return host, subject


def propose(subject: Proposals, host: FakeHost, count: int) -> list[Waiter]:
    waiters = [Waiter(str(i)) for i in range(count)]
    for i, waiter in enumerate(waiters):
        subject.propose(encode_set(b"", b"k%d" % i, b"v"), waiter, host.now, host.now + DEADLINE_S)
    subject.flush()
    return waiters


def sequence_of(payload: bytes) -> int:
    return struct.unpack_from(">Q", payload, 16)[0]


def apply(subject: Proposals, payloads: list[bytes], term: int, first: int = 2) -> None:
    entries = [Entry.create(first + i, term, EntryKind.COMMAND, 0, p) for i, p in enumerate(payloads)]
    subject.applied(entries, [APPLIED] * len(entries))


def apply_noop(subject: Proposals, term: int, index: int) -> None:
    subject.applied([Entry.create(index, term, EntryKind.NOOP, 0, b"")], [None])


def test_propose_on_leader_appends_in_order_and_answers_on_apply():
    """A leader appends its clients' writes in arrival order and answers each from its own apply."""
    host, subject = build()
    host.leader = 0
    waiters = propose(subject, host, 3)

    assert [1, 2, 3] == [sequence_of(p) for p in host.appended]

    apply(subject, host.appended, term=1, first=5)

    assert [[(5, APPLIED)], [(6, APPLIED)], [(7, APPLIED)]] == [w.told for w in waiters]


@pytest.mark.parametrize("leader", [0, 1])
def test_write_waits_until_the_cluster_version_has_risen(leader):
    """On a leader and on a follower. The rules of a new cluster, or of old data, don't know every operation."""
    host, subject = build()
    host.leader, host.cluster_version = leader, FLOOR - 1
    subject.propose(b"write", Waiter("early"), host.now, host.now + DEADLINE_S)
    subject.flush()
    assert host.appended == host.sent == []

    host.cluster_version = FLOOR
    subject.flush()
    assert len(host.appended) + len(host.forwards()) == 1


def test_propose_of_an_entry_that_no_message_can_carry_is_refused_at_once():
    """It is never appended: a leader would try to send it for ever. The largest that can be sent is taken."""
    host, subject = build()
    host.leader = 0
    largest, larger = Waiter("largest"), Waiter("larger")
    room = ENTRY_BYTES_MAX - TAG_BYTES - HEADER_BYTES
    subject.propose(bytes(room), largest, host.now, host.now + DEADLINE_S)
    subject.propose(bytes(room + 1), larger, host.now, host.now + DEADLINE_S)
    subject.flush()

    assert ErrorCode.TOO_LARGE == larger.code
    assert [room + TAG_BYTES] == [len(payload) for payload in host.appended]


def test_large_writes_that_a_follower_forwards_have_a_bound_in_bytes():
    """While the leader decides none, some are sent, some wait here, and the next ones are refused at once."""
    host, subject = build(node_id=1)
    host.leader = 0
    waiters = [Waiter(str(number)) for number in range(120)]
    for waiter in waiters:
        subject.propose(bytes(1 << 20), waiter, host.now, host.now + DEADLINE_S)
        subject.flush()
    forwarded = [item.payload for forward in host.forwards() for item in forward.items]

    assert len(forwarded) == FORWARDED_BYTES_MAX >> 20
    assert {waiter.code for waiter in waiters[:96]} == {None}
    assert {waiter.code for waiter in waiters[97:]} == {ErrorCode.OVERLOADED}
    assert "more than 64 MiB; back off and retry" in waiters[-1].told[0][1].text

    apply(subject, forwarded, term=1)
    subject.flush()

    assert sum(len(forward.items) for forward in host.forwards()) == FORWARDED_BYTES_MAX >> 20


def test_propose_beyond_room_waits_in_order():
    """Writes beyond the outstanding bound wait and are appended when there is room again."""
    host, subject = build()
    host.leader = 0
    host.free = 2
    propose(subject, host, 1)
    assert [] == host.appended, "a larger group is worth the wait"
    propose(subject, host, 999)
    assert [1, 2] == [sequence_of(p) for p in host.appended]
    host.free = OUTSTANDING_MAX
    subject.flush()

    assert list(range(1, 1001)) == [sequence_of(p) for p in host.appended]


def test_writes_that_come_while_many_are_under_way_go_together():
    """Few are appended at once; behind many, the next ones wait until they are as many or there is an answer."""
    host, subject = build()
    host.leader = 0
    for _ in range(GROUP_FROM):
        propose(subject, host, 1)
    assert GROUP_FROM == len(host.appended)
    first = list(host.appended)
    propose(subject, host, GROUP_FROM - 1)
    assert first == host.appended
    propose(subject, host, 1)
    assert 2 * GROUP_FROM == len(host.appended)
    propose(subject, host, 1)
    assert 2 * GROUP_FROM == len(host.appended)
    host.free += 2 * GROUP_FROM
    apply(subject, first, term=1)
    subject.flush()

    assert 2 * GROUP_FROM + 1 == len(host.appended)


def test_a_single_write_after_a_large_group_is_appended_when_the_wait_runs_out():
    """Nothing else has to happen for it."""
    host, subject = build()
    host.leader = 0
    for count in (1, GROUP_FROM):
        propose(subject, host, count)
        host.free += count
        apply(subject, host.appended, term=1)
        host.appended.clear()
    propose(subject, host, 1)
    assert [] == host.appended

    host.timer()

    assert 1 == len(host.appended)


def test_propose_without_leader_is_unavailable_after_the_leader_wait():
    """Nothing was sent, so the refusal is certain."""
    host, subject = build()
    (waiter,) = propose(subject, host, 1)
    host.now = WAIT_S - 0.1
    subject.expire(host.now)
    assert [] == waiter.told
    host.now = WAIT_S
    subject.expire(host.now)

    assert ErrorCode.UNAVAILABLE == waiter.code


def test_propose_after_its_deadline_is_refused_unproposed():
    """A request that waited behind others for longer than it may is certainly not done."""
    host, subject = build()
    host.leader = 0
    host.now = DEADLINE_S
    waiter = Waiter()
    subject.propose(encode_set(b"", b"k", b"v"), waiter, 0.0, DEADLINE_S)
    subject.flush()

    assert ErrorCode.UNAVAILABLE == waiter.code
    assert [] == host.appended


def test_writes_that_were_allowed_by_former_rights_do_not_wait_for_long():
    """What waits for room when rights change is refused a moment later; what came after the change is not."""
    host, subject = build()
    host.leader = 0
    (appended,) = propose(subject, host, 1)
    host.free = 500
    (before,) = propose(subject, host, 1)
    host.now = 0.1
    subject.rights_changed()
    host.now = 0.2
    (after,) = propose(subject, host, 1)
    subject.expire(host.now)
    assert before.code is None
    host.now = 0.5
    subject.expire(host.now)
    assert [waiter.code for waiter in (appended, before, after)] == [None, ErrorCode.UNAVAILABLE, None]
    host.free = 1000
    subject.flush()
    assert [sequence_of(payload) for payload in host.appended] == [1, 3]


def test_propose_sent_and_undecided_is_timeout_at_its_deadline():
    """What may be in a log is never called unavailable."""
    host, subject = build()
    host.leader = 0
    (waiter,) = propose(subject, host, 1)
    host.leader = None
    host.now = DEADLINE_S
    subject.expire(host.now)

    assert ErrorCode.TIMEOUT == waiter.code


def test_later_term_applied_revives_the_dead_in_order():
    """An entry of a later term proves that what was not applied is dead; it is proposed again before younger writes."""
    host, subject = build()
    host.leader = 0
    first = propose(subject, host, 3)
    old = host.appended
    host.appended = []
    host.leader = None
    host.term = 2
    subject.leadership_changed()
    young = propose(subject, host, 1)
    host.leader = 0
    subject.flush()
    assert [] == host.appended, "nothing may enter term 2 while term 1 is undecided"

    apply(subject, old[:1], term=1)
    apply_noop(subject, term=2, index=3)
    subject.flush()

    assert [(2, APPLIED)] == first[0].told
    assert [2, 3, 4] == [sequence_of(p) for p in host.appended]

    apply(subject, host.appended, term=2, first=4)

    assert [4, 5, 6] == [w.told[0][0] for w in (*first[1:], *young)]


def test_later_term_applied_after_the_leader_wait_refuses_certainly():
    """A dead proposal whose leader wait is over is refused as certainly not applied."""
    host, subject = build()
    host.leader = 0
    (waiter,) = propose(subject, host, 1)
    host.now = WAIT_S + 1
    apply_noop(subject, term=2, index=2)

    assert ErrorCode.UNAVAILABLE == waiter.code


def test_forward_numbers_positions_within_the_term():
    """A follower's stream is unbroken: positions count up over frames."""
    host, subject = build()
    host.leader = 1
    propose(subject, host, 2)
    propose(subject, host, 1)

    assert [(0, 2), (2, 1)] == [(f.first, len(f.items)) for f in host.forwards()]


def test_forward_without_link_keeps_the_writes_unsent():
    """If the frame certainly did not leave, the write may still be refused as unavailable."""
    host, subject = build()
    host.leader = 1
    host.link = False
    (waiter,) = propose(subject, host, 1)
    host.now = WAIT_S
    subject.expire(host.now)

    assert ErrorCode.UNAVAILABLE == waiter.code


def test_link_restored_sends_the_undecided_again_and_the_leader_skips_what_it_took():
    """After a broken link nothing is lost, nothing is proposed twice, and order holds."""
    follower_host, follower = build(0)
    follower_host.leader = 1
    propose(follower, follower_host, 3)
    leader_host, leader = build(1)
    leader_host.leader = 1
    first = follower_host.sent.pop()[2]
    leader.forward_received(0, first)
    propose(follower, follower_host, 2)
    follower_host.sent.clear()  # lost with the link
    follower.link_restored(1)
    for _, _, data in follower_host.sent:
        leader.forward_received(0, data)
    follower_host.sent.clear()
    propose(follower, follower_host, 1)
    for _, _, data in follower_host.sent:
        leader.forward_received(0, data)

    assert [1, 2, 3, 4, 5, 6] == [sequence_of(p) for p in leader_host.appended]


def test_forward_received_with_a_gap_is_refused_until_resync():
    """A frame whose predecessor is missing is not taken: order would be lost."""
    follower_host, follower = build(0)
    follower_host.leader = 1
    waiters = propose(follower, follower_host, 1)
    propose(follower, follower_host, 1)
    leader_host, leader = build(1)
    leader_host.leader = 1
    leader.forward_received(0, follower_host.sent[1][2])
    (reply,) = leader_host.replies()
    assert (frames.GAP, 0) == (reply.kind, reply.position)
    assert [] == leader_host.appended

    follower_host.sent.clear()
    follower.forward_reply_received(1, b"".join(frames.encode_forward_reply(reply)))
    for _, _, data in follower_host.sent:
        leader.forward_received(0, data)

    assert [1, 2] == [sequence_of(p) for p in leader_host.appended]
    assert [] == waiters[0].told


def test_forward_received_in_another_term_is_refused_and_taken_back():
    """A leader of another term proposes nothing; the follower may then refuse with certainty."""
    follower_host, follower = build(0)
    follower_host.leader = 1
    (waiter,) = propose(follower, follower_host, 1)
    leader_host, leader = build(1)
    leader_host.leader = 1
    leader_host.term = 2
    leader.forward_received(0, follower_host.sent[0][2])
    (reply,) = leader_host.replies()
    follower.forward_reply_received(1, b"".join(frames.encode_forward_reply(reply)))
    follower_host.now = WAIT_S
    follower.expire(follower_host.now)

    assert [] == leader_host.appended
    assert ErrorCode.UNAVAILABLE == waiter.code


def test_forward_resent_once_is_never_taken_back_on_a_refusal():
    """An earlier copy may have been proposed, so only the log decides."""
    host, subject = build(0)
    host.leader = 1
    (waiter,) = propose(subject, host, 1)
    subject.link_restored(1)
    reply = frames.ForwardReply(frames.NOT_LEADER, 1, 0)
    subject.forward_reply_received(1, b"".join(frames.encode_forward_reply(reply)))
    host.now = DEADLINE_S
    subject.expire(host.now)

    assert ErrorCode.TIMEOUT == waiter.code


def test_forwards_waiting_on_a_deposed_leader_are_dropped():
    """They were never proposed; their own node revives them when the next term shows."""
    leader_host, leader = build(1)
    leader_host.leader = 1
    leader_host.free = 0
    follower_host, follower = build(0)
    follower_host.leader = 1
    propose(follower, follower_host, 2)
    leader.forward_received(0, follower_host.sent[0][2])
    assert 2 == leader.pending_count
    leader_host.leader = None
    leader.leadership_changed()

    assert 0 == leader.pending_count


def test_forward_waiting_too_long_on_the_leader_is_refused_to_its_origin():
    """The leader says so, and the origin answers its client with certainty."""
    leader_host, leader = build(1)
    leader_host.leader = 1
    leader_host.free = 0
    follower_host, follower = build(0)
    follower_host.leader = 1
    (waiter,) = propose(follower, follower_host, 1)
    leader.forward_received(0, follower_host.sent[0][2])
    leader_host.now = WAIT_S + 0.1
    leader.expire(leader_host.now)
    (reply,) = leader_host.replies()
    follower.forward_reply_received(1, b"".join(frames.encode_forward_reply(reply)))

    assert ErrorCode.UNAVAILABLE == waiter.code
    assert 0 == follower.pending_count


def test_forward_refused_for_a_process_before_this_one_refuses_nothing_here():
    """A restarted node counts from elsewhere: a late refusal of its former life must not deny what was proposed."""
    former_host, former = build(0, first_position=10)
    restarted_host, restarted = build(0, first_position=20)
    former_host.leader = restarted_host.leader = 1
    leader_host, leader = build(1)
    leader_host.leader = 1
    leader_host.free = 0
    propose(former, former_host, 1)
    leader.forward_received(0, former_host.sent[0][2])
    (waiter,) = propose(restarted, restarted_host, 1)
    leader_host.now = WAIT_S + 0.1
    leader.expire(leader_host.now)
    for _, _, data in leader_host.sent:
        restarted.forward_reply_received(1, data)

    assert 1 == len(leader_host.sent)
    assert [] == waiter.told
    apply(restarted, [decoded.items[0].payload for decoded in restarted_host.forwards()], term=1)
    assert [(2, APPLIED)] == waiter.told


def test_dead_proposal_older_than_an_applied_one_is_refused_and_not_revived():
    """The leader lost one and took the next: reviving the lost one would put it behind the younger."""
    host, subject = build(0)
    host.leader = 1
    (lost,) = propose(subject, host, 1)
    (taken,) = propose(subject, host, 1)
    apply(subject, [host.forwards()[1].items[0].payload], term=1)
    host.term = host.leader = 2
    apply_noop(subject, term=2, index=3)
    subject.flush()

    assert [(2, APPLIED)] == taken.told
    assert ErrorCode.UNAVAILABLE == lost.code
    assert [] == host.forwards()


def test_link_restored_to_another_node_does_not_let_the_leader_skip():
    """Only what was certainly sent again may be jumped over; a frame the leader did not hear is asked for."""
    host, subject = build(0)
    host.leader = 1
    propose(subject, host, 1)
    host.sent.clear()  # the leader did not listen
    subject.link_restored(2)
    propose(subject, host, 1)
    leader_host, leader = build(1)
    leader_host.leader = 1
    leader.forward_received(0, host.sent.pop()[2])

    assert [frames.GAP] == [reply.kind for reply in leader_host.replies()]
    assert [] == leader_host.appended


def test_the_same_leader_after_a_doubt_gets_the_undecided_again():
    """A link that came back while no leader was known resends nothing; knowing the leader again does."""
    host, subject = build(0)
    host.leader = 1
    propose(subject, host, 2)
    host.sent.clear()
    host.leader = None
    subject.leadership_changed()
    subject.link_restored(1)
    host.leader = 1
    subject.leadership_changed()

    assert [(0, 2)] == [(f.first, len(f.items)) for f in host.forwards()]


def test_resend_cut_off_by_a_full_link_leaves_nothing_to_be_taken_back():
    """Every undecided copy may be proposed already, also those that could not be sent a second time."""
    host, subject = build(0)
    host.leader = 1
    waiters = propose(subject, host, 1)
    waiters += propose(subject, host, 1)
    host.link = False
    subject.link_restored(1)
    reply = frames.ForwardReply(frames.NOT_LEADER, 1, 0)
    subject.forward_reply_received(1, b"".join(frames.encode_forward_reply(reply)))
    host.now = DEADLINE_S
    subject.expire(host.now)

    assert [ErrorCode.TIMEOUT] * 2 == [waiter.code for waiter in waiters]


def test_abandon_answers_what_was_revived_after_the_shut_down():
    """Nobody is left without an answer when the process ends."""
    host, subject = build()
    host.leader = 0
    (waiter,) = propose(subject, host, 1)
    subject.shut_down()
    host.leader = None
    apply_noop(subject, term=2, index=2)
    assert [] == waiter.told
    subject.abandon()

    assert ErrorCode.UNAVAILABLE == waiter.code


@pytest.mark.parametrize("cut", range(1, 24))
def test_forward_frame_cut_short_is_a_remote_error(cut):
    """Frames that do not fit are refused as the peer's fault and change nothing."""
    host, subject = build(1)
    host.leader = 1
    whole = b"".join(frames.encode_forward(1, 0, [frames.ForwardItem(5, b"x" * (TAG_BYTES + 3))], resync=True))
    with pytest.raises(frames.RemoteError):
        subject.forward_received(0, whole[:-cut])

    assert 0 == subject.pending_count


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (b"", ErrorCode.UNSUPPORTED),
        (b"\x07of a later release", ErrorCode.UNSUPPORTED),
        (encode_set(b"", b"key", b"")[:-1], ErrorCode.UNSUPPORTED),
        (encode_set(b"", b"k", bytes(ENTRY_BYTES_MAX - HEADER_BYTES - TAG_BYTES)), ErrorCode.TOO_LARGE),
    ],
)
def test_forward_that_no_node_could_apply_never_enters_the_log(body, code):
    """Committed, it would stop every node; its neighbours are taken."""
    host, subject = build(1)
    host.leader = 1
    good = PREFIX + struct.pack(">Q", 1) + encode_set(b"", b"k", b"v")
    items = [frames.ForwardItem(5, payload) for payload in (good, PREFIX + struct.pack(">Q", 2) + body, good)]
    subject.forward_received(0, b"".join(frames.encode_forward(1, 0, items, resync=True)))

    assert [good, good] == host.appended
    (reply,) = host.replies()
    assert (frames.REFUSED, 1, code) == (reply.kind, reply.position, reply.refusal.code)


DELETE = Mutation(MutationKind.DELETE, b"", b"k")
STAMPED = Mutation(MutationKind.VERSIONSTAMPED_VALUE, b"", b"k", bytes(10))
SET = Mutation(MutationKind.SET, b"", b"k", b"v")
SHRINKING = [
    encode_delete(b"", b"k"),
    identified(encode_delete(b"f", b"k"), bytes(16), 7),
    encode_operation(AtomicCommit(3, (DELETE, DELETE), (b"k",))),
    identified(encode_operation(AtomicCommit(3, (DELETE,))), bytes(16), 8),
    encode_operation(AtomicCommit(3, ())),
]
GROWING = [
    encode_set(b"", b"k", b""),
    identified(encode_set(b"f", b"k", b"v"), bytes(16), 7),
    encode_operation(STAMPED),
    encode_operation(AtomicCommit(3, (DELETE, SET))),
]


@pytest.mark.parametrize("forwarded", [False, True])
def test_quota_refuses_what_sets_a_value_and_never_a_delete(*, forwarded: bool):
    """The leader decides before it appends, for its own clients and for those of the others."""
    host, subject = build()
    host.leader = 0
    bodies = [body for pair in zip(SHRINKING, [*GROWING, SHRINKING[0]], strict=True) for body in pair]
    subject.over_quota = True
    waiters = [Waiter() for _ in bodies]
    if forwarded:
        items = [frames.ForwardItem(1000, bytes(TAG_BYTES) + body) for body in bodies]
        subject.forward_received(1, b"".join(frames.encode_forward(1, 0, items, resync=True)))
        refused = {reply.position: reply.refusal.code for reply in host.replies() if reply.refusal}
        codes = [refused.get(position) for position in range(len(bodies))]
    else:
        for body, waiter in zip(bodies, waiters, strict=True):
            subject.propose(body, waiter, 0.0, DEADLINE_S)
        subject.flush()
        codes = [waiter.code for waiter in waiters]

    assert codes == [ErrorCode.QUOTA_EXCEEDED if body in GROWING else None for body in bodies]
    assert [payload[TAG_BYTES:] for payload in host.appended] == [body for body in bodies if body not in GROWING]

    subject.over_quota = False
    assert propose(subject, host, 1)[0].code is None
    assert subject.pending_count == (1 if forwarded else len(SHRINKING) + 2)


@pytest.mark.parametrize("is_disk", [False, True], ids=["quota", "disk"])
def test_each_part_of_the_reserve_leaves_room_for_the_next(*, is_disk: bool):
    """Beside their floors, results get half and acks another quarter. Sessions get the rest, and others nothing."""
    full = Plan(is_over_quota=not is_disk, writable_bytes=0)
    host, subject = build(plan=full)
    host.leader = 0
    subject.follow(full)
    body = encode_set(b"", b"k", bytes(100))
    subject.reserve.look(8 * STORE_COPIES * (TAG_BYTES + len(body)), 0, math.inf, is_in_use=True)
    taken = {}
    for name in (b"", b"work", b"acks", b"sessions"):
        taken[name] = [Waiter() for _ in range(6)]
        for waiter in taken[name]:
            waiter.reserve = RESERVE_PARTS.get(name, 0)
            subject.propose(body, waiter, 0.0, DEADLINE_S)
        subject.flush()

    refused = [[waiter.code for waiter in each].count(ErrorCode.QUOTA_EXCEEDED) for each in taken.values()]
    assert refused == [6, 1, 3, 4]
    assert [payload[RESERVE_AT] for payload in host.appended] == [1, 1, 1, 1, 1, 2, 2, 2, 3, 3]


@pytest.mark.parametrize("error", [None, StorageFailedError(), Exception("Corruption: block checksum mismatch")])
def test_ack_in_a_full_store_earns_room_for_results(error):
    """If the message can't be read, the ack passes all the same."""

    def value_of(_family: bytes, _key: bytes) -> bytes:
        if error:
            raise error
        return bytes(50)

    host, subject = build()
    host.leader, subject.over_quota, subject.value_of = 0, True, value_of
    reserve, ack = subject.reserve, Waiter()
    reserve.look(800, 0, math.inf, is_in_use=True)
    assert [reserve.take(RESERVE_PARTS[b"sessions"], 400), reserve.take(RESERVE_PARTS[b"work"], 50)] == [True, True]
    ack.reserve = RESERVE_PARTS[b"acks"]
    commit = AtomicCommit(0, (Mutation(MutationKind.DELETE, b"", b"message"),))
    subject.propose(encode_operation(commit), ack, 0.0, DEADLINE_S)
    subject.flush()
    reserve.look(800, 800, math.inf, is_in_use=True)

    assert (len(host.appended), reserve.take(RESERVE_PARTS[b"work"], 50)) == (1, error is None)


def test_forward_that_expires_while_the_leader_is_silent_is_refused_once_it_speaks():
    """Nothing leaves a silent node, so a refusal would be lost and the client wait for its deadline."""
    host, leader = build()
    host.leader, host.free = 0, 0
    item = frames.ForwardItem(1000, bytes(TAG_BYTES) + encode_set(b"", b"k", b"v"))
    leader.forward_received(1, b"".join(frames.encode_forward(1, 0, [item], resync=True)))
    host.now, host.leader, host.link = 2.0, None, False
    leader.expire(host.now)
    host.leader, host.link = 0, True
    leader.expire(host.now)

    assert [(reply.kind, reply.refusal.code) for reply in host.replies()] == [(frames.REFUSED, ErrorCode.UNAVAILABLE)]


def test_forward_that_a_silent_leader_did_not_hear_is_sent_again_when_it_speaks():
    """The link stands and the term is the same: without being asked, the follower would wait in vain."""
    host, follower = build(1)
    host.leader = 0
    propose(follower, host, 2)
    lost = host.forwards()
    leader_host, leader = build()
    leader_host.leader = 0
    leader.ask_for_lost([Member(0, "", ""), Member(1, "", "")])
    [(peer, _, reply)] = leader_host.sent
    follower.forward_reply_received(0, reply)

    assert peer == 1
    assert [item.payload for frame in host.forwards() for item in frame.items] == [
        item.payload for frame in lost for item in frame.items
    ]
