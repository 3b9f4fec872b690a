"""
Raises the cluster version (`core.cluster_version`) once every member can apply what it allows.

Each node says in the handshake which version it can apply, and up to which its operator lets the cluster rise. The
leader appends the entry; an open seat has nobody who would have to apply it. After the rise an earlier release is not
let in any more (`cluster.peers.Peers.admit`). Nobody holds the version below `FLOOR`.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from kvorum import __version__
from kvorum.core.cluster_version import FLOOR, NEWEST, encode_version
from kvorum.core.entries import EntryKind

if TYPE_CHECKING:
    from collections.abc import Callable

    import structlog

    from kvorum.consensus.base.contacts import Contacts
    from kvorum.consensus.base.standing import Standing
    from kvorum.core.cluster import Member
    from kvorum.core.ids import Index, NodeId, Term
    from kvorum.core.ports import Greeting


def _series(release: str) -> tuple[int, ...]:
    """The major and the minor number."""
    return tuple(map(int, re.findall(r"\d{1,9}", release)[:2]))


def age_flaw(greeting: Greeting) -> str | None:
    """Why a node is too old: only the previous release, the next lower minor number, runs beside this one."""
    major, minor = _series(__version__)
    if _series(greeting.version) < (major, minor - 1):
        return (
            f"node {greeting.node_id} runs release {greeting.version}, and {__version__} runs only beside "
            f"{major}.{minor - 1} or later: upgrade all nodes one release at a time, or stop all nodes and start them "
            f"with {__version__} (docs/operations/upgrade.md#skip-a-release)"
        )
    return None


def release_flaw(greeting: Greeting, risen: int) -> str | None:
    """Why a node cannot take part in a cluster that has risen to a version."""
    if greeting.applies >= risen:
        return None
    return (
        f"this cluster has risen to version {risen}, and release {greeting.version} of node {greeting.node_id} knows "
        f"up to {greeting.applies}: run a release there that the other members run"
    )


class Versions:
    """The keeper of the cluster version, which raises it once every member can apply what it allows."""

    def __init__(
        self,
        standing: Standing,
        contacts: Contacts,
        propose: Callable[[int, bytes], None],
        logger: structlog.typing.FilteringBoundLogger,
        *,
        own_max: int,
    ) -> None:
        """``propose`` appends an entry as the leader; ``own_max`` bounds the version, as far as this node is asked."""
        self._standing = standing
        self._contacts = contacts
        self._propose = propose
        self._logger = logger
        self._own_max = own_max
        self._proposed: tuple[Term, Index] = (0, 0)

    def rise(self) -> bool:
        """On a leader that may change the members: raise the version if that is due; whether a rise is under way."""
        standing, machine = self._standing, self._standing.machine
        assert machine is not None
        term, index = self._proposed
        if term == machine.term and standing.applied_index < index:
            return True
        if standing.cluster_version >= NEWEST:
            return False
        version = max(FLOOR, min(self._bound(member)[0] for member in machine.configuration.members))
        if version <= standing.cluster_version:
            return False
        self._proposed = machine.term, machine.last_index + 1
        self._logger.info("the cluster version rises", version=version, index=machine.last_index + 1)
        self._propose(EntryKind.CLUSTER_VERSION, encode_version(version))
        return True

    def status(self) -> dict[str, dict[str, str]]:
        """For the status page."""
        held_back = {str(node_id): why for node_id, why in self.held_back_by().items()}
        return {"cluster_version_held_back_by": held_back} if held_back else {}

    def held_back_by(self) -> dict[NodeId, str]:
        """Members that keep the version below the newest one that this release knows, each with the reason."""
        if self._standing.machine is None or self._standing.cluster_version >= NEWEST:
            return {}
        bounds = {member.node_id: self._bound(member) for member in self._standing.members.members}
        return {node_id: why for node_id, (version, why) in bounds.items() if version < NEWEST}

    def _bound(self, member: Member) -> tuple[int, str]:
        """Up to which version a member lets the cluster rise, and why no further."""
        if member.node_id == self._standing.node_id:
            return self._own_max, "its cluster.version_max"
        greeting = self._contacts.greetings.get(member.node_id)
        if greeting is None:
            if not member.incarnation:
                return NEWEST, ""
            return 0, "it does not answer, or its peers refuse it"
        if greeting.applies < NEWEST:
            return greeting.applies, f"it runs release {greeting.version}, which knows up to {greeting.applies}"
        return min(greeting.allows, NEWEST), "its cluster.version_max"
