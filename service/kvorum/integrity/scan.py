"""
Has all nodes check their data once per interval, and compare their hashes (docs/design.md#the-scan).

The leader begins a round by naming an index in its note. Each node hashes its state at that index, puts the result into
its own note, and judges the notes of all. Notes are repeated, so a lost frame or a new leader ends no round.
"""

from __future__ import annotations

import asyncio
import contextlib
from datetime import UTC, datetime
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final

from kvorum.consensus.base import frames
from kvorum.core.errors import RemoteError
from kvorum.integrity.scan_note import Note, Replica, Round
from kvorum.observe.metrics import gauge
from kvorum.observe.sickness import describe_difference

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from structlog.typing import FilteringBoundLogger

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import NodeId
    from kvorum.integrity.scan_reader import Reader
    from kvorum.observe.metrics import Metric

REPEAT_S: Final = 5.0
"""How often a node judges the notes and sends its own, even if nothing has changed."""

LOOKS_MIN: Final = 300
"""With a short interval, a node judges the notes more often: so many times per interval."""

SETTLE_PARTS: Final = 300
"""A node begins no round for one such part of the interval after its start, when its peers may still be starting."""


class Scan:
    """The node calls `look` a few times a second."""

    def __init__(
        self,
        interval_s: float,
        consensus: Consensus,
        reader: Reader,
        file: Path,
        wall_ms: Callable[[], int],
        logger: FilteringBoundLogger,
    ) -> None:
        self._interval_s = interval_s
        self._consensus, self._standing = consensus, consensus.standing
        self._reader = reader
        self._file = file
        self._wall_ms = wall_ms
        self._logger = logger
        self.on_difference: Callable[[str], None] = lambda _: None
        """Called on the leader with a sentence, again and again while replicas differ."""
        try:
            self._note = Note.decode(file.read_bytes())
        except (OSError, ValueError):
            self._note = Note(latest=Round(0, 0, wall_ms()))
        self._began_at = self._moment_of(self._note.latest)
        self._notes: dict[NodeId, Note] = {}
        self._on_index: Callable[[], None] = lambda: None
        self._look_at = -inf
        self._sent, self._sent_at = b"", -inf
        self._saved = b""
        self._saving: asyncio.Future[None] | None = None

    def look(self) -> None:
        """Judge the notes, begin a round if one is due, and pass the own note on."""
        standing, now = self._standing, self._consensus.clock()
        if now < self._look_at or standing.machine is None or standing.stopping:
            return
        self._look_at = now + min(REPEAT_S, self._interval_s / LOOKS_MIN)
        self._compare()
        if standing.may_serve and self._is_due():
            # No follower can be past this index when the note arrives: later entries follow on the same link.
            self._join(Round(self._note.latest.number + 1, standing.machine.last_index, self._wall_ms()))
        self._note.is_reading, self._note.can_read = self._reader.is_reading, self._reader.obstacle() is None
        data = self._note.encode()
        self._send(data, now)
        if data != self._saved and (self._saving is None or self._saving.done()):
            self._saving = asyncio.get_running_loop().run_in_executor(None, self._save, data)

    def note_received(self, peer: NodeId, payload: bytes) -> None:
        """A SCAN frame; raises RemoteError if it holds no note."""
        try:
            note = self._notes[peer] = Note.decode(payload)
        except ValueError as error:
            msg = f"scan frame does not parse: {error}"
            raise RemoteError(msg) from error
        if note.latest.number and note.latest > self._note.latest:
            self._join(note.latest)
        self._note.complete = max(filter(None, (self._note.complete, note.complete)), default=None)
        self._compare()

    async def stop(self) -> None:
        """Wait until nothing uses the data directory any more."""
        await self._reader.ended()
        if self._saving is not None:
            await self._saving

    def _moment_of(self, scan: Round) -> float:
        """A date in the future counts as one in the past, so that a wrong clock cannot put the next round off."""
        return self._consensus.clock() - abs(self._wall_ms() - scan.began_ms) / 1000

    def _peers(self) -> list[NodeId]:
        """The peers of this very release. Another one may not know the frame, or may hash by other rules."""
        release = self._consensus.settings.version
        return [peer for peer, greeting in self._consensus.contacts.greetings.items() if greeting.version == release]

    def _is_due(self) -> bool:
        consensus, now = self._consensus, self._consensus.clock()
        present = consensus.contacts.reachable(now).intersection(self._peers(), self._notes)
        notes = {peer: self._notes[peer] for peer in present} | {self._standing.node_id: self._note}
        has_settled = consensus.status.uptime_s >= self._interval_s / SETTLE_PARTS
        if not has_settled or self._reader.is_reading or any(note.is_reading for note in notes.values()):
            return False
        all_can_read = all(voter in notes and notes[voter].can_read for voter in self._standing.members.voters)
        return now - self._began_at >= self._note.pause_s(self._interval_s, all_can_read=all_can_read)

    def _join(self, scan: Round) -> None:
        self._note.latest, self._note.own = scan, None
        self._began_at = self._moment_of(scan)
        applier = self._consensus.applier
        applier.forget_stop(self._on_index)
        self._on_index = partial(self._read, scan)
        if self._standing.applied_index < scan.applied_index:
            applier.stop_at(scan.applied_index, self._on_index)
        else:
            self._read(scan)

    def _read(self, scan: Round) -> None:
        if self._standing.applied_index == scan.applied_index:
            self._reader.begin(partial(self._hashed, scan))
        else:
            self._logger.info("this node leaves a scan out", reason="it was away when the scan began")

    def _hashed(self, scan: Round, state_hash: str) -> None:
        if scan == self._note.latest:
            self._note.own = Replica(self._standing.node_id, self._standing.incarnation, state_hash)

    def _compare(self) -> None:
        before = self._note.groups()
        self._note.compare(self._notes.values(), self._standing.members)
        if groups := self._note.groups():
            if groups != before:
                self._logger.error(describe_difference(groups), index=self._note.latest.applied_index)
            if self._standing.is_leader:
                self.on_difference(describe_difference(groups))

    def _send(self, data: bytes, now: float) -> None:
        if data != self._sent or now >= self._sent_at + REPEAT_S:
            self._sent, self._sent_at = data, now
            for peer in self._peers():
                self._consensus.manager.send(peer, frames.SCAN, [data])

    def _save(self, data: bytes) -> None:
        """Not synced: a note that a power cut destroys delays a scan by one interval at most."""
        draft = self._file.with_suffix(".new")
        with contextlib.suppress(OSError):
            draft.write_bytes(data)
            draft.replace(self._file)
            self._saved = data

    def status(self) -> dict[str, object]:
        """For the status page."""
        note, last = self._note, None
        if (scan := note.complete) is not None:
            when = datetime.fromtimestamp(scan.began_ms / 1000, UTC).isoformat(timespec="seconds")
            last = {"time": when, "time_ms": scan.began_ms, "index": scan.applied_index}
        figures = {"running": self._reader.is_reading, "incomplete": note.incomplete}
        return {"scan": {"last_complete": last, **figures, "differing_groups": note.groups()}}

    def metrics(self) -> Iterable[Metric]:
        """The figures of `status`."""
        note = self._note
        text = "When the last scan began that every voter has finished. 0 if there was none."
        yield gauge(
            "kvorum_scan_complete_timestamp_seconds", text, note.complete.began_ms / 1000 if note.complete else 0
        )
        text = "Scans that have begun since the last complete one, including a scan that is under way."
        yield gauge("kvorum_scan_incomplete", text, note.incomplete)
        yield gauge("kvorum_scan_running", "1 while this node reads its data for a scan.", self._reader.is_reading)
        yield gauge(
            "kvorum_scan_replicas_differ", "1 if a scan has found members with different data.", bool(note.unequal)
        )
