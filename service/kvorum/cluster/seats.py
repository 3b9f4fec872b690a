"""
Decides which members the leader changes by itself, from their reports, one at a time. Pure.

A member is a data directory, not a node id. An empty directory with the same node id is another server, which has
promised nothing. It joins as a learner, and so does a directory that was restored from an older copy (catalogue bugs 28
and 29).
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple

from kvorum.cluster.changes import Action, quorum_flaw, with_member
from kvorum.core.cluster import Configuration

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from kvorum.core.ids import Incarnation, NodeId


@dataclass(frozen=True, slots=True)
class Peer:
    """What the leader knows about the node that answers at a member's endpoint."""

    incarnation: Incarnation
    holds_nothing: bool = False
    leaving: bool = False
    doubted: bool = False
    caught_up: bool = False
    """It has had nearly all committed entries for a while."""
    predecessor_silent: bool = True
    """The directory that is the member, if it is another one, was not heard for a while."""


class Step(NamedTuple):
    """One change of the membership."""

    following: Configuration
    action: str
    node_id: NodeId
    why: str
    gives_up_copy: bool = False
    """The data directory of a voter can never be a member again."""


def next_step(
    configuration: Configuration,
    own: NodeId,
    peers: Mapping[NodeId, Peer],
    reachable: frozenset[NodeId],
    keeps_sound_copy: Callable[[Step], bool] = lambda _: True,
) -> Step | None:
    """
    The most urgent change that the cluster can commit now; None if there is nothing to change.

    Args:
        configuration: In force, committed.
        own: The leader.
        peers: By node id; only peers with a working link.
        reachable: Members heard just now, the leader included. A quorum of the next configuration must be among them.
        keeps_sound_copy: Whether the voters that remain after a step have one (`copies`).
    """
    steps = [
        step
        for member in configuration.members
        if member.node_id != own and (peer := peers.get(member.node_id)) is not None
        if (step := _step(configuration, member.node_id, peer)) is not None
    ]
    steps.sort(key=lambda step: (_ORDER.index(step.action), -step.node_id))
    possible = (step for step in steps if quorum_flaw(step.following, reachable) is None)
    return next((step for step in possible if not step.gives_up_copy or keeps_sound_copy(step)), None)


_ORDER = (Action.REPLACE, Action.REMOVE, Action.PROMOTE)


def _step(configuration: Configuration, node_id: NodeId, peer: Peer) -> Step | None:
    member = configuration.member(node_id)
    assert member is not None
    if member.incarnation != peer.incarnation:
        if peer.holds_nothing and (not member.incarnation or peer.predecessor_silent):
            why = "an empty data directory takes the seat, as a learner"
            learner = replace(member, voter=False, incarnation=peer.incarnation)
            return Step(with_member(configuration, learner), Action.REPLACE, node_id, why, member.voter)
        if not peer.holds_nothing and configuration.seats(node_id, peer.incarnation):
            # The cluster was formed by an earlier release, which records the directories later.
            return Step(
                configuration.with_incarnation(node_id, peer.incarnation), Action.REPLACE, node_id, "it came first"
            )
        return None
    if peer.doubted and member.voter:
        why = "it holds less than it has promised, so it was restored from an older copy: a learner until it caught up"
        return Step(with_member(configuration, replace(member, voter=False)), Action.REPLACE, node_id, why)
    if peer.leaving:
        following = Configuration(tuple(m for m in configuration.members if m.node_id != node_id))
        why = "it has asked to leave"
        return Step(following, Action.REMOVE, node_id, why, member.voter) if following.voters else None
    if peer.caught_up and not member.voter and not peer.doubted:
        return Step(
            with_member(configuration, replace(member, voter=True)), Action.PROMOTE, node_id, "it has caught up"
        )
    return None
