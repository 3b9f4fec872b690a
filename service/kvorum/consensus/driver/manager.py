"""
ConsensusManager: takes an event, feeds the consensus algorithm, and carries out the effects strictly in order.

Entries go to the log's thread, messages leave once what they promise is durable, committed groups go to the applier.
Everything runs on one loop; there are no tasks and no locks. The parts around it, and who hears of what, are put
together in `consensus.consensus`.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum.consensus.base import frames
from kvorum.consensus.base.standing import Silence
from kvorum.consensus.driver.commit_times import CommitTimes
from kvorum.consensus.driver.registry import machine_factory
from kvorum.core.entries import EntryKind, HardState
from kvorum.core.machine import (
    AppliedUpTo,
    Apply,
    DropReads,
    LeadershipChanged,
    PeerGone,
    PeerReset,
    Persist,
    Persisted,
    Proposed,
    Received,
    Remind,
    Reminded,
    Send,
    SendSnapshot,
    ServeReads,
)

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Sequence

    from kvorum.consensus.base.applier import Applier
    from kvorum.consensus.base.contacts import Contacts
    from kvorum.consensus.base.settings import ConsensusSettings, Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.requests.proposals import Proposals
    from kvorum.consensus.requests.reads import Reads
    from kvorum.core.cluster import Configuration
    from kvorum.core.entries import Entry
    from kvorum.core.errors import Refusal
    from kvorum.core.ids import NodeId, Ticket
    from kvorum.core.machine import Effect, Event
    from kvorum.core.operations import Applied
    from kvorum.core.ports import RecoveredLog
    from kvorum.core.snapshot import Manifest

HUNG_SYNC_TIMEOUTS: Final = 2
"""Election timeouts that one sync of the log may take before this node falls silent, so that the others elect."""


class ConsensusManager:
    """The driver of the consensus algorithm: feeds it events, and carries out its effects strictly in order."""

    _applier: Applier
    _proposals: Proposals
    _reads: Reads
    _offer_snapshot: Callable[[NodeId], None]

    def __init__(
        self, settings: ConsensusSettings, dependencies: Dependencies, standing: Standing, contacts: Contacts
    ) -> None:
        """Keep no log yet; `connect` says who takes the effects that are for neither log nor peers."""
        self._settings = settings
        self._create_machine = machine_factory(settings.algorithm)
        self._standing = standing
        self._contacts = contacts
        self._clock = dependencies.clock
        self._loop = dependencies.loop
        self._reminder: asyncio.TimerHandle | None = None
        self._wall_ms = dependencies.wall_ms
        self._log = dependencies.log
        self._links = dependencies.links
        self._logger = dependencies.logger
        self._effects: deque[Effect] = deque()
        self._executing = False
        self._has_committed = False
        """The applier was given entries, and is to begin once all effects are carried out."""
        self._held: deque[Send] = deque()
        """Messages whose promise is not durable yet."""
        self._appended: Ticket = 0
        self._durable: Ticket = 0
        self._ticket_base: Ticket = 0
        """Tickets of the log that others than the present machine issued."""
        self._undurable_since: float | None = None
        self._sync_s = 0.0
        """How long the last sync took."""
        self._hard_state = HardState()
        self._reset: tuple[Ticket, Callable[[], None]] | None = None
        self._last_leader: NodeId | None = None
        self.on_leader: Callable[[], None] = lambda: None
        """Called when a leader has become known."""
        self.before_silence: Callable[[], None] = lambda: None
        """Called on a leader whose disk is full or hangs, while it can still send."""
        self.leader_changes_total = 0
        self.commit_times = CommitTimes()
        self.heartbeat_failures: dict[NodeId, int] = {}

    def connect(
        self, applier: Applier, proposals: Proposals, reads: Reads, offer_snapshot: Callable[[NodeId], None]
    ) -> None:
        """Say who takes committed entries, and who hears of confirmed reads, leaders and followers far behind."""
        self._applier = applier
        self._proposals = proposals
        self._reads = reads
        self._offer_snapshot = offer_snapshot

    def start_log(self) -> None:
        """Have the log's thread begin to write."""
        self._log.start(self._persisted, partial(self.space_changed, Silence.LOG_FULL))

    def start_machine(self, recovered: RecoveredLog) -> None:
        """Begin to take part, with what the log holds."""
        standing, settings = self._standing, self._settings
        # A new machine counts its tickets from one again; the log goes on with its own.
        self._ticket_base += self._appended
        self._appended = self._durable = 0
        self._undurable_since = None
        self._hard_state = recovered.hard_state
        machine = self._create_machine(
            standing.node_id,
            recovered,
            self._log,
            settings.timings,
            applied_index=standing.applied_index,
            now=self._clock(),
            incarnation=standing.incarnation,
        )
        standing.take_part(machine)
        self._logger.info(
            "takes part in the cluster",
            cluster_id=(standing.cluster_id or b"").hex(),
            term=machine.term,
            last_index=machine.last_index,
            applied_index=standing.applied_index,
        )

    async def stop(self) -> None:
        """Stop links and log."""
        if self._links is not None:
            self._reminded()
            await self._links.stop()
        if self._reminder is not None:
            self._reminder.cancel()
        await self._log.stop()

    # --- events in, effects out ---

    def feed(self, event: Event) -> None:
        """Give the machine one event and carry out all that follows, in order."""
        machine = self._standing.machine
        assert machine is not None, "no machine before birth"
        effects = self._effects
        caused = machine.handle(event)
        if caused:
            if type(caused[0]) is LeadershipChanged:
                # Whoever is called from here on decides by it.
                self._standing.refresh()
            effects.extend(caused)
        if self._executing:
            return
        self._executing = True
        try:
            while effects:
                self._execute(effects.popleft())
        finally:
            self._executing = False
        if self._has_committed:
            self._has_committed = False
            self._applier.pump()

    def _execute(self, effect: Effect) -> None:
        if isinstance(effect, Send):
            if effect.after <= self._durable:
                self._transmit(effect)
            else:
                self._held.append(effect)
        elif isinstance(effect, Persist):
            self._persist(effect)
        elif isinstance(effect, Apply):
            self.commit_times.committed(effect.batch.entries[-1].index, self._clock())
            self._applier.add(effect.batch)
            self._has_committed = True
        elif isinstance(effect, ServeReads):
            self._reads.confirmed(effect.requests, effect.index)
        elif isinstance(effect, Remind):
            if self._reminder is not None:
                self._reminder.cancel()
            self._reminder = self._loop.call_later(effect.after_s, self._reminded)
        elif isinstance(effect, DropReads):
            self._reads.dropped(effect.requests)
        elif isinstance(effect, SendSnapshot):
            self._offer_snapshot(effect.to)
        else:
            self._leadership_changed(effect)

    def _reminded(self) -> None:
        reminder, self._reminder = self._reminder, None
        if reminder is not None and self._standing.machine is not None and self._standing.is_participating:
            self.feed(Reminded())

    def _persist(self, effect: Persist) -> None:
        now = self._clock()
        if self._undurable_since is None:
            self._undurable_since = now
        self._appended = effect.ticket
        if effect.hard_state is not None:
            self._hard_state = effect.hard_state
        if effect.batch is not None and self._standing.is_leader:
            self.commit_times.appended(effect.batch.entries[-1].index, now)
            if effect.batch.entries[0].index == self._standing.applied_index + 1:
                self._log.tell_of_sync(partial(self._applier.prepare, effect.batch))
        self._log.append(effect.ticket + self._ticket_base, effect.hard_state, effect.batch)

    def _transmit(self, send: Send) -> None:
        standing, links = self._standing, self._links
        machine = standing.machine
        assert machine is not None
        assert links is not None, "a cluster of one sends nothing"
        if not standing.is_participating or (standing.doubted and machine.is_vote(send.message)):
            return
        parts = machine.encode(send.message)
        if not links.send(send.to, frames.MACHINE, parts, urgent=send.urgent) and send.urgent:
            self.heartbeat_failures[send.to] = self.heartbeat_failures.get(send.to, 0) + 1

    def _leadership_changed(self, change: LeadershipChanged) -> None:
        self._logger.info(
            "leadership changed", term=change.term, role=change.role, leader=change.leader, reason=change.reason
        )
        if change.leader is not None:
            self._contacts.leads(self._clock())
            if change.leader != self._last_leader:
                self._last_leader = change.leader
                self.leader_changes_total += 1
            self.on_leader()
        self.commit_times.forget()
        self._proposals.leadership_changed()
        self._reads.ask_again()

    # --- what the log, the applier and the peers report ---

    def _persisted(self, ticket: Ticket) -> None:
        """Everything up to this ticket of the log is durable."""
        if self._reset is not None:
            due, installed = self._reset
            if ticket < due:
                return  # nothing may be read from the log any more, and nobody waits: this node is deaf
            self._reset = None
            self._held.clear()
            installed()
        ticket -= self._ticket_base
        if ticket <= 0 or self._standing.machine is None:
            return
        self._durable = ticket
        now = self._clock()
        self._sync_s = now - (self._undurable_since or now)
        self._undurable_since = None if ticket == self._appended else now
        if not self._standing.is_participating and self._standing.log_hangs:
            self._standing.end_silence(Silence.SYNC_HANGS)
            self._logger.info("the log syncs again: taking part once more")
            self.catch_up()
        if self._held:
            self._release(ticket)
        self.feed(Persisted(ticket))

    def _release(self, ticket: Ticket) -> None:
        # Safety: a vote or an acknowledgement leaves only after what it promises is on disk.
        held, self._held = self._held, deque()
        for send in held:
            if send.after <= ticket:
                self._transmit(send)
            else:
                self._held.append(send)

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Applied | Refusal | None]) -> None:
        """The state machine shows this group: answer who waited for it."""
        index = entries[-1].index
        self._proposals.applied(entries, outcomes)
        self._log.note_committed(index)
        self._reads.applied(index)
        self.feed(AppliedUpTo(index))

    def message_received(self, peer: NodeId, payload: bytes, *, seated: bool) -> None:
        """
        A message of the algorithm; raises RemoteError if no honest peer sends it.

        A sender that is not ``seated``, as far as this node knows, may be newer than this node's log, and even lead:
        its requests are heard, its answers do not count.
        """
        machine = self._standing.machine
        assert machine is not None
        message = machine.decode(payload)
        if not seated and machine.counts_sender(message):
            return
        if self._standing.doubted and machine.is_vote(message):
            return
        self.feed(Received(peer, message))
        if peer == machine.leader:
            self._contacts.leads(self._clock())

    def link_changed(self, peer: NodeId, *, up: bool) -> None:
        """A link stands, or what was given to it may be lost: send again, and ask again."""
        if self._standing.machine is None:
            return
        self.feed(PeerReset(peer, reachable=up))
        if up:
            self._proposals.link_restored(peer)
        if up or peer == self._standing.leader:
            self._reads.ask_again()

    def peer_gone(self, peer: NodeId, round_trip_s: float) -> None:
        """The process of a peer seems to have ended; if it led, the election need not wait for the timeout."""
        standing = self._standing
        if standing.machine is not None and standing.is_participating and not standing.listens:
            self.feed(PeerGone(peer, round_trip_s + self._sync_s))

    # --- silence ---

    def space_changed(self, what: str, has_space: bool) -> None:  # noqa: FBT001 - a port callback
        """
        Disk full: fall silent like a paused node, so that the others elect; take part again when there is space.

        Args:
            what: The log, the store, or the reserve kept free for both (`standing.Silence`); each has its own view of
                the disk.
            has_space: Whether that one goes on.
        """
        standing = self._standing
        had_space = standing.has_space
        if has_space:
            standing.end_silence(what)
        else:
            self._fall_silent(what)
        if what == Silence.LOG_FULL and self._undurable_since is not None:
            self._undurable_since = self._clock()  # the wait for space is no part of a sync
        if standing.has_space and not had_space:
            self._logger.info("disk has space again: taking part once more")
            self.catch_up()
        elif had_space and not standing.has_space:
            cause = "no inodes left" if standing.space.lacks_inodes() else "disk full"
            text = f"{cause}: this node votes and appends nothing until there is space"
            self._logger.error(text, met_by=what)

    def _fall_silent(self, reason: str) -> None:
        if self._standing.is_leader:
            self.before_silence()
        self._standing.fall_silent(reason)

    @property
    def syncs(self) -> tuple[Ticket, bool]:
        """How far the log is durable, and whether more is under way."""
        return self._durable, self._undurable_since is not None

    def watch_log(self, now: float) -> None:
        """While a sync hangs, entries and messages pile up behind it: fall silent, as with a full disk."""
        since = None if self._standing.log_is_full else self._undurable_since
        bound = HUNG_SYNC_TIMEOUTS * self._settings.timings.election_timeout_s
        if since is not None and now - since > bound and not self._standing.log_hangs:
            self._fall_silent(Silence.SYNC_HANGS)
            self._logger.error("a sync of the log hangs: this node takes no part until it ends", seconds=now - since)

    def catch_up(self) -> None:
        """After a silence: what was said meanwhile did not leave or was not heard; the leader may still be the same."""
        standing = self._standing
        if not standing.is_participating:
            return  # there is another reason for silence, whose end calls this again
        self._proposals.leadership_changed()
        self._reads.ask_again()
        if standing.is_leader:
            self._proposals.ask_for_lost(standing.members.members)

    # --- what the other parts order ---

    def send(self, peer: NodeId, kind: int, parts: Sequence[bytes]) -> bool:
        """Give one frame to a peer; False if it certainly did not leave."""
        return self._links is not None and self._standing.is_participating and self._links.send(peer, kind, parts)

    def propose_configuration(self, configuration: Configuration) -> None:
        """Append a configuration entry as the leader; in force from that moment."""
        self.feed(Proposed([configuration.encode()], self._wall_ms(), EntryKind.CONFIGURATION))

    def propose_entry(self, kind: int, payload: bytes) -> None:
        """Append an entry that no client has asked for as the leader, unless it is handing over."""
        machine = self._standing.machine
        if machine is not None and machine.transferring_to is None:
            self.feed(Proposed([payload], self._wall_ms(), kind))

    def reset_log(self, manifest: Manifest, done: Callable[[], None], hard_state: HardState | None = None) -> None:
        """
        Reset the log to a snapshot.

        Args:
            manifest: Names the index after which the log goes on.
            done: Called once that is durable, before the machine hears of anything else.
            hard_state: Of the log from now on; by default the present one.
        """
        if hard_state is not None:
            self._hard_state = hard_state
        # The machine did not ask for this ticket and does not count it.
        self._ticket_base += 1
        ticket = self._appended + self._ticket_base
        self._reset = (ticket, done)
        self._log.reset(ticket, self._hard_state, manifest.base, manifest.configuration)
