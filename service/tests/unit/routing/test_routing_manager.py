"""Routing: what each consistency level and each write mode demands of this node (contract section 3.1)."""

from __future__ import annotations

from types import SimpleNamespace

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import WAITING_PROPOSAL_BYTES_MAX
from kvorum.core.operations import Consistency
from kvorum.routing.manager import LOCAL_JUDGEMENT_S, RoutingManager, RoutingSettings


class FakeConsensus:
    """Consensus in whatever situation a test needs."""

    is_leader = False
    may_serve = False
    has_peers = True
    only_reads = is_stuck = False
    applied_index = 10
    age = 0.0
    hint: tuple[int, str] | None = (1, "n1:9090")
    caught_up = True
    leader_heard = 100.0
    silent_s = 2.0
    members = None
    quorum_age = 0.0

    def __init__(self) -> None:
        self.on_outvoted: list = []
        self.calls: list[tuple[object, ...]] = []
        self.asked: list[object] = []
        self.standing = self.status = self.proposals = self.reads = self.renewals = self.contacts = self
        self.timekeeper = self

    def is_current(self, _: float) -> bool:
        return self.may_serve

    def quorum_age_s(self, *_: object) -> float:
        return self.quorum_age

    def contact_age_s(self) -> float:
        return self.age

    def leader_hint(self) -> tuple[int, str] | None:
        return self.hint

    def unavailable(self, why: str) -> Refusal:
        return Refusal(ErrorCode.UNAVAILABLE, why)

    def propose(self, body: bytes, *_: object) -> None:
        self.calls.append(("propose", body))

    def ask(self, pending: object, *_: object, confirm: bool = True) -> None:
        self.calls.append(("ask", confirm))
        self.asked.append(pending)

    def wait_applied(self, index: int, _: object, expires: float, refusal: Refusal) -> None:
        self.calls.append(("wait_applied", index, expires, refusal.code))


class FakeState:
    def __init__(self) -> None:
        self.access = SimpleNamespace(version=0, closed=False)

    def check_readable(self, version: int) -> Refusal | None:
        return Refusal(ErrorCode.INVALID_ARGUMENT, "negative") if version < 0 else None


class Pending:
    code: str | None = None
    leader: tuple[int | None, str | None] = (None, None)

    def serve(self) -> None:
        self.code = "served"

    def refused(self, refusal: Refusal) -> None:
        self.code = refusal.code
        self.leader = refusal.leader_id, refusal.leader_endpoint

    def decided(self, _: int, refusal: Refusal) -> None:
        self.refused(refusal)


def build(state: FakeState | None = None, **settings: object) -> tuple[FakeConsensus, RoutingManager, Pending]:
    consensus = FakeConsensus()
    routing = RoutingManager(RoutingSettings(**settings), consensus, state or FakeState(), lambda: 100.0)
    return consensus, routing, Pending()


def test_local_read_in_contact_is_served_at_once():
    """Level local asks nobody."""
    consensus, routing, pending = build()

    assert routing.read(Consistency.LOCAL, pending, 100.0, 110.0)
    assert [] == consensus.calls


def test_local_read_out_of_contact_is_stale():
    """A node that has not heard a leader for longer than max_staleness refuses by code."""
    consensus, routing, pending = build(max_staleness_s=5.0)
    consensus.age = 5.1

    assert not routing.read(Consistency.LOCAL, pending, 100.0, 110.0)
    assert ErrorCode.STALE == pending.code


def test_local_read_of_a_paused_node_is_judged_again():
    """One judgement serves a few milliseconds; a process that slept past them asks its clock."""
    consensus, routing, pending = build(max_staleness_s=5.0)
    assert routing.read(Consistency.LOCAL, pending, 100.0, 110.0)
    consensus.age = 60.0
    assert routing.read(Consistency.LOCAL, pending, 100.0 + LOCAL_JUDGEMENT_S / 2, 110.0)

    assert not routing.read(Consistency.LOCAL, pending, 160.0, 170.0)
    assert ErrorCode.STALE == pending.code


def test_local_read_on_a_follower_is_stale_where_stale_reads_are_off():
    """allow_stale_reads = false: only the leader serves level local, and each read is judged."""
    consensus, routing, pending = build(allow_stale_reads=False)
    consensus.is_leader = consensus.may_serve = True
    assert routing.read(Consistency.LOCAL, pending, 100.0, 110.0)
    consensus.is_leader = consensus.may_serve = False

    assert not routing.read(Consistency.LOCAL, pending, 100.0, 110.0)
    assert ErrorCode.STALE == pending.code


def test_local_read_before_anything_is_applied_waits():
    """A node serves only after its first own entry is applied."""
    consensus, routing, pending = build()
    consensus.applied_index = 0

    assert not routing.read(Consistency.LOCAL, pending, 100.0, 110.0)
    assert [("wait_applied", 1, 104.0, ErrorCode.UNAVAILABLE)] == consensus.calls


def test_read_index_always_asks_unless_alone():
    """Leader or not, a quorum confirms; a cluster of one is its own quorum."""
    consensus, routing, pending = build()
    assert not routing.read(Consistency.READ_INDEX, pending, 100.0, 110.0)
    assert [("ask", True)] == consensus.calls
    consensus.has_peers, consensus.may_serve = False, True

    assert routing.read(Consistency.READ_INDEX, pending, 100.0, 110.0)


def test_leader_level_is_served_on_the_leader_and_asked_for_on_a_follower():
    """Level leader costs no round; a follower asks the leader for its index."""
    consensus, routing, pending = build()
    assert not routing.read(Consistency.LEADER, pending, 100.0, 110.0)
    assert [("ask", False)] == consensus.calls
    consensus.is_leader = consensus.may_serve = True

    assert routing.read(Consistency.LEADER, pending, 100.0, 110.0)


def test_redirect_mode_names_the_leader():
    """Writes and level-leader reads on a follower answer NOT_LEADER with id and endpoint."""
    consensus, routing, pending = build(follower_writes="redirect")
    routing.write(b"body", pending, 100.0, 110.0)
    assert (ErrorCode.NOT_LEADER, (1, "n1:9090")) == (pending.code, pending.leader)
    reader = Pending()
    assert not routing.read(Consistency.LEADER, reader, 100.0, 110.0)

    assert ErrorCode.NOT_LEADER == reader.code
    assert [] == consensus.calls


def test_redirect_mode_without_a_leader_waits_for_one():
    """Where nobody can be named, the write waits inside its leader wait."""
    consensus, routing, pending = build(follower_writes="redirect")
    consensus.hint = None
    routing.write(b"body", pending, 100.0, 110.0)

    assert [("propose", b"body")] == consensus.calls


def test_read_at_waits_for_a_future_version_up_to_its_bound():
    """Version window: negative refused, applied served, future waited for, then FUTURE_VERSION."""
    consensus, routing, pending = build(future_version_wait_s=2.0)
    assert routing.read_at(10, pending, 100.0, 110.0)
    assert not routing.read_at(-1, pending, 100.0, 110.0)
    assert ErrorCode.INVALID_ARGUMENT == pending.code

    assert not routing.read_at(11, pending, 100.0, 110.0)
    assert [("wait_applied", 11, 102.0, ErrorCode.FUTURE_VERSION)] == consensus.calls


def test_follower_of_changes_waits_for_the_next_one_while_the_node_hears_a_leader():
    """Out of contact it is sent away; a leader that hears no quorum is out of contact too."""
    consensus, routing, pending = build(max_staleness_s=5.0)
    routing.follow(pending)
    assert [("wait_applied", 11, 101.0, ErrorCode.FUTURE_VERSION)] == consensus.calls

    consensus.age = 5.1
    routing.follow(pending)
    assert (ErrorCode.STALE, 1) == (pending.code, len(consensus.calls))


def test_requests_wait_until_a_node_knows_the_rights():
    """After a start, until all that was committed is applied; writes keep their order."""
    consensus, routing, pending = build()
    consensus.caught_up = False

    routing.write(b"1", pending, 100.0, 110.0)
    routing.write(b"2", pending, 100.0, 110.0)
    assert not routing.read(Consistency.LOCAL, pending, 100.0, 110.0)
    assert not routing.read_at(5, pending, 100.0, 110.0)
    assert [("ask", True)] * 4 == consensus.calls

    consensus.asked[1].serve()
    consensus.asked[0].serve()
    assert consensus.caught_up
    assert [("propose", b"1"), ("propose", b"2")] == consensus.calls[4:]
    assert routing.read_at(5, pending, 100.0, 110.0)


def test_writes_allowed_by_old_rights_are_refused():
    """The cluster was closed while the node was away: nothing that it allowed before it knew is done."""
    state = FakeState()
    consensus, routing, pending = build(state)
    consensus.caught_up = False
    routing.write(b"1", pending, 100.0, 110.0)
    state.access = SimpleNamespace(version=7, closed=True)

    consensus.asked[0].serve()

    assert ErrorCode.UNAVAILABLE == pending.code
    assert [("ask", True)] == consensus.calls


def test_a_write_that_waited_too_long_was_not_done():
    """Its outcome is known, so the code says that it can be repeated."""
    consensus, routing, pending = build()
    consensus.leader_heard = 90.0  # a paused process wakes up

    routing.write(b"1", pending, 100.0, 110.0)
    consensus.asked[0].refused(Refusal(ErrorCode.TIMEOUT, "late"))
    consensus.asked[0].serve()

    assert ErrorCode.UNAVAILABLE == pending.code
    assert [("ask", True)] == consensus.calls


def test_writes_that_wait_have_a_bound():
    """Nobody fills the memory of a node that has no leader."""
    consensus, routing, pending = build()
    consensus.caught_up = False
    routing.write(bytes(WAITING_PROPOSAL_BYTES_MAX + 1), Pending(), 100.0, 110.0)

    routing.write(b"1", pending, 100.0, 110.0)

    assert ErrorCode.OVERLOADED == pending.code
    consensus.asked[0].refused(Refusal(ErrorCode.UNAVAILABLE, "late"))
    routing.write(b"1", pending, 100.0, 110.0)
    assert 2 == len(consensus.asked)


def test_writes_wait_on_a_leader_that_was_paused():
    """It may have been replaced, and the cluster closed, without its knowledge."""
    consensus, routing, pending = build()
    consensus.may_serve, consensus.quorum_age = True, 3.0

    routing.write(b"1", pending, 100.0, 110.0)

    assert [("ask", True)] == consensus.calls
