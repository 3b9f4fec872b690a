"""
Checks everything that must always hold, after every event of every node.

The inspector keeps its own record: who led which term, who voted for whom, and which entries are committed. It doesn't
trust a node about what is durable, but asks the `disk.Shadow`. Each check only looks at what changed.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NoReturn, Protocol

from kvorum.core.cluster import Configuration
from kvorum.core.cluster_version import BASE, FLOOR, decode_version
from kvorum.core.entries import HEADER_BYTES, EntryKind
from kvorum.core.limits import UNCOMMITTED_BYTES_MAX
from kvorum.core.machine import LogCut, Role, SnapshotInstalled
from kvorum_sim.probes import Probe
from kvorum_sim.safety import CommittedLog, broken_promise, candidate_of

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable

    from kvorum.core.cluster import Member
    from kvorum.core.entries import Entry
    from kvorum.core.ids import Incarnation, Index, NodeId, Term
    from kvorum.core.machine import Event, Send
    from kvorum_sim.disk import Shadow
    from kvorum_sim.process import Process

HELD_SENDS_MAX: Final = 100_000
"""Most messages that may wait for the disk; far more than a slow disk causes."""


class Disks(Protocol):
    """What the inspector needs from its world."""

    probes: Counter[str]

    def shadows(self, member: Member) -> list[Shadow]:
        """
        What is durable on a member's disk, whether its node runs or not.

        A lost disk counts as long as the configuration names it: what it acknowledged was true.
        """
        ...


@dataclass(slots=True)
class _Seen:
    """A machine as it was after its last event."""

    process: Process
    term: Term
    vote: NodeId | None
    commit: Index
    last: Index
    role: str
    applied: Index
    configurations: int
    newest_configuration: Index


class Inspector:
    """
    Checks the nodes of one cluster.

    Args:
        disks: The world.
        violated: Ends the run with this message.
    """

    def __init__(self, disks: Disks, violated: Callable[[str], NoReturn]) -> None:
        self._disks = disks
        self._violated = violated
        self._seen: dict[NodeId, _Seen] = {}
        self.has_led = False
        """Whether this cluster has had a leader."""
        self._spoken: dict[tuple[Incarnation, Term], NodeId] = {}
        """By incarnation and term: the candidate it voted for."""
        self.committed = CommittedLog(
            lambda member, index, term: any(shadow.term_at(index) == term for shadow in disks.shadows(member)), violated
        )
        self._hashes: dict[Index, str] = {}
        self.configurations: list[tuple[Index, Configuration]] = []
        """Committed configurations, ascending."""
        self._raised: dict[Index, int] = {}
        """The entries that raise the cluster version, and to which."""
        self.checks = 0
        """How many events were checked."""

    # --- a life begins ---

    def joined(self, process: Process, machine: Any) -> None:
        """A node has started."""
        incarnation = process.disk.incarnation
        if (spoken := self._spoken.get((incarnation, machine.term))) is not None and machine.voted_for != spoken:
            self._violated(f"{process!r} spoke for node {spoken} in term {machine.term} and has forgotten it")
        highest = max((term for inc, term in self._spoken if inc == incarnation), default=0)
        if machine.term < highest:
            self._violated(f"{process!r} spoke in term {highest} and comes back in term {machine.term}")
        applied, base = process.executor.applied_index, machine.log.base_index
        if not self.committed.last and base:
            # The cluster has just formed: its log begins with the first configuration, which isn't applied.
            self.committed.begin(base, machine.log.base_term)
            self.configurations = [(base, machine.configuration)]
        if applied < base:
            self._violated(f"{process!r} comes back with {applied} applied, and its log begins behind {base}: a gap")
        self.committed.compare(process, machine, base, machine.commit_index)
        if machine.commit_index > self.committed.last:
            self._violated(f"{process!r} comes back with {machine.commit_index} applied, which was never committed")
        self._seen[process.node_id] = _Seen(
            process, machine.term, machine.voted_for, machine.commit_index, machine.last_index, machine.role, 0, 0, 0
        )

    def forget(self, incarnation: Incarnation) -> None:
        """A directory was replaced by an older copy, which may not know its later votes."""
        for known in [known for known in self._spoken if known[0] == incarnation]:
            del self._spoken[known]

    # --- after every event ---

    def handled(self, process: Process, machine: Any, event: Event) -> None:
        """Check what one event changed."""
        self.checks += 1
        seen = self._seen[process.node_id]
        term, vote, commit, last = machine.term, machine.voted_for, machine.commit_index, machine.last_index
        if term < seen.term:
            self._violated(f"{process!r} went from term {seen.term} back to {term} on {event!r}")
        if term == seen.term and seen.vote is not None and vote != seen.vote:
            self._violated(f"{process!r} changed its vote of term {term} from {seen.vote} to {vote} on {event!r}")
        if commit < seen.commit:
            self._violated(f"{process!r} took its commit index from {seen.commit} back to {commit} on {event!r}")
        applied = process.executor.applied_index
        if applied < seen.applied:
            self._violated(f"{process!r} took its applied index from {seen.applied} back to {applied}")
        # After an installed snapshot the state machine is ahead of the log for a moment.
        if not machine.log.base_index <= commit <= last:
            self._violated(
                f"{process!r}: base {machine.log.base_index} <= commit {commit} <= last {last} does not hold"
            )
        kind = type(event)
        if kind is SnapshotInstalled:
            self._installed(process, machine, seen)
        elif kind is LogCut:
            self._disks.probes[Probe.LOG_CUT] += 1
        elif last < seen.last:
            self._disks.probes[Probe.TAIL_OVERWRITTEN] += 1
        if machine.role != seen.role or term != seen.term:
            self._role_changed(process, machine, seen)
        if commit > seen.commit:
            # A leader that commits its own removal is no leader any more at the end of this event.
            self._committed(process, machine, seen.commit, led=Role.LEADER in (machine.role, seen.role))
        if len(machine.configurations) != seen.configurations:
            # If the list grew and shrank in one event, its length is the same and nothing in it is new.
            self._configured(process, machine, seen)
        if machine.uncommitted_bytes > UNCOMMITTED_BYTES_MAX:
            self._violated(f"{process!r} holds {machine.uncommitted_bytes} uncommitted bytes")
        seen.term, seen.vote, seen.commit, seen.last = term, vote, commit, last
        seen.role, seen.applied, seen.configurations = machine.role, applied, len(machine.configurations)

    def _installed(self, process: Process, machine: Any, seen: _Seen) -> None:
        """A snapshot replaced the log: it must contain only committed entries."""
        self._disks.probes[Probe.SNAPSHOT_INSTALLED] += 1
        base = machine.log.base_index
        if base > self.committed.last or machine.log.base_term != self.committed.term_at(base):
            self._violated(f"{process!r} installed a snapshot up to {base}, which was never committed")
        if process.executor.applied_index < base:
            self._violated(f"{process!r} installed a snapshot up to {base}, but shows {process.executor.applied_index}")
        if seen.last > seen.commit:
            self._disks.probes[Probe.SNAPSHOT_OVER_TAIL] += 1

    def _role_changed(self, process: Process, machine: Any, seen: _Seen) -> None:
        if machine.role != Role.LEADER:
            if seen.role == Role.CANDIDATE:
                self._disks.probes[Probe.ELECTION_LOST] += 1
            elif seen.role == Role.LEADER:
                self._disks.probes[Probe.LEADER_DEPOSED] += 1
            return
        self.has_led = True
        self.committed.elected(process, (process.node_id, process.disk.incarnation), machine)

    def _committed(self, process: Process, machine: Any, before: Index, *, led: bool) -> None:
        known = self.committed.last
        holders = self.committed.commit(process, machine, before, led=led)
        if holders and machine.log.term_at(known + 1) != machine.term:
            self._disks.probes[Probe.OLD_TERM_COMMITTED] += 1
        if holders and process.node_id not in holders:
            self._disks.probes[Probe.COMMIT_BEFORE_OWN_SYNC] += 1

    def _configured(self, process: Process, machine: Any, seen: _Seen) -> None:
        self.committed.check_configurations(process, machine)
        newest = machine.configurations[-1][0] if machine.configurations else 0
        if newest < seen.newest_configuration:
            self._disks.probes[Probe.CONFIGURATION_ROLLED_BACK] += 1
        seen.newest_configuration = newest

    # --- what leaves ---

    def sending(self, process: Process, send: Send) -> None:
        """Check that everything a message promises is durable."""
        log, ticket_base = process.log, process.consensus.manager._ticket_base  # noqa: SLF001
        if send.after + ticket_base > log.durable_ticket and send.after:
            self._violated(f"{process!r} sends {send!r} before its ticket is durable ({log.durable_ticket})")
        shadow, message = process.disk.log.shadow, send.message
        candidate = candidate_of(message, process.node_id, send.to)
        if wrong := broken_promise(message, candidate, shadow.hard_state, shadow.last_index):
            self._violated(f"{process!r} sends {wrong}")
        if candidate is not None:
            spoken = self._spoken.setdefault((process.disk.incarnation, message.term), candidate)
            if spoken != candidate:
                self._violated(f"{process!r} votes for node {candidate} in term {message.term} after node {spoken}")
            if process.disk.boots > 1:
                self._disks.probes[Probe.VOTE_AFTER_RESTART] += 1

    # --- what is applied ---

    def applied(self, process: Process, entries: list[Entry]) -> None:
        """Check that the entries a state machine applies are committed, and remember configurations among them."""
        if entries[-1].index > self.committed.last:
            self._violated(f"{process!r} applies {entries[-1]!r}, which nobody has committed")
        rules = max((version for at, version in self._raised.items() if at < entries[0].index), default=BASE)
        if process.executor.cluster_version != rules:
            held = process.executor.cluster_version
            self._violated(f"{process!r} applies {entries[0]!r} by the rules of cluster version {held}, not {rules}")
        for entry in entries:
            if entry.term != self.committed.term_at(entry.index):
                self._violated(
                    f"{process!r} applies {entry!r}; committed is one of {self.committed.term_at(entry.index)}"
                )
            if entry.kind == EntryKind.CLUSTER_VERSION:
                self._rose(process, entry)
            if entry.kind == EntryKind.CONFIGURATION and (
                not self.configurations or self.configurations[-1][0] < entry.index
            ):
                self.configurations.append((entry.index, Configuration.decode(entry.record, HEADER_BYTES)))
        if len(process.consensus.manager._held) > HELD_SENDS_MAX:  # noqa: SLF001 - a bound is judged from outside
            self._violated(f"{process!r} holds back {len(process.consensus.manager._held)} messages")  # noqa: SLF001

    def _rose(self, process: Process, entry: Entry) -> None:
        self._raised[entry.index] = version = decode_version(entry.record, HEADER_BYTES)
        if process.earlier and version > FLOOR:
            self._violated(f"{process!r} is given {entry!r}, which its earlier release cannot read")
        self._disks.probes[Probe.VERSION_RAISED] += 1

    def hashed(self, process: Process, index: Index, digest: str) -> None:
        """Check that all nodes have the same state at the same index."""
        if self._hashes.setdefault(index, digest) != digest:
            self._violated(f"{process!r} shows another state at index {index} than another node did")

    # --- at rest ---

    def recheck(self, processes: list[Process]) -> None:
        """At the end, compare every log with all committed entries."""
        for process in processes:
            machine: Any = process.consensus.standing.machine
            self.committed.compare(process, machine, machine.log.base_index, self.committed.last)
            if machine.commit_index != self.committed.last:
                self._violated(
                    f"{process!r} rests at {machine.commit_index} of {self.committed.last} committed entries"
                )
