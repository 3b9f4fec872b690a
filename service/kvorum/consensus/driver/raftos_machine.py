"""
raftos as a consensus algorithm, for those who want to try it; ``make raftos`` installs it.

raftos elects leaders, replicates entries and decides what is committed. kvorum's log, links and clock take the place of
its files, its datagrams and its event loop, which do not work on current Python. Two of its rules are changed, because
it would stop for good: a leader commits entries of earlier terms too, and waits for an answer before it sends more.

Safety: none. raftos forgets votes, counts late ones and erases committed entries, so acknowledged writes can be lost
(docs/operations/engines.md).
"""

from __future__ import annotations

from collections import Counter, deque
from contextlib import suppress
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

import msgpack
from raftos.conf import configure
from raftos.state import Candidate, Follower, Leader, State, validate_commit_index
from raftos.timer import Timer

from kvorum.core import machine as core
from kvorum.core.entries import Entry, EntryBatch, EntryKind, HardState, create_entries, entry_bytes, parse_records
from kvorum.core.errors import RemoteError, StartupError

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from kvorum.core.algorithms import AlgorithmSettings
    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import Index, NodeId, Term, Ticket
    from kvorum.core.machine import Effect, Event
    from kvorum.core.ports import Log, RecoveredLog


class _Loop:
    """The event loop that raftos sees: its coroutines, none of which waits, run at once; its timers run on ticks."""

    def __init__(self, now: float) -> None:
        self.now = now
        self._timers: dict[Callable[[], None], float] = {}

    def run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        with suppress(StopIteration):
            coroutine.send(None)

    create_task = run

    def call_later(self, delay: float, callback: Callable[[], None]) -> SimpleNamespace:
        self._timers[callback] = self.now + delay
        return SimpleNamespace(cancel=lambda: self._timers.pop(callback, None))

    def advance(self, now: float) -> None:
        self.now = now
        for callback, due in list(self._timers.items()):
            if due <= now and self._timers.pop(callback, None) is not None:
                callback()


class _HardState(dict[str, Any]):
    """Term and vote; every change goes to kvorum's log."""

    exists = dict.__contains__
    term = property(lambda self: self["term"])
    voted_for = property(lambda self: self["voted_for"])

    def __init__(self, known: HardState, persist: Callable[[], None]) -> None:
        super().__init__(known._asdict())
        self._persist = persist

    def update(self, changes: dict[str, Any]) -> None:  # type: ignore[override]
        super().update(changes)
        self._persist()


class _Log:
    """raftos's log, with the entries and indexes of kvorum's."""

    def __init__(self, recovered: RecoveredLog, log: Log, applied: Index, persist: Callable[[Entry], None]) -> None:
        self.base, self.base_term = recovered.base_index, recovered.base_term
        self.entries: list[Entry] = []
        while self.last_log_index < recovered.last_index:
            self.entries += log.read(self.last_log_index + 1, recovered.last_index, 1024 * 1024)
        self.last_applied = self.commit_index = applied
        self.next_index: dict[str, Index] = {}
        self.match_index: dict[str, Index] = {}
        self._persist = persist

    last_log_index = property(lambda self: self.base + len(self.entries))
    last_log_term = property(lambda self: self[self.last_log_index]["term"])

    def __getitem__(self, index: Index) -> dict[str, Any]:
        if index <= self.base:
            return {"term": self.base_term if index == self.base else -1}
        entry = self.entries[index - self.base - 1]
        return {"term": entry.term, "command": entry}

    def write(self, _: Term, command: Entry | bytes) -> None:
        entry = command if isinstance(command, Entry) else parse_records(command)[0]  # a leader sends records
        if entry.index != self.last_log_index + 1:
            raise ValueError(entry.index)
        self.entries.append(entry)
        self._persist(entry)

    def erase_from(self, index: Index) -> None:
        """Raftos does this to committed entries too. On disk, the next entry replaces what is erased here."""
        del self.entries[max(0, index - self.base - 1) :]
        self.commit_index = min(self.commit_index, self.last_log_index)

    def cut(self, index: Index) -> None:
        if self.base < index <= self.last_log_index:
            self.base_term = self[index]["term"]
            del self.entries[: index - self.base]
            self.base = index


class _Leader(Leader):  # type: ignore[misc]
    """raftos's leader, which goes on after a failover, and waits for answers before it sends more."""

    def start(self) -> None:
        self.owed: Counter[str] = Counter()
        """Answers that are under way. Without this, raftos sends more and more, and each repetition erases entries."""
        super().start()

    def update_commit_index(self) -> None:
        """What a majority holds is committed, with everything before it, if it is of this term."""
        held = sorted((self.log.last_log_index, *self.log.match_index.values()), reverse=True)
        index = held[len(held) // 2]
        if index > self.log.commit_index and self.log[index]["term"] == self.storage.term:
            self.log.commit_index = index

    async def append_entries(self, destination: str | None = None) -> None:
        """Send the next entry to one follower, or a heartbeat to all."""
        for peer in [destination] if destination else self.state.cluster:
            # Nothing helps a follower that needs entries which have left the log.
            if not (destination and self.owed[peer]) and self.log.next_index[peer] > self.log.base:
                self.owed[peer] += 1
                await super().append_entries(peer)

    def on_receive_append_entries_response(self, data: dict[str, Any]) -> None:
        self.owed[data["sender"]] = max(0, self.owed[data["sender"]] - 1)
        super().on_receive_append_entries_response(data)


_ROLES: Final = {_Leader: core.Role.LEADER, Candidate: core.Role.CANDIDATE}
_apply_committed: Final = validate_commit_index(lambda _: None)  # by itself, raftos waits for the next message


class RaftosMachine(State):  # type: ignore[misc]
    """A node of raftos as a `core.machine.Machine`, without snapshots, transfers and changes of the members."""

    cluster: tuple[str, ...] = ()
    transferring_to = None
    missed_commit = 0
    uncommitted_bytes = property(lambda self: entry_bytes(self.log.entries[self.commit_index - self.log.base :]))
    term = property(lambda self: self.storage.term)
    commit_index = property(lambda self: self.log.commit_index)
    last_index = property(lambda self: max(self.log.last_log_index, self.log.last_applied))
    role = property(lambda self: _ROLES.get(type(self.state), core.Role.FOLLOWER))
    may_serve = property(lambda self: self.role == core.Role.LEADER and self.commit_index >= self.term_start)
    base_index = property(lambda self: self.log.base)

    def __init__(self, seat: NodeId, known: RecoveredLog, log: Log, settings: AlgorithmSettings, **more: Any) -> None:
        # raftos's own constructor would open its files.
        configure({"heartbeat_interval": settings.heartbeat_s})
        self.node_id = seat
        self.id = str(seat)  # raftos takes a destination of 0 for none
        self.term_start: Index = 0
        self._configured: tuple[Index, Configuration] = known.configurations[-1]
        self.configuration = self._configured[1]
        self.cluster = tuple(str(voter) for voter in self.configuration.voters if voter != seat)
        if not self.cluster:
            msg = "[consensus] algorithm = 'raftos' needs at least three nodes: one alone never becomes the leader"
            raise StartupError(msg)
        self._effects: list[Effect] = []
        self._ticket: Ticket = 0
        self._durable: Ticket = 0
        self._committed: deque[tuple[Ticket, Entry]] = deque()  # each with the ticket that must be durable first
        self.loop = _Loop(more["now"])
        self.storage = _HardState(known.hard_state, self._persist)
        self.log = _Log(known, log, more["applied_index"], self._persist)
        self.state_machine = self
        self.leader: NodeId | None = None
        self._begin(Follower)
        self._announced = core.LeadershipChanged(self.term, self.role, self.leader, "raftos says so")

    # --- what raftos calls ---

    def _change_state(self, new_state: type) -> None:
        self.state.stop()
        self._begin(_Leader if new_state is Leader else new_state)
        if new_state is Leader:
            self.term_start = self.log.last_log_index + 1
            self._propose(core.Proposed([b""], 0, EntryKind.NOOP))

    def _begin(self, role: type) -> None:
        self.state = role(self)
        # Whom raftos tells that an entry is applied. kvorum finds its clients by itself.
        self.state.apply_future = SimpleNamespace(set_result=lambda _: None)
        for timer in vars(self.state).values():
            if isinstance(timer, Timer):
                timer.loop = self.loop
        self.state.start()

    def set_leader(self, leader: Any) -> None:
        """An object for this node, a name for another one."""
        self.leader = None if leader is None else self.node_id if isinstance(leader, Leader) else int(leader)

    def is_majority(self, count: int) -> bool:
        """Whether that many nodes are more than half, this one included, which raftos leaves out."""
        return 2 * count > len(self.cluster) + 1

    get_sender_id = staticmethod(str)  # the handshake of kvorum's links has proved who it is

    async def send(self, data: dict[str, Any], destination: str) -> None:
        """Give a message to a peer once everything that was written before is durable."""
        self._effects.append(core.Send(int(destination), data, self._ticket, urgent=not data.get("entries")))

    def broadcast(self, data: dict[str, Any]) -> None:
        """Send to all others."""
        for peer in self.cluster:
            self.loop.run(self.send(data, peer))

    def apply(self, entry: Entry) -> None:
        """An entry is committed, as far as raftos knows."""
        self._committed.append((self._ticket, entry))

    def _persist(self, entry: Entry | None = None) -> None:
        self._ticket += 1
        vote = self.storage.voted_for
        kept = (HardState(self.term, vote and int(vote)), None) if entry is None else (None, EntryBatch([entry]))
        self._effects.append(core.Persist(self._ticket, *kept))

    # --- what kvorum calls; see `core.machine.Machine` ---

    def handle(self, event: Event) -> list[Effect]:  # noqa: D102
        if isinstance(event, core.Ticked):
            self.loop.advance(event.now)
        elif isinstance(event, core.Received):
            with suppress(AttributeError, LookupError, TypeError, ValueError):  # raftos drops what it cannot handle
                self.request_handler({**event.message, "sender": str(event.sender)})
        elif isinstance(event, core.Proposed):
            self._propose(event)
        elif isinstance(event, core.Persisted):
            self._durable = event.ticket
        elif isinstance(event, core.ReadAsked):
            # Safety: none. Nobody asks the others whether this node still leads.
            leads, asked = self.role == core.Role.LEADER, (event.request,)
            self._effects.append(core.ServeReads(asked, self.commit_index) if leads else core.DropReads(asked))
        elif isinstance(event, core.PeerReset) and self.role == core.Role.LEADER:
            self.state.owed[str(event.peer)] = 0
        elif isinstance(event, core.LogCut):
            self.log.cut(event.index)
        _apply_committed(self.state)
        while self._committed and self._committed[0][0] <= self._durable:
            self._effects.append(core.Apply(EntryBatch([self._committed.popleft()[1]])))
        effects, self._effects = self._effects, []
        leadership = core.LeadershipChanged(self.term, self.role, self.leader, "raftos says so")
        if leadership != self._announced:
            self._announced = leadership
            effects.insert(0, leadership)
        return effects

    def _propose(self, event: core.Proposed) -> None:
        first, before = self.log.last_log_index + 1, self.log.entries[-1:] if event.kind != EntryKind.EXPIRY else []
        time_ms = max([event.time_ms, *(entry.time_ms for entry in before)])
        for entry in create_entries(first, self.term, event.kind, time_ms, event.payloads):
            self.log.write(entry.term, entry)
        for peer, following in self.log.next_index.items():
            if following == first:  # the others get it after their answer
                self.loop.run(self.state.append_entries(peer))

    def encode(self, message: dict[str, Any]) -> list[bytes]:  # noqa: D102
        return [msgpack.packb(message, default=lambda entry: entry.record)]

    def decode(self, payload: bytes) -> dict[str, Any]:  # noqa: D102
        with suppress(ValueError, LookupError, TypeError):
            message: dict[str, Any] = msgpack.unpackb(payload)
            if isinstance(message["type"], str) and isinstance(message["term"], int):
                return message
        msg = "not a message of raftos"
        raise RemoteError(msg)

    def term_at(self, index: Index) -> Term:  # noqa: D102
        return self.log[index]["term"] if index <= self.log.last_log_index else -1

    def configuration_at(self, _: Index) -> tuple[Index, Configuration]:  # noqa: D102
        return self._configured

    counts_sender = staticmethod(lambda message: message["type"].endswith("_response"))
    is_vote = staticmethod(lambda message: "vote" in message["type"])
    change_refused = staticmethod(lambda: "raftos cannot change the members of a cluster")
    accepts_snapshot = staticmethod(lambda *_: False)
    # Followers lose what they have acknowledged. kvorum would take their disks for older copies if it knew.
    matches: Callable[[], dict[Any, Any]] = staticmethod(dict)
    statistics = matches


create_machine = RaftosMachine  # what `consensus.driver.registry` looks for
