"""
Removes deleted rows from RocksDB's files, also where RocksDB would never see a reason to: a few among many that live.

Every flushed file spans all key spaces, so such a compaction rewrites the whole store, one stretch of keys after the
other. Two files in the store's directory carry over to the next process: `compaction-due` holds the key from which to
go on, and `compaction-done` has the time at which the last compaction ended.

No compaction may fill the disk: RocksDB then refuses flushes and compactions until that one's whole input would fit,
however little of it is alive. So RocksDB's own compactions pause while they might not fit (`space.merges`).
"""

from __future__ import annotations

import contextlib
import shutil
import threading
from math import inf
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.core.ports import EngineFiles
from kvorum.space import merges
from kvorum.storage.layout import COMPACTION_DONE, COMPACTION_DUE
from kvorum.storage.rocksdb import FLUSHED_FILES_MAX, MEBIBYTE, be_nice, unmerged_bytes
from kvorum_idl.clock import machine_ns

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from kvorum.storage.rocksdb import EngineTuning

STRETCH_BYTES: Final = 512 * MEBIBYTE
"""
What a restart may lose of a compaction. Each stretch also merges the newest files, so shorter ones cost more.

Only the stretch bounds the space of a step: RocksDB takes two small files together, with all that lies between them in
the level below. So the stretch shrinks on a small volume.
"""

CLOSE_WAIT_S: Final = 5.0
"""How long closing waits for a compaction that is due. Programs that end at once would never finish one otherwise."""

SPACE_RETRY_S: Final = 10.0
READERS_RETRY_S: Final = 0.2
"""The pause while a reader holds the space that is lacking. Most readers are done within moments."""

KEPT_SHARE_MIN: Final = 0.25
"""A compaction needs space for at least this share of its input: what it keeps is only estimated."""

AMPLE_BYTES: Final = 2048 * MEBIBYTE
"""With so much free space, RocksDB may begin to compact as soon as it opens."""


class Tables(Protocol):
    """What a binding offers for compactions."""

    def file_bytes(self) -> int:
        """Size of all table files."""
        ...

    def text(self, name: str, /) -> str | None:
        """A property of RocksDB."""
        ...

    def file_ends(self) -> list[tuple[bytes, int]]:
        """Last key and size of each table file."""
        ...

    def row_sizes(self) -> Iterator[int]:
        """Size of each row that is not deleted, before compression."""
        ...

    def pause_compactions(self, *, paused: bool) -> None:
        """Whether RocksDB begins none by itself. It then makes no write and no flush wait for one either."""
        ...

    def compact_range(self, first: bytes, last: bytes | None) -> None:
        """Flush, and compact from a key to another one or to the end; it blocks, without the interpreter lock."""
        ...

    def cancel_compaction(self) -> None:
        """Make that return soon; the store can only be closed afterwards."""
        ...


def free_bytes(path: Path) -> float:
    """The free space for a store."""
    try:
        return shutil.disk_usage(path).free
    except OSError:  # a new store needs none, and a directory that is gone ends the node
        return inf


class Compactor:
    """Compacts one store on request, in a thread that exists only while there is a request."""

    def __init__(self, path: Path, tables: Tables, tuning: EngineTuning) -> None:
        """
        Go on with what the last process left undone.

        Args:
            path: Directory of the store.
            tables: Its engine.
            tuning: The size of a step, and whether another process waits to open the store.
        """
        self._path = path
        self._due_file, self._done_file = path / COMPACTION_DUE, path / COMPACTION_DONE
        self._tables = tables
        self._tuning = tuning
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._wanted: bytes | None = None
        """The key from which the thread is to begin anew."""
        self._kept_share = 1.0
        self._alive_bytes: float | None = None
        """Of all rows that are not deleted, if they were counted for this request."""
        self._closing = self._lacks_space = self._awaits_reader = self._has_rewritten = False
        self.cancelled = False
        """Whether closing had to cancel a compaction."""
        if tuning.read_only:
            self._closing = True  # nothing to go on with, and nothing to finish
            return
        self.pause_if_cramped()
        try:
            self._done_at = self._done_file.stat().st_mtime
        except FileNotFoundError:
            self._note_done()
        with contextlib.suppress(FileNotFoundError):
            self.request(first=self._due_file.read_bytes())

    def files(self) -> EngineFiles:
        """See `core.ports.StorageEngine.files`."""
        compacting = self._thread is not None and not self._lacks_space
        # The clock may have been set back.
        rested_s = abs(machine_ns() / 1e9 - self._done_at) if self._thread is None else 0.0
        unflushed = self._figure("cur-size-all-mem-tables")
        unmerged = unmerged_bytes(self._tables.text)
        return EngineFiles(
            self._tables.file_bytes(),
            rested_s,
            compacting,
            self._lacks_space,
            unmerged,
            unflushed,
            self._is_writing(),
            self._has_orphans(),
        )

    def _is_writing(self) -> bool:
        return any(map(self._figure, ("num-running-flushes", "num-running-compactions")))

    def _has_orphans(self) -> bool:
        """If a ``get`` is the last reader of a replaced table, RocksDB deletes the table only after its next job."""
        size = self._tables.text("rocksdb.obsolete-sst-files-size")
        # The old RocksDB below aiorocksdb lacks that figure, so any rewrite may have left orphans.
        return (int(size) > 0 if size else self._has_rewritten) and not self._is_writing()

    def take_orphans(self) -> bool:
        """Whether the flush that follows has orphans to delete."""
        if has_orphans := self._has_orphans():
            self._has_rewritten = False
        return has_orphans

    def _figure(self, name: str) -> int:
        return int(self._tables.text(f"rocksdb.{name}") or 0)

    def pause_if_cramped(self) -> None:
        """As `pause_unless_fitting`, with the present sizes."""
        if not self._closing:
            self.pause_unless_fitting(unmerged_bytes(self._tables.text), self._figure("cur-size-all-mem-tables"))

    def pause_unless_fitting(self, unmerged: int, unflushed: int) -> None:
        """Let RocksDB compact by itself only while the unmerged files would fit once more."""
        if not self._closing:
            fits = merges.merge_fits(self._output_max(), unmerged_bytes=unmerged, unflushed_bytes=unflushed)
            self._tables.pause_compactions(paused=not fits)

    def _output_max(self) -> float:
        return merges.output_max(free_bytes(self._path), self._tuning.space_plan().replay_bytes)

    def request(self, kept_share: float = 1.0, first: bytes = b"") -> None:
        """Have everything that was deleted so far removed from the files; returns at once."""
        with self._changed:
            if self._lacks_space:  # the garbage of the last request is still there
                kept_share *= self._kept_share
            self._wanted, self._kept_share = first, max(KEPT_SHARE_MIN, kept_share)
            self._changed.notify()
            if self._thread is None and not self._closing:
                thread = threading.Thread(target=self._run, name="rocksdb-compact", daemon=True)
                with contextlib.suppress(RuntimeError):  # no thread can start while the interpreter ends
                    thread.start()
                    self._thread = thread

    def close(self) -> None:
        """Finish a compaction that is due, or cancel it if it takes too long; the next process gets what is left."""
        with self._changed:
            if self._closing:
                return
            self._closing = True
            self._changed.notify()
            thread = self._thread
        if self._figure("num-files-at-level0") >= FLUSHED_FILES_MAX:
            self._tables.pause_compactions(paused=True)  # else the last flush could wait for one that never fits
        if thread is not None:
            thread.join(0 if self._tuning.is_awaited() else CLOSE_WAIT_S)
            if thread.is_alive():
                self.cancelled = True
                self._tables.cancel_compaction()
                thread.join()
        if self._wanted is not None:
            self._note_due(self._wanted)

    def _run(self) -> None:
        be_nice()
        first: bytes | None = None
        while (first := self._next(first)) is not None:
            # Not under the lock: the event loop must not wait for the disk.
            self._note_due(first)
            if self._has_space():
                first = self._compact_stretch(first)

    def _next(self, first: bytes | None) -> bytes | None:
        """Where to go on, after a pause if space is lacking; None if the thread is to end."""
        with self._changed:
            if self._lacks_space and self._wanted is None and not self._closing:
                self._changed.wait(READERS_RETRY_S if self._awaits_reader else SPACE_RETRY_S)
            if self.cancelled or (self._closing and self._lacks_space):
                first = None
            elif self._wanted is not None:
                first, self._wanted = self._wanted, None
                self._alive_bytes = None
            if first is None:
                self._thread = None
            return first

    def _has_space(self) -> bool:
        """A compaction that fills the disk would stop all writes."""
        self._awaits_reader = self._would_hold_headroom()
        if self._awaits_reader:
            self._lacks_space = True
            return False
        tables, free = self._tables, self._output_max()
        needed = merges.stretch_needs(
            store_bytes=tables.file_bytes(),
            unmerged_bytes=unmerged_bytes(tables.text),
            step_bytes=self._tuning.compaction_bytes,
            kept_share=self._kept_share,
        )
        if free < needed and self._alive_bytes is None:
            self._alive_bytes = self._count_alive(needed)
        self._lacks_space = free < min(needed, self._alive_bytes or inf)
        return not self._lacks_space

    def _would_hold_headroom(self) -> bool:
        live_bytes = self._tables.file_bytes()
        if self._figure("total-sst-files-size") <= live_bytes:
            return False
        return not merges.stretch_fits_beside_reader(
            self._output_max(),
            headroom_bytes=self._tuning.space_plan().kept_free_bytes,
            store_bytes=live_bytes,
            unmerged_bytes=unmerged_bytes(self._tables.text),
            stretch_bytes=STRETCH_BYTES * self._tuning.scale,
        )

    def _count_alive(self, limit: float) -> float:
        """The most that a compaction can write, or infinity above a limit. The estimate knows only the last sweep."""
        total = MEBIBYTE  # for the files' indexes, and a flush
        for size in self._tables.row_sizes():
            total += size
            if total > limit or self.cancelled:
                return inf
        return total

    def _compact_stretch(self, first: bytes) -> bytes | None:
        """Returns where the next stretch begins; None after the last one. A stretch that has failed comes again."""
        last, size = None, 0
        for end, file_bytes in sorted(each for each in self._tables.file_ends() if each[0] >= first)[:-1]:
            size += file_bytes
            if size >= STRETCH_BYTES * self._tuning.scale:
                last = end
                break
        errors = self._figure("background-errors")
        self._tables.compact_range(first, last)
        self._has_rewritten = True
        if self._figure("background-errors") > errors:  # the bindings report no failure
            self._lacks_space = True
            return first
        if last is not None:
            return last + b"\0"
        if not self.cancelled:
            self._note_done()
            with contextlib.suppress(OSError):
                self._due_file.unlink()
        return None

    # Both may fail on a full disk; these files only decide when and where to compact.

    def _note_due(self, first: bytes) -> None:
        """A key that is cut short by a crash lies before the right one, which is safe."""
        with contextlib.suppress(OSError):
            self._due_file.write_bytes(first)

    def _note_done(self) -> None:
        self._done_at = machine_ns() / 1e9
        with contextlib.suppress(OSError):
            self._done_file.touch()
