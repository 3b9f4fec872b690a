"""
Has all nodes check their data once per interval, and compare it piece by piece (integrity/DESIGN.md#the-scan).

Damage in data that nobody reads would else stay hidden until the last good copy is gone. One view for a whole scan
would keep every table that is replaced meanwhile, so each piece has an index and a view of its own.

The leader puts an order into its note, and gives the next one when all nodes that can read have answered in theirs.
"""

from __future__ import annotations

import contextlib
from datetime import UTC, datetime
from functools import partial
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.cluster.copies import Differences
from kvorum.core.errors import RemoteError
from kvorum.integrity.scan_note import Note, Order, Step, decode_file, decode_note, encode_file, encode_note
from kvorum.integrity.scan_state import Round, ScanState
from kvorum.observe.metrics import gauge
from kvorum.statemachine.upkeep.pieces import END
from kvorum.status.soundness import describe_difference

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Iterable

    from structlog.typing import FilteringBoundLogger

    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import NodeId
    from kvorum.integrity.scan_ports import Cluster, Host, Mark
    from kvorum.integrity.scan_reader import Reader
    from kvorum.integrity.scan_state import Replica
    from kvorum.observe.metrics import Metric

REPEAT_S: Final = 5.0
"""How often a node saves its state, and sends its note even if nothing has changed."""

SILENT_S: Final = 4 * REPEAT_S
"""A peer whose last note is so old takes no part."""

LOOKS_MIN: Final = 300
"""With a short interval, a node looks at the time more often: so many times per interval."""

SETTLE_PARTS: Final = 300
"""A node begins no round for one such part of the interval after its start, when its peers may still be starting."""


class _Dated(NamedTuple):
    note: Note
    at: float


def _node_ids(groups: list[list[Replica]]) -> list[list[NodeId]]:
    """Until a node has been heard, the state may name its old store beside its new one."""
    return sorted((sorted({replica.node_id for replica in group}) for group in groups), key=len, reverse=True)


class Scan:
    """The node calls `look` a few times a second. The pieces don't wait for that: each answer drives the next step."""

    def __init__(
        self,
        interval_s: float,
        cluster: Cluster,
        reader: Reader,
        host: Host,
        *,
        mark: Mark,
        clock: Callable[[], float],
        wall_ms: Callable[[], int],
        logger: FilteringBoundLogger,
    ) -> None:
        self._interval_s = interval_s
        self._cluster = cluster
        self._reader = reader
        reader.on_idle = self._advance
        self._host = host
        self._mark = mark
        self._clock, self._wall_ms = clock, wall_ms
        self._logger = logger
        try:
            self._state = decode_file(host.read_state())
        except OSError, ValueError:
            self._state = ScanState(Round(0, 0, wall_ms()))
        self._began_at = self._moment_of(self._state.latest)
        self._advanced_at = -inf
        self._settled_at = clock() + interval_s / SETTLE_PARTS
        self._given: Order | None = None
        """The order that this node has given as the leader."""
        self._serials = count()
        self._heard: dict[NodeId, _Dated] = {}
        self._sent: dict[NodeId, _Dated] = {}
        self._look_at = -inf
        self._saved: ScanState | None = None
        self._saving: asyncio.Future[None] | None = None

    def look(self) -> None:
        """Do what only the time brings about, and save the state."""
        now = self._clock()
        if now < self._look_at or self._cluster.members() is None:
            return
        self._look_at = now + min(REPEAT_S, self._interval_s / LOOKS_MIN)
        self._advance()
        self._begin_to_save()

    def link_up(self, peer: NodeId) -> None:
        """The peer or this node may have been down, and may lead in a moment. A leader must know the differences."""
        self._sent.pop(peer, None)
        if self._cluster.members() is not None:
            self._send()

    def note_received(self, peer: NodeId, payload: bytes) -> None:
        """A SCAN frame; raises RemoteError if it holds no note."""
        try:
            note = decode_note(payload)
        except ValueError as error:
            msg = f"scan frame does not parse: {error}"
            raise RemoteError(msg) from error
        is_news = peer not in self._heard or self._heard[peer].note.state != note.state
        if is_news and self._state.differences.keys() - note.state.differences.keys():
            self._sent.pop(peer, None)  # it has missed a note, or has lost its file
        self._heard[peer] = _Dated(note, self._clock())
        self._adopt(self._state.merged(note.state))
        self._advance()
        if note.order and note.answer:
            self._reader.peer_answered(note.order, note.answer)

    def hurry(self) -> None:
        """A comparison has found a difference. Only a scan records one, and outvotes a replica."""
        if self._state.visited == END and not self._state.disputes() and self._cluster.members() is not None:
            self._adopt(self._state.with_new_round(self._cluster.last_index(), self._wall_ms()))
            self._advance()

    def differing_groups(self) -> list[list[NodeId]]:
        """
        If replicas differ: the nodes that agree with each other, the largest group first.

        A later piece can split a group. Once a node's store is replaced, all nodes forget its differences.
        """
        return _node_ids(self._state.groups())

    def differences(self) -> Differences:
        """What a change of the members must heed."""
        outvoted = frozenset(replica.node_id for replica in self._state.outvoted)
        return Differences(outvoted, _node_ids(self._state.disputes()))

    async def stop(self) -> None:
        """Save the position, and wait until nothing uses the data directory any more."""
        await self._reader.ended()
        if self._saving is not None:
            await self._saving
            await self._host.in_thread(partial(self._save, self._state))

    # --- on every node ---

    @property
    def _leads(self) -> bool:
        return self._cluster.leader() == self._reader.replica.node_id

    def _advance(self) -> None:
        if (members := self._cluster.members()) is None:
            return
        self._reader.look(self._state.latest if self._state.incomplete else None)
        self._adopt(self._state)
        if self._leads:
            self._lead(members)
        else:
            self._given = None
            orders = (note.order for note in self._peers_notes() if note.replica.node_id == self._cluster.leader())
            self._reader.follow(next(orders, None))
        self._send()

    def _adopt(self, state: ScanState) -> None:
        if state.latest != self._state.latest:
            self._began_at = self._moment_of(state.latest)
        elif (state.visited, state.compared) != (self._state.visited, self._state.compared):
            self._advanced_at = self._clock()
        if (state.differences or state.outvoted) and (members := self._cluster.members()) is not None:
            replicas = [self._reader.replica, *(heard.note.replica for heard in self._heard.values())]
            state = state.without_replaced(members, replicas).with_verdicts(members)
        self._mark_by(state)
        before, self._state = self.differing_groups(), state
        if (groups := self.differing_groups()) and groups != before:
            self._logger.error(describe_difference(groups), index=state.latest.applied_index)
            self._begin_to_save()

    def _mark_by(self, state: ScanState) -> None:
        """The mark can outlive the state. A state that has never known the verdict ends it only by a new comparison."""
        own, before = self._reader.replica, self._state
        if self._has_lost_seat():
            return  # the state forgets a replica that has lost its seat, and rounds go on without it
        is_compared = state.complete != before.complete and self._reader.has_walked(state.complete)
        is_equal = is_compared and not any(own in pair for pair in state.differences)
        has_taken_part = is_compared or state.complete == before.complete
        if own in state.outvoted or (own in before.outvoted and has_taken_part) or is_equal:
            self._mark.take_verdict(own.store, is_outvoted=own in state.outvoted)

    def _has_lost_seat(self) -> bool:
        own, members = self._reader.replica, self._cluster.members()
        return members is not None and not members.seats(own.node_id, own.incarnation)

    def _moment_of(self, scan: Round) -> float:
        """A date in the future counts as one in the past, so that a wrong clock cannot put the next round off."""
        return self._clock() - abs(self._wall_ms() - scan.began_ms) / 1000

    def _own_note(self) -> Note:
        reader = self._reader
        return Note(self._state, reader.replica, reader.can_read, reader.order, reader.answer)

    def _peers_notes(self) -> list[Note]:
        peers, now = self._cluster.peers(), self._clock()
        return [heard.note for peer, heard in self._heard.items() if peer in peers and now - heard.at < SILENT_S]

    def _send(self) -> None:
        note, now, data = self._own_note(), self._clock(), b""
        for peer in self._cluster.peers():
            sent = self._sent.get(peer)
            if sent is None or sent.note != note or now >= sent.at + REPEAT_S:
                data = data or encode_note(note)
                if self._cluster.send(peer, data):
                    self._sent[peer] = _Dated(note, now)

    def _begin_to_save(self) -> None:
        is_idle = self._saving is None or self._saving.done()
        if is_idle and self._state != self._saved and self._cluster.members() is not None:
            self._saving = self._host.in_thread(partial(self._save, self._state))

    def _save(self, state: ScanState) -> None:
        """Only differences are worth a sync. Without them, a lost file delays a scan by one interval at most."""
        with contextlib.suppress(OSError):
            self._host.write_state(encode_file(state), sync=bool(state.differences))
            self._saved = state

    # --- on the leader ---

    def _lead(self, members: Configuration) -> None:
        """Give orders until one needs time."""
        while True:
            before, self._given = self._given, self._next_order(members)
            self._reader.follow(self._given)
            if self._given == before:
                return

    def _readers_notes(self, members: Configuration) -> list[Note]:
        return [
            note
            for note in (self._own_note(), *self._peers_notes())
            if note.can_read and members.seats(note.replica.node_id, note.replica.incarnation)
        ]

    def _next_order(self, members: Configuration) -> Order | None:
        order, notes = self._given, self._readers_notes(members)
        if order is None or order.scan != self._state.latest:
            return self._next_piece(notes, members)
        if any(note.order != order or note.answer is None for note in notes):
            return order
        return self._finish_step(order, notes, members)

    def _finish_step(self, order: Order, notes: list[Note], members: Configuration) -> Order | None:
        """All have answered. Returns the next order."""
        if order.step == Step.PREPARE:
            # No follower can be past this index when the note arrives: later entries follow on the same link.
            return order._replace(step=Step.READ, applied_index=self._cluster.last_index())
        if results := {note.replica: note.answer for note in notes if note.answer and note.answer.key}:
            end = min(answer.key for answer in results.values())
            if order.step == Step.READ:
                return order._replace(step=Step.HASH, end=end)
            hashes = {replica: answer.piece_hash for replica, answer in results.items()}
            self._adopt(self._state.with_piece(order.begin, end, hashes, members.voters))
        return self._next_piece(notes, members)

    def _next_piece(self, notes: list[Note], members: Configuration) -> Order | None:
        """Once all voters can read, go back to the first piece that one of them has missed."""
        has_all_voters = {note.replica.node_id for note in notes}.issuperset(members.voters)
        begin = self._state.compared if has_all_voters else self._state.visited
        if notes and begin < END:
            return Order(self._state.latest, next(self._serials), Step.PREPARE, begin)
        if self._clock() < max(self._settled_at, self._began_at + self._interval_s):
            return None
        self._adopt(self._state.with_new_round(self._cluster.last_index(), self._wall_ms()))
        return Order(self._state.latest, next(self._serials), Step.PREPARE, b"")

    # --- reports ---

    def _incomplete(self) -> int:
        """A round that stands still keeps the next ones from beginning. So does a leader that does not scan."""
        overdue = int((self._clock() - max(self._began_at, self._advanced_at)) / self._interval_s)
        return self._state.incomplete + overdue

    def status(self) -> dict[str, object]:
        """For the status page."""
        last, progress = None, self._reader.progress
        if (scan := self._state.complete) is not None:
            when = datetime.fromtimestamp(scan.began_ms / 1000, UTC).isoformat(timespec="seconds")
            last = {"time": when, "time_ms": scan.began_ms, "index": scan.applied_index}
        figures = {"running": progress is not None, "progress": progress, "incomplete": self._incomplete()}
        return {"scan": {"last_complete": last, **figures, "differing_groups": self.differing_groups()}}

    def metrics(self) -> Iterable[Metric]:
        """The figures of `status`."""
        state, progress = self._state, self._reader.progress
        text = "When the last scan began that every voter has finished. 0 if there was none."
        began_s = state.complete.began_ms / 1000 if state.complete else 0
        yield gauge("kvorum_scan_complete_timestamp_seconds", text, began_s)
        text = "Scans that have begun or were due since the last complete one, including a scan that is under way."
        yield gauge("kvorum_scan_incomplete", text, self._incomplete())
        yield gauge("kvorum_scan_running", "1 while this node reads its data for a scan.", progress is not None)
        text = "The estimated share of this node's store that the running scan has passed. 0 while none runs."
        yield gauge("kvorum_scan_progress_ratio", text, progress or 0)
        text = "1 if a scan has found members with different data."
        yield gauge("kvorum_scan_replicas_differ", text, bool(state.differences))
