"""
Cores of a consensus algorithm without clock, disk or network: the caller decides what happens and when.

`transcript` and `simulation` use it. Every safety property is checked after every event.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import Entry, EntryBatch, EntryKind, HardState
from kvorum.core.machine import (
    AppliedUpTo,
    Apply,
    DropReads,
    LogCut,
    PeerGone,
    PeerReset,
    PeerWaits,
    Persist,
    Persisted,
    Proposed,
    ReadAsked,
    Received,
    Remind,
    Reminded,
    Role,
    Send,
    SendSnapshot,
    ServeReads,
    SnapshotInstalled,
    SnapshotSent,
    Ticked,
    TransferAsked,
)
from kvorum.core.ports import RecoveredLog
from kvorum.paxos.machine import PaxosMachine
from kvorum.raft.machine import RaftMachine, RaftSettings
from kvorum_sim.safety import CommittedLog, broken_promise, candidate_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum.core.machine import Effect, Event
    from kvorum.raft.messages import RaftMessage

BIRTH_TERM = 1
MACHINES: Final[dict[str, type[RaftMachine]]] = {"raft": RaftMachine, "paxos": PaxosMachine}
"""By the name of the algorithm."""


def _violated(what: str) -> NoReturn:
    raise AssertionError(what)


def member(node: int, *, voter: bool = True, incarnation: int = 0) -> Member:
    """A member with its usual endpoints."""
    return Member(node, f"node{node}:9090", f"node{node}:7090", voter, incarnation)


def static_configuration(voters: int, learners: int = 0, first_incarnation: int = 0) -> Configuration:
    """Voters 0, 1 ..., then learners; with recorded data directories if ``first_incarnation`` is given."""
    return Configuration.of(
        member(node, voter=node < voters, incarnation=first_incarnation and first_incarnation + node)
        for node in range(voters + learners)
    )


def birth_entry(configuration: Configuration) -> Entry:
    """Log entry 1, which is the same on every node."""
    return Entry.create(1, BIRTH_TERM, EntryKind.CONFIGURATION, 0, configuration.encode())


class Disk:
    """What is durable on one node, and what is being written. The core reads it as its `core.ports.Log`."""

    def __init__(self, hard_state: HardState, entries: Iterable[Entry]) -> None:
        self.hard_state = hard_state
        self.entries = list(entries)
        self.base = (0, 0)
        self.base_configurations: tuple[tuple[int, Configuration], ...] = ()
        self.under_way: deque[Persist] = deque()

    @property
    def last_index(self) -> int:
        """Index of the last durable entry."""
        return self.base[0] + len(self.entries)

    def entry(self, index: int) -> Entry:
        """One durable entry."""
        assert self.base[0] < index <= self.last_index, f"no entry {index} on this disk"
        return self.entries[index - self.base[0] - 1]

    def holds(self, index: int, term: int) -> bool:
        """Whether this entry is durable, in the log or in the state before its base."""
        return index <= self.base[0] or (index <= self.last_index and self.entry(index).term == term)

    def cut(self, index: int) -> None:
        """Forget entries up to ``index``."""
        if index <= self.base[0]:
            return
        configurations = [c for c in self.recovered_configurations() if c[0] <= index]
        term = self.entry(index).term
        del self.entries[: index - self.base[0]]
        self.base = (index, term)
        self.base_configurations = tuple(configurations[-1:])

    def reset(self, hard_state: HardState, base: tuple[int, int], configuration: tuple[int, Configuration]) -> None:
        """Continue after an installed snapshot."""
        assert not self.under_way, "the log is reset when everything before is durable"
        self.hard_state = hard_state
        self.entries = []
        self.base = base
        self.base_configurations = (configuration,)

    def recovered_configurations(self) -> list[tuple[int, Configuration]]:
        """The configuration at the base and all later ones."""
        return [
            *self.base_configurations,
            *((e.index, Configuration.decode(e.payload)) for e in self.entries if e.kind == EntryKind.CONFIGURATION),
        ]

    def read(self, first: int, last: int, bytes_max: int) -> list[Entry]:
        """See `core.ports.Log.read`."""
        base = self.base[0]
        assert base < first <= last <= self.last_index, f"read of {first} to {last} in {base + 1} to {self.last_index}"
        taken: list[Entry] = []
        size = 0
        for entry in self.entries[first - base - 1 : last - base]:
            taken.append(entry)
            size += len(entry.record)
            if size > bytes_max:
                break
        return taken

    def write_one(self) -> int:
        """Make the oldest write durable; returns its ticket."""
        persist = self.under_way.popleft()
        if persist.hard_state is not None:
            assert persist.hard_state.term >= self.hard_state.term, "the durable term fell"
            self.hard_state = persist.hard_state
        if persist.batch is not None:
            first = persist.batch.entries[0].index
            assert self.base[0] < first <= self.last_index + 1, "a gap in the log on disk"
            del self.entries[first - self.base[0] - 1 :]
            self.entries.extend(persist.batch.entries)
        return persist.ticket

    def recover(self) -> RecoveredLog:
        """What a restart finds: unfinished writes are lost."""
        self.under_way.clear()
        terms: list[tuple[int, int]] = []
        for entry in self.entries:
            if not terms or terms[-1][1] != entry.term:
                terms.append((entry.index, entry.term))
        configurations = tuple(self.recovered_configurations())
        return RecoveredLog(self.hard_state, *self.base, self.last_index, tuple(terms), configurations)


class Letter(NamedTuple):
    """A message under way between two data directories."""

    sender: int
    to: int
    message: RaftMessage
    sender_incarnation: int = 0
    to_incarnation: int = 0


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state of one node at some time."""

    applied: list[Entry]
    term: int
    configuration_index: int
    configuration: Configuration

    @property
    def index(self) -> int:
        """Index of its last entry."""
        return len(self.applied)


class Node:
    """One core with its disk and state machine; each restart creates a new core."""

    def __init__(
        self, node_id: int, disk: Disk, settings: RaftSettings, incarnation: int = 0, algorithm: str = "raft"
    ) -> None:
        self.node_id = node_id
        self._create = MACHINES[algorithm]
        self.incarnation = incarnation
        self.disk = disk
        self.settings = settings
        self.applied: list[Entry] = []
        self.durable_applied = 0
        self.machine: RaftMachine | None = None
        self.now = 0.0
        self.held: deque[Send] = deque()
        self.reported = 0
        self.unconfirmed: deque[int] = deque()
        self.served: dict[int, int] = {}
        self.dropped: list[int] = []

    def __repr__(self) -> str:
        return f"node {self.node_id}"

    def start(self) -> None:
        """Start from what is durable of the log and of the state machine."""
        del self.applied[self.durable_applied :]
        self.held.clear()
        self.unconfirmed.clear()
        self.reported = 0
        self.machine = self._create(
            self.node_id,
            self.disk.recover(),
            self.disk,
            self.settings,
            applied_index=self.durable_applied,
            now=self.now,
            base_time_ms=self.applied[-1].time_ms if self.applied else 0,
            incarnation=self.incarnation,
        )

    def crash(self) -> None:
        """Lose everything that is not durable."""
        self.machine = None
        self.disk.under_way.clear()
        self.held.clear()

    @property
    def core(self) -> RaftMachine:
        """The machine of a running node."""
        assert self.machine is not None, f"node {self.node_id} is down"
        return self.machine


class World:
    """The nodes and the letters between them."""

    def __init__(
        self,
        voters: int,
        learners: int = 0,
        settings: RaftSettings | None = None,
        first_incarnation: int = 0,
        algorithm: str = "raft",
        start_s: float = 0.0,
    ) -> None:
        self.algorithm = algorithm
        configuration = static_configuration(voters, learners, first_incarnation)
        first = birth_entry(configuration)
        self.settings = settings or RaftSettings()
        self.nodes = {
            each.node_id: Node(
                each.node_id, Disk(HardState(BIRTH_TERM), [first]), self.settings, each.incarnation, algorithm
            )
            for each in configuration.members
        }
        self.lost_disks: dict[tuple[int, int], Disk] = {}
        """Lost disks, by node and data directory. What they had acknowledged was durable on them."""
        self.wanted: list[tuple[int, int]] = []
        """Snapshots that leaders want to send: from, to."""
        self.letters: list[Letter] = []
        self.drawn = 0.5
        self.injected = False
        """Whether there were messages that no node had sent. Then a follower may be the first to commit."""
        self.auto_persist = False
        self.auto_confirm = True
        self.trace: Callable[[str], None] | None = None
        self.committed = CommittedLog(self._holds, _violated)
        self.committed.begin(1, BIRTH_TERM)
        self.applied: dict[int, bytes] = {}
        self.born: dict[tuple[int, int], tuple[bytes, int]] = {(1, BIRTH_TERM): (first.record, 0)}
        self.read_floors: dict[tuple[int, int], int] = {}
        for node in self.nodes.values():
            node.now = start_s
            node.start()

    # --- events -----------------------------------------------------------------------------------

    def feed(self, node_id: int, event: Event) -> list[Effect]:
        """Give one event to a node, carry out its effects and check every invariant."""
        node = self.nodes[node_id]
        if isinstance(event, ReadAsked):
            self.read_floors[node_id, event.request] = self.committed.last
        core = node.core
        commit_before, term_led = core.commit_index, core.term if core.role == Role.LEADER else 0
        effects = core.handle(event)
        if self.trace is not None and (effects or not isinstance(event, Ticked)):
            self.trace(f"{node_id} {show_event(event)}")
            for effect in effects:
                self.trace(f"  {show_effect(effect)}")
        for effect in effects:
            self._carry_out(node, effect)
        if core.commit_index > commit_before:
            # A leader that commits its own removal is no leader any more at the end of this event.
            led = core.role == Role.LEADER or core.term == term_led
            if self.injected and not led:
                self.committed.extend(core)
            self.committed.commit(node, core, commit_before, led=led)
        if core.role == Role.LEADER:
            self.committed.check_configurations(node, core)
        if self.auto_persist:
            self.persist(node_id)
        return effects

    def _carry_out(self, node: Node, effect: Effect) -> None:
        if isinstance(effect, Persist):
            self._check_entries(node, effect)
            node.disk.under_way.append(effect)
        elif isinstance(effect, Send):
            if effect.after <= node.reported:
                self._post(node, effect)
            else:
                node.held.append(effect)
        elif isinstance(effect, Apply):
            self._apply(node, effect)
        elif isinstance(effect, ServeReads):
            for request in effect.requests:
                floor = self.read_floors.pop((node.node_id, request))
                assert effect.index >= floor, f"read {request} served at {effect.index}, {floor} was committed"
                node.served[request] = effect.index
        elif isinstance(effect, DropReads):
            node.dropped.extend(effect.requests)
        elif isinstance(effect, SendSnapshot):
            if (node.node_id, effect.to) not in self.wanted:
                self.wanted.append((node.node_id, effect.to))
        elif not isinstance(effect, Remind) and effect.role == Role.LEADER:
            self.committed.elected(node, node.node_id, node.core)

    def _letter(self, node: Node, send: Send) -> Letter:
        to = self.nodes.get(send.to)
        return Letter(node.node_id, send.to, send.message, node.incarnation, to.incarnation if to else 0)

    def _post(self, node: Node, send: Send) -> None:
        """Send a message; what it promises must be durable (catalogue bugs 2 and 59)."""
        message, disk = send.message, node.disk
        candidate = candidate_of(message, node.node_id, send.to)
        wrong = broken_promise(message, candidate, disk.hard_state, disk.last_index)
        assert not wrong, f"{node!r} sends {wrong}"
        self.letters.append(self._letter(node, send))

    def _apply(self, node: Node, apply: Apply) -> None:
        for entry in apply.batch.entries:
            assert entry.index == len(node.applied) + 1, "applied out of order"
            assert node.disk.entry(entry.index) == entry, "applied something else than is durable"
            assert not node.applied or entry.time_ms >= node.applied[-1].time_ms, "entry times never fall"
            record = self.applied.setdefault(entry.index, entry.record)
            assert record == entry.record, f"two nodes applied different entries at {entry.index}"
            node.applied.append(entry)
        node.unconfirmed.append(len(node.applied))
        if self.auto_confirm:
            self.confirm(node.node_id)

    # --- invariants -------------------------------------------------------------------------------

    def _check_entries(self, node: Node, persist: Persist) -> None:
        """Log matching: entries with the same index and term are equal, and so are all entries before them."""
        if persist.batch is None:
            return
        first = persist.batch.entries[0]
        previous = node.core.log.term_at(first.index - 1)
        for entry in persist.batch.entries:
            made = self.born.setdefault((entry.index, entry.term), (entry.record, previous))
            assert made == (entry.record, previous), f"log matching broken at {entry.index}/{entry.term}"
            previous = entry.term

    def _holds(self, each: Member, index: int, term: int) -> bool:
        """Whether an entry is durable on a member's disk, or was before the disk was lost."""
        disk = self.lost_disks.get((each.node_id, each.incarnation))
        if disk is None and each.node_id in self.nodes:
            disk = self.nodes[each.node_id].disk
        return disk is not None and disk.holds(index, term)

    # --- what the outside does --------------------------------------------------------------------

    def persist(self, node_id: int, count: int | None = None) -> None:
        """Finish writes, oldest first: all of them, or ``count``."""
        node = self.nodes[node_id]
        done = 0
        while node.disk.under_way and done != count:
            node.reported = node.disk.write_one()
            done += 1
            self.feed(node_id, Persisted(node.reported))
            while node.held and node.held[0].after <= node.reported:
                self._post(node, node.held.popleft())

    def confirm(self, node_id: int) -> None:
        """The state machine has applied the oldest group that it was given."""
        node = self.nodes[node_id]
        if node.unconfirmed:
            self.feed(node_id, AppliedUpTo(node.unconfirmed.popleft()))

    def tick(self, node_id: int, elapsed_s: float) -> None:
        """Let time pass on one node."""
        node = self.nodes[node_id]
        node.now += elapsed_s
        if node.machine is not None:
            self.feed(node_id, Ticked(node.now, self.drawn))

    def deliver(self, letter: Letter) -> None:
        """Deliver a letter, encoded as on the wire, unless the node is down."""
        node = self.nodes.get(letter.to)
        if node is None or node.machine is None or not self._is_admitted(node, letter):
            return
        if node.machine is not None:
            wire = b"".join(node.machine.encode(letter.message))
            self.feed(letter.to, Received(letter.sender, node.machine.decode(wire)))

    @staticmethod
    def _is_admitted(node: Node, letter: Letter) -> bool:
        """Answers count only if they come from the data directory recorded for that member (catalogue bug 74)."""
        if letter.to_incarnation != node.incarnation:
            return False
        seat = node.core.configuration.member(letter.sender)
        if seat is None or not node.core.counts_sender(letter.message):
            return True
        return seat.incarnation in (0, letter.sender_incarnation)

    def join(self, node_id: int, incarnation: int) -> None:
        """Start this node with an empty data directory; its old data is lost."""
        old = self.nodes.get(node_id)
        if old is not None:
            self.lost_disks[node_id, old.incarnation] = old.disk
        self.nodes[node_id] = Node(node_id, Disk(HardState(), ()), self.settings, incarnation, self.algorithm)
        self.nodes[node_id].start()

    def change(self, node_id: int, configuration: Configuration) -> None:
        """A leader proposes a configuration."""
        self.feed(node_id, Proposed([configuration.encode()], 0, EntryKind.CONFIGURATION))

    def cut_log(self, node_id: int, index: int) -> None:
        """Make the state machine of a node durable up to ``index`` and cut its log there."""
        node = self.nodes[node_id]
        node.durable_applied = max(node.durable_applied, index)
        self.feed(node_id, LogCut(index))
        node.disk.cut(index)

    def take_snapshot(self, node_id: int) -> Snapshot:
        """The present state of a node."""
        node = self.nodes[node_id]
        index = len(node.applied)
        return Snapshot(list(node.applied), node.core.term_at(index), *node.core.configuration_at(index))

    def install(self, node_id: int, snapshot: Snapshot) -> bool:
        """Offer a snapshot to a node; False if it does not want it."""
        node = self.nodes[node_id]
        if node.machine is None or not node.core.accepts_snapshot(snapshot.index, snapshot.term):
            return False
        self.persist(node_id)
        if not node.core.accepts_snapshot(snapshot.index, snapshot.term):
            return False
        assert len(node.applied) <= snapshot.index, "the state would go back"
        assert node.applied == snapshot.applied[: len(node.applied)], "a snapshot of another history"
        node.disk.reset(
            HardState(node.core.term, node.core.voted_for),
            (snapshot.index, snapshot.term),
            (snapshot.configuration_index, snapshot.configuration),
        )
        node.applied = list(snapshot.applied)
        node.durable_applied = snapshot.index
        node.unconfirmed.clear()
        time_ms = snapshot.applied[-1].time_ms
        self.feed(
            node_id,
            SnapshotInstalled(
                snapshot.index, snapshot.term, snapshot.configuration_index, snapshot.configuration, time_ms
            ),
        )
        return True

    def stream(self, node_id: int, to: int, *, fails: bool = False) -> None:
        """Send one of the wanted snapshots, or let that fail."""
        self.wanted.remove((node_id, to))
        if self.nodes[node_id].machine is None:
            return
        index = 0
        if not fails and to in self.nodes:
            snapshot = self.take_snapshot(node_id)
            if self.install(to, snapshot):
                index = snapshot.index
        self.feed(node_id, SnapshotSent(to, index))

    def crash(self, node_id: int) -> None:
        """Stop a node; letters that it sent may still arrive."""
        disk = self.nodes[node_id].disk
        for persist in disk.under_way:
            for entry in persist.batch.entries if persist.batch is not None else ():
                if entry.term > disk.hard_state.term:
                    # The term of a single voter that was never durable may be used again.
                    self.born.pop((entry.index, entry.term), None)
        self.nodes[node_id].crash()

    def restart(self, node_id: int) -> None:
        """Start a stopped node from what is durable."""
        self.nodes[node_id].start()

    def leader(self) -> RaftMachine | None:
        """The leader of the highest term, if any."""
        leaders = [node.machine for node in self.nodes.values() if node.machine and node.machine.role == Role.LEADER]
        return max(leaders, key=lambda machine: machine.term, default=None)


# --- readable forms -------------------------------------------------------------------------------


def show_entry(entry: Entry) -> str:
    """index/term and what it is."""
    if entry.kind == EntryKind.NOOP:
        what = "no-op"
    elif entry.kind == EntryKind.CONFIGURATION:
        what = "configuration"
    elif len(entry.payload) > 16:
        what = f"{len(entry.payload)} B"
    else:
        what = entry.payload.decode()
    return f"{entry.index}/{entry.term} {what}"


def show_entries(entries: Iterable[Entry]) -> str:
    """Entries in brackets."""
    return "[" + ", ".join(show_entry(entry) for entry in entries) + "]"


def show_message(message: RaftMessage) -> str:
    """Message kind, then the fields that say something."""
    name = type(message).__name__
    fields = []
    for field, value in message.fields():
        if field == "term":
            continue
        if value is False or value is None:
            continue
        if field.startswith("hint_") and not value and not getattr(message, "rejected", False):
            continue
        if field == "batch":
            assert isinstance(value, EntryBatch)
            fields.append(f"entries={show_entries(value.entries)}")
        elif value is True:
            fields.append(field)
        else:
            fields.append(f"{field}={value}")
    return " ".join((f"{name} term={message.term}", *fields))


def show_event(event: Event) -> str:
    """One line."""
    if isinstance(event, Received):
        return f"received from {event.sender}: {show_message(event.message)}"
    if isinstance(event, Ticked):
        return f"ticked at {event.now * 1000:.0f} ms"
    if isinstance(event, Persisted):
        return f"persisted #{event.ticket}"
    if isinstance(event, AppliedUpTo):
        return f"applied up to {event.index}"
    if isinstance(event, ReadAsked):
        return f"asked for read {event.request}"
    if isinstance(event, Proposed) and event.kind == EntryKind.CONFIGURATION:
        return f"was proposed: {show_configuration(Configuration.decode(event.payloads[0]))}"
    if isinstance(event, TransferAsked):
        return f"was asked to hand over to {'anyone' if event.target is None else event.target}"
    if isinstance(event, LogCut):
        return f"cut its log up to {event.index}"
    if isinstance(event, SnapshotSent):
        return f"sent a snapshot to {event.peer}: {f'up to {event.index}' if event.index else 'failed'}"
    if isinstance(event, SnapshotInstalled):
        return f"installed a snapshot up to {event.index}/{event.term}, {show_configuration(event.configuration)}"
    if isinstance(event, Proposed):
        return f"was proposed: {', '.join(payload.decode() for payload in event.payloads)}"
    if isinstance(event, PeerGone | PeerWaits | Reminded):
        return repr(event)
    assert isinstance(event, PeerReset)
    return f"has its link to {event.peer} {'up' if event.reachable else 'down'}"


def show_configuration(configuration: Configuration) -> str:
    """Node ids; learners end with l, recorded data directories follow a #."""
    words = [
        f"{each.node_id}{'' if each.voter else 'l'}{f'#{each.incarnation}' if each.incarnation else ''}"
        for each in configuration.members
    ]
    return f"configuration {' '.join(words)}"


def show_effect(effect: Effect) -> str:
    """One line."""
    if isinstance(effect, Persist):
        parts = [f"persist #{effect.ticket}"]
        if effect.hard_state is not None:
            parts.append(f"term={effect.hard_state.term} vote={effect.hard_state.voted_for}")
        if effect.batch is not None:
            parts.append(show_entries(effect.batch.entries))
        return " ".join(parts)
    if isinstance(effect, Send):
        after = f" after #{effect.after}" if effect.after else ""
        return f"send to {effect.to}: {show_message(effect.message)}{after}"
    if isinstance(effect, Apply):
        return f"apply {show_entries(effect.batch.entries)}"
    if isinstance(effect, ServeReads):
        return f"serve reads {', '.join(map(str, effect.requests))} at {effect.index}"
    if isinstance(effect, DropReads):
        return f"drop reads {', '.join(map(str, effect.requests))}"
    if isinstance(effect, Remind):
        return "remind"
    if isinstance(effect, SendSnapshot):
        return f"send a snapshot to {effect.to}"
    leader = "nobody" if effect.leader is None else effect.leader
    return f"now {effect.role} in term {effect.term}, leader {leader}: {effect.reason}"
