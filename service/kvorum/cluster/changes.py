"""
Computes the configuration that a change of the members leads to, or why the change is refused. Pure.

Voters change one at a time (Raft dissertation 4.1), and only if enough of the remaining ones can be reached: the
cluster would stop with a configuration that its own voters cannot commit. A sound copy of the data must remain too.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum.cluster.copies import KEEP_THE_DIRECTORY
from kvorum.config.endpoints import dialable, same_endpoint
from kvorum.core.cluster import Configuration, Member

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.cluster.copies import Copies
    from kvorum.core.ids import Index, NodeId

MEMBERS_MAX: Final = 64
NODE_ID_MAX: Final = 2**31 - 1
"""Clients read node ids as i32."""
ENDPOINT_BYTES_MAX: Final = 512
PROMOTION_LAG_MAX: Final = 1_000
"""Entries a learner may be behind when an administrator makes it a voter."""


class Action(StrEnum):
    """Kinds of change."""

    ADD = "add"
    """Add a node as a learner; it becomes a voter by itself once it has caught up."""
    PROMOTE = "promote"
    REMOVE = "remove"
    REPLACE = "replace"
    """Let the next empty data directory that starts as this node take its place, as a learner."""
    TRANSFER = "transfer"
    """Move leadership to a node, or to the voter that has most of the log."""


@dataclass(frozen=True, slots=True)
class Change:
    """One request; which fields matter depends on the action."""

    action: str
    node_id: NodeId | None = None
    client_endpoint: str = ""
    peer_endpoint: str = ""
    force: bool = False
    """Do it although too few voters can be reached, no sound copy is left, or the learner is far behind."""

    def as_json(self) -> dict[str, Any]:
        """JSON values for a frame to the leader."""
        return {
            "action": self.action,
            "node": self.node_id,
            "client": self.client_endpoint,
            "peer": self.peer_endpoint,
            "force": self.force,
        }

    @classmethod
    def of_json(cls, content: Mapping[str, Any]) -> Change:
        """
        Read what `as_json` wrote, from this release or another.

        Raises:
            ValueError: The content is not a valid change.
        """
        action, node = content.get("action"), content.get("node")
        client, peer = content.get("client", ""), content.get("peer", "")
        if action not in list(Action):
            msg = f"action {action!r} is none of {', '.join(Action)}"
            raise ValueError(msg)
        if not (node is None or (type(node) is int and 0 <= node < 2**32)):
            msg = f"node id {node!r} is no number from 0 to 4294967295"
            raise ValueError(msg)
        if not (isinstance(client, str) and isinstance(peer, str) and (client + peer).isprintable()):
            msg = "endpoints are texts of printable characters, host:port"
            raise ValueError(msg)
        return cls(action, node, client.strip(), peer.strip(), content.get("force") is True)


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of a request."""

    ok: bool
    text: str
    configuration: Configuration | None = None
    """In force afterwards; None if no leader answered."""


@dataclass(frozen=True, slots=True)
class Facts:
    """What the leader knows about the members."""

    node_id: NodeId
    last_index: Index
    matches: Mapping[NodeId, Index]
    reachable: frozenset[NodeId] = field(default=frozenset())
    """Members heard a moment ago, the leader included."""
    copies: Copies | None = None


class Plan(NamedTuple):
    """Either a configuration to propose, or the answer at once."""

    following: Configuration | None
    text: str
    ok: bool = True


def plan(current: Configuration, change: Change, facts: Facts, *, again: bool = False) -> Plan:
    """
    Plan one change of the members; not for `Action.TRANSFER`.

    Args:
        current: In force, committed.
        change: The requested change.
        facts: What the leader knows.
        again: The request was sent before. If it has taken effect, that is a success.
    """
    if change.action == Action.ADD:
        return _add(current, change)
    if change.node_id is None:
        return Plan(None, "the request names no node", ok=False)
    member = current.member(change.node_id)
    if member is None:
        if change.action == Action.REMOVE and again:
            return Plan(None, f"node {change.node_id} is removed")
        known = ", ".join(str(m.node_id) for m in current.members)
        return Plan(None, f"node {change.node_id} is no member of this cluster; the members are {known}", ok=False)
    if change.action == Action.PROMOTE:
        found = _promote(current, member, change, facts)
    elif change.action == Action.REMOVE:
        found = _remove(current, member)
    elif change.action == Action.REPLACE:
        found = _replace(current, member, change, facts)
    else:
        msg = f"no configuration follows from {change.action}"
        raise ValueError(msg)
    return _checked(current, found, change, facts)


def _checked(current: Configuration, found: Plan, change: Change, facts: Facts) -> Plan:
    if found.following is None or found.following.voters == current.voters:
        return found
    if not change.force:
        flaw = voters_flaw(current, found.following, facts.reachable, facts.copies)
        return Plan(None, flaw, ok=False) if flaw else found
    if _copies_flaw(current, found.following, facts.copies):
        return found._replace(text=f"{found.text}; {KEEP_THE_DIRECTORY}")
    return found


def voters_flaw(
    current: Configuration, following: Configuration, reachable: frozenset[NodeId], copies: Copies | None
) -> str | None:
    """Why the voters may change only by force; None if they may."""
    return quorum_flaw(following, reachable) or _copies_flaw(current, following, copies)


def _copies_flaw(current: Configuration, following: Configuration, copies: Copies | None) -> str | None:
    flaw = None if copies is None else copies.flaw(current.voters, following.voters)
    return f"{flaw}. A forced change can lose data" if flaw else None


def _endpoint_flaw(current: Configuration, node_id: NodeId, client: str, peer: str) -> str | None:
    for name, endpoint in (("client", client), ("peer", peer)):
        try:
            dialable(endpoint)
        except ValueError as error:
            return f"{name} endpoint {endpoint!r}: {error}"
        if len(endpoint.encode()) > ENDPOINT_BYTES_MAX:
            return f"the {name} endpoint is longer than {ENDPOINT_BYTES_MAX} bytes"
    for other in current.members:
        if other.node_id == node_id:
            continue
        for endpoint in (client, peer):
            if same_endpoint(endpoint, other.client_endpoint) or same_endpoint(endpoint, other.peer_endpoint):
                return f"endpoint {endpoint} is already that of node {other.node_id}; every member needs its own"
    return None


def _add(current: Configuration, change: Change) -> Plan:
    client, peer = change.client_endpoint, change.peer_endpoint
    for same in current.members:
        there = same_endpoint(client, same.client_endpoint) and same_endpoint(peer, same.peer_endpoint)
        if there and change.node_id in (None, same.node_id):
            return Plan(None, f"node {same.node_id} is already a member with these endpoints")
    node_id = change.node_id if change.node_id is not None else max(m.node_id for m in current.members) + 1
    member = current.member(node_id)
    if member is not None:
        text = (
            f"node {node_id} is already a member, at {member.client_endpoint} and {member.peer_endpoint}; "
            "replace it to move it, or take another node id"
        )
        return Plan(None, text, ok=False)
    if node_id > NODE_ID_MAX:
        return Plan(None, f"node id {node_id} is too large; name a free one up to {NODE_ID_MAX}", ok=False)
    if len(current.members) >= MEMBERS_MAX:
        return Plan(None, f"the cluster has {MEMBERS_MAX} members, which is the most it takes", ok=False)
    flaw = _endpoint_flaw(current, node_id, client, peer)
    if flaw is not None:
        return Plan(None, flaw, ok=False)
    learner = Member(node_id, client, peer, voter=False)
    text = f"node {node_id} is a learner; it becomes a voter once it has caught up"
    return Plan(Configuration.of([*current.members, learner]), text)


def with_member(current: Configuration, changed: Member) -> Configuration:
    """The same members, one of them changed."""
    return Configuration(tuple(changed if m.node_id == changed.node_id else m for m in current.members))


def quorum_flaw(following: Configuration, reachable: frozenset[NodeId]) -> str | None:
    """Why the voters that can be reached could not commit anything in a configuration; None if they can."""
    up = [voter for voter in following.voters if voter in reachable]
    if len(up) >= following.quorum:
        return None
    return (
        f"of the {len(following.voters)} voters there would be, only {len(up)} can be reached now, and "
        f"{following.quorum} are needed: the cluster would stop. Bring the others back first, or force it"
    )


def _promote(current: Configuration, member: Member, change: Change, facts: Facts) -> Plan:
    if member.voter:
        return Plan(None, f"node {member.node_id} is already a voter")
    if not member.incarnation and not change.force:
        return Plan(None, f"node {member.node_id} has not come yet: start it first", ok=False)
    behind = facts.last_index - facts.matches.get(member.node_id, 0)
    if behind > PROMOTION_LAG_MAX and not change.force:
        text = (
            f"node {member.node_id} is {behind} entries behind, more than {PROMOTION_LAG_MAX}: "
            "it becomes a voter by itself once it has caught up"
        )
        return Plan(None, text, ok=False)
    return Plan(with_member(current, replace(member, voter=True)), f"node {member.node_id} is a voter")


def _remove(current: Configuration, member: Member) -> Plan:
    following = Configuration(tuple(m for m in current.members if m.node_id != member.node_id))
    if not following.voters:
        return Plan(None, f"node {member.node_id} is the last voter and cannot be removed", ok=False)
    return Plan(following, f"node {member.node_id} is removed")


def _leader_stays(current: Configuration, following: Configuration, facts: Facts) -> str:
    """No damaged node would take over, so the advice to move the leader would lead nowhere."""
    flaw = _copies_flaw(current, following, facts.copies) if following.voters else None
    return flaw or f"node {facts.node_id} leads; let another one lead first: kvorum leader move"


def _replace(current: Configuration, member: Member, change: Change, facts: Facts) -> Plan:
    client, peer = change.client_endpoint or member.client_endpoint, change.peer_endpoint or member.peer_endpoint
    fresh = Member(member.node_id, client, peer, voter=False)
    if fresh == member:
        return Plan(None, f"the seat of node {member.node_id} waits for a new data directory already")
    following = with_member(current, fresh)
    if member.node_id == facts.node_id:
        return Plan(None, _leader_stays(current, following, facts), ok=False)
    if not following.voters:
        return Plan(None, f"node {member.node_id} is the last voter and cannot be replaced", ok=False)
    if member.node_id in facts.reachable and not change.force:
        text = f"node {member.node_id} is up; stop it before its seat is given to another data directory, or force it"
        return Plan(None, text, ok=False)
    flaw = _endpoint_flaw(current, member.node_id, client, peer)
    text = f"node {member.node_id} is a learner until its new data directory has caught up"
    return Plan(None, flaw, ok=False) if flaw else Plan(following, text)
