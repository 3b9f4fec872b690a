"""
Forms a cluster: the rule, and the empty node that follows it (cluster/DESIGN.md#bootstrap).

The first listed node forms the cluster once every listed node has answered and none holds data. The first configuration
lists those that answered, each with its data directory, as voters. So every cluster that can elect a leader is known to
a majority of the listed nodes. A second one cannot be formed, because that takes a majority without data.

With a `Backup`, the same rule decides when the cluster is formed from it instead (cluster/DESIGN.md#bootstrap).
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.core.cluster import Configuration
from kvorum.core.life import first_index_of, formed_by, make_cluster_id

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    import structlog

    from kvorum.consensus.base.frames import Members
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Incarnation, Index, NodeId

PATIENCE_S: Final = 2.0
"""A new cluster has this long to elect its first leader before another one may be formed."""

ALONE_PATIENCE_S: Final = 4.0
"""
A node that is listed alone has nobody to ask, so it listens for this long before it forms a cluster.

It may be a member that lost its disk, started with a list of only itself. Then the others call: a member dials another
one again at most 4 s after the last attempt (`peers.limits`), and mostly within 1 s.
"""


class Backup(Protocol):
    """What a new cluster is restored from."""

    @property
    def cluster_id(self) -> bytes | None:
        """The id of the cluster that `install` would form; None until a whole backup was read."""

    def prepare(self) -> str | None:
        """Begin or go on reading. Returns what to wait for; None once it is read, or if an empty cluster will do."""

    def install(self, members: Configuration) -> None:
        """Form the cluster from what was read."""

    def give_up(self) -> bool:
        """Drop what was read; returns whether nothing is left of it."""


@dataclass(slots=True)
class Listed:
    """The nodes that may form a cluster: those of the configuration file, or the wanted pods of a StatefulSet."""

    members: Configuration
    """All of them as voters, without incarnations."""
    birth_id: bytes
    """Equal for all nodes that may form a cluster together."""
    founder: NodeId | None = 0
    """The node that forms the cluster; None while the size of the StatefulSet is unknown."""
    without: frozenset[NodeId] = frozenset()
    """Nodes that will never start, according to an operator."""
    closed: bool = False
    """Whether the cluster asks from the start who somebody is (docs/security.md)."""
    has_record: bool = False
    """Whether a genesis record tells if a cluster was formed before. Then only a majority of the pods has to answer."""
    backup: Backup | None = None
    fixed_by: str = ""
    """The consensus algorithm, if it cannot change the members. Then every pod has to answer."""

    @property
    def alone(self) -> bool:
        """Whether nobody but callers can say that there is a cluster already; without a peer endpoint nobody calls."""
        members = self.members.members
        return len(members) == 1 and bool(members[0].peer_endpoint) and not self.has_record

    def expect(self, members: Configuration, founder: NodeId) -> None:
        """Set the wanted pods, once the size of the StatefulSet is known."""
        self.members, self.founder = members, founder


def obstacle(
    node_id: NodeId,
    listed: Listed,
    answers: Mapping[NodeId, bytes | None],
    *,
    patient: bool,
    caller: bytes | None = None,
) -> str | None:
    """
    What an empty node must wait for before it may form the cluster; None if nothing.

    Args:
        node_id: This node.
        listed: The nodes that may form it.
        answers: For each peer that has answered, the id of the cluster whose data it holds, or None if it holds no
            data.
        patient: Whether to wait a little longer for peers that have not answered.
        caller: The cluster whose members call this node, if there is one: they count it among them.
    """
    if existing := _existing_cluster(listed, answers, caller):
        return existing
    if listed.founder is None:
        return "the size of the StatefulSet"
    if node_id != listed.founder:
        return f"node {listed.founder} to form the cluster"
    silent = sorted({m.node_id for m in listed.members.members} - {node_id, *answers} - listed.without)
    if not silent:
        return "a few seconds to pass in which no member of another cluster calls" if patient and listed.alone else None
    return _silent_nodes(listed, silent, len(answers) + 1, patient=patient)


def _existing_cluster(listed: Listed, answers: Mapping[NodeId, bytes | None], caller: bytes | None) -> str | None:
    """What to wait for if there is a cluster already; None if there is no sign of one."""
    held = {peer: cluster for peer, cluster in answers.items() if cluster is not None}
    if len(set(held.values())) > 1:
        told = ", ".join(f"node {peer} to {cluster.hex()}" for peer, cluster in sorted(held.items()))
        return f"its peers to agree: they belong to different clusters ({told}); correct the list of endpoints"
    if held and listed.fixed_by:
        return (
            f"a seat in cluster {next(iter(held.values())).hex()}. A new pod or an empty volume never gets one, "
            f"because {listed.fixed_by} cannot change the members: docs/operations/raftos.md"
        )
    if held:
        return (
            f"the leader of cluster {next(iter(held.values())).hex()} to add this node. If the node is new: kvorum "
            "member add. If kvorum member list shows it at another endpoint: correct its entry in replica_endpoints. "
            "If most disks are lost for good, restore a new cluster from what is left: docs/operations/recover.md"
        )
    if caller is not None:
        return (
            f"the right list of nodes: members of cluster {caller.hex()} call this node, so it is one of them. Start "
            "it with the list and the --node-id that it has there. To make a new cluster here, remove it there first: "
            "kvorum member remove"
        )
    return None


def _silent_nodes(listed: Listed, silent: list[NodeId], empty_nodes: int, *, patient: bool) -> str | None:
    """What to wait for while some listed nodes have not answered; None if the cluster can be formed without them."""
    names = ", ".join(f"node {peer}" for peer in silent)
    if listed.fixed_by:
        return f"all pods, because {listed.fixed_by} cannot add a member later; {names} did not answer yet"
    quorum = len(listed.members.members) // 2 + 1
    if listed.has_record and empty_nodes >= quorum and not patient:
        return None
    if listed.has_record:
        return f"a majority of the pods; {names} did not answer yet"
    return (
        f"an answer from {names}: a cluster is formed only after every listed node has said that it holds no data. If "
        f"a node will never start, start this one with --form-without {silent[0]}; any data on that node is then "
        "given up"
    )


def first_configuration(
    node_id: NodeId, incarnation: Incarnation, listed: Listed, found: Mapping[NodeId, Incarnation]
) -> Configuration:
    """
    Nodes that have answered become voters.

    The first empty data directory that starts as one of the others joins in its place.
    """
    known = {**found, node_id: incarnation}
    return Configuration.of(
        replace(member, voter=member.node_id in known, incarnation=known.get(member.node_id, 0))
        for member in listed.members.members
    )


class Birth:
    """An empty node that looks for a cluster. Call `consider` regularly, and whenever a peer has told something new."""

    def __init__(
        self,
        consensus: Consensus,
        listed: Listed,
        first_index: Callable[[], Index],
        logger: structlog.typing.FilteringBoundLogger,
    ) -> None:
        """``listed`` may change until there is a cluster."""
        self._consensus = consensus
        self._standing = consensus.standing
        self.listed = listed
        self._first_index = first_index
        self._logger = logger
        self.waits_for = ""
        """What keeps this node out of a cluster; empty once it is in one."""
        self.claim: bytes | None = None
        """Id of the cluster to be formed, while it must first be written to the genesis record; see `recorded`."""
        self.empty: frozenset[NodeId] | None = None
        """
        With a `claim` for a restore: the pods that hold no data, if all wanted ones have said so.

        Safety: only then may it replace a recorded cluster. A pod that is silent may hold writes that the backup lacks.
        """
        self._recorded: bytes | None = None
        self._said = ""

    def consider(self) -> None:
        """Form the cluster if nothing prevents it."""
        consensus, standing = self._consensus, self._standing
        claim, self.claim, self.empty, self.waits_for = self.claim, None, None, ""
        if consensus.entrance.entering or standing.stopping or standing.stops_soon:
            return
        if not standing.holds_nothing:
            self._give_up_backup()
            return
        contacts = consensus.contacts
        answers: dict[NodeId, bytes | None] = {
            peer: greeting.cluster_id for peer, greeting in contacts.greetings.items() if not greeting.holds_nothing
        }
        found = {}
        for peer, (greeting, report) in contacts.linked().items():
            found[peer] = greeting.incarnation
            # Either of report and greeting may be the newer one.
            answers[peer] = greeting.cluster_id if report.has_data or not greeting.holds_nothing else None
        young = any(any(greeting.cluster_id) for greeting in contacts.greetings.values())
        patient = contacts.listened_s < (ALONE_PATIENCE_S if self.listed.alone else PATIENCE_S)
        if standing.machine is not None:
            # A cluster was formed, but has no leader yet. Form another one only if the nodes that answer cannot elect
            # one.
            there = {m.node_id for m in standing.members.members if m.voter and found.get(m.node_id) == m.incarnation}
            if patient or len(there) + 1 >= standing.members.quorum:
                return
        caller = contacts.other_cluster()
        why = obstacle(standing.node_id, self.listed, answers, patient=patient, caller=caller)
        if why is None and young and patient:
            why = "the new cluster to elect a leader"
        if caller is not None or any(answers.values()):
            self._give_up_backup()
        if why is None and self.listed.backup is not None:
            why = self.listed.backup.prepare()
        self.waits_for = why = why or self._form(claim, found)
        if why and not patient and why != self._said:
            self._said = why
            self._logger.info("this node holds no data and waits", waits_for=why)

    def _form(self, claim: bytes | None, found: Mapping[NodeId, Incarnation]) -> str:
        """Form the cluster with the empty peers that were found; or say why the genesis record does not allow it."""
        standing, listed, backup = self._standing, self.listed, self.listed.backup
        restored = backup and backup.cluster_id
        cluster_id = restored or claim
        cluster_id = cluster_id or make_cluster_id(self._first_index(), standing.incarnation, closed=listed.closed)
        if not listed.has_record or self._recorded == cluster_id:
            if backup and restored:
                backup.install(listed.members)
                return ""
            configuration = first_configuration(standing.node_id, standing.incarnation, listed, found)
            self._logger.info("forming a cluster", cluster_id=cluster_id.hex(), voters=configuration.voters)
            self._consensus.entrance.enter(cluster_id, configuration)
            return ""
        self.claim, empty = cluster_id, frozenset({standing.node_id, *found})
        if restored and all(member.node_id in empty for member in listed.members.members):
            self.empty = empty
        if self._recorded is None or formed_by(self._recorded) == standing.incarnation:
            return "the genesis record"
        before = f"cluster {self._recorded.hex()}, which was formed here before, as the genesis record says"
        if restored:
            return (
                f"an answer from every wanted pod, and from every member of {before}: a silent one may hold newer "
                f"data than the backup. So far these are empty: {', '.join(map(str, sorted(empty)))}. Start the "
                "others; to give their data up, delete the data of the record"
            )
        return (
            f"a member of {before}. If all its volumes are lost for good, restore a backup with the chart's value "
            "restore.from (docs/operations/recover.md); for a new, empty cluster, delete the data of the record"
        )

    def _give_up_backup(self) -> bool:
        """There is a cluster already. Returns whether the data directory has room for its state."""
        return self.listed.backup is None or self.listed.backup.give_up()

    def recorded(self, cluster_id: bytes) -> None:
        """The genesis record now holds this id: `claim`, or that of a cluster that was recorded before."""
        self._recorded = cluster_id
        self.consider()

    def invited(self, members: Members, peer: NodeId, incarnation: Incarnation) -> None:
        """
        Handle a peer's list of members: enter its cluster if this data directory is on it.

        Safety: a cluster that was just formed is entered only if the list comes from the directory that our own link
        finds at the peer's endpoint. A founder that has lost its disk may be forming another cluster, and counts this
        node as empty.
        """
        consensus, standing = self._consensus, self._standing
        seat = members.configuration.member(standing.node_id)
        if consensus.entrance.entering or standing.stopping or seat is None or seat.incarnation != standing.incarnation:
            return
        if not self._give_up_backup():
            return  # the peer repeats its list with every report
        greeting, report = consensus.contacts.greetings.get(peer), consensus.contacts.reports.get(peer)
        if members.index != first_index_of(members.cluster_id):
            consensus.entrance.join(members.cluster_id, members.configuration)
        elif greeting is None or greeting.incarnation != incarnation:
            return
        elif (
            standing.cluster_id is None
            # This node's cluster has no leader yet: leave it for that of the present founder, or for one that has
            # voted.
            or formed_by(members.cluster_id) == incarnation
            or (report is not None and report.has_data)
        ):
            consensus.entrance.enter(members.cluster_id, members.configuration)
