"""
Removes deleted rows from RocksDB's files, also where RocksDB would never see a reason to: a few among many that live.

Every flushed file spans all key spaces, so such a compaction rewrites the whole store, one stretch of keys after the
other. Two files in the store's directory carry over to the next process: `compaction-due` holds the key from which to
go on, and `compaction-done` has the time at which the last compaction ended.
"""

from __future__ import annotations

import contextlib
import shutil
import threading
import time
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.core.ports import EngineFiles
from kvorum.storage.rocksdb import MEBIBYTE, be_nice, unmerged_bytes

if TYPE_CHECKING:
    from pathlib import Path

    from kvorum.storage.rocksdb import EngineTuning

STRETCH_BYTES: Final = 512 * MEBIBYTE
"""What a restart may lose of a compaction. Each stretch also merges the newest files, so shorter ones cost more."""

CLOSE_WAIT_S: Final = 5.0
"""How long closing waits for a compaction that is due. Programs that end at once would never finish one otherwise."""

SPACE_RETRY_S: Final = 10.0

KEPT_SHARE_MIN: Final = 0.25
"""A compaction needs space for at least this share of its input: what it keeps is only estimated."""

_UNDER_WAY: Final = ("cur-size-all-mem-tables", "num-running-flushes", "num-running-compactions")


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

    def compact_range(self, first: bytes, last: bytes | None) -> None:
        """Flush, and compact from a key to another one or to the end; it blocks, without the interpreter lock."""
        ...

    def cancel_compaction(self) -> None:
        """Make that return soon; the store can only be closed afterwards."""
        ...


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
        self._due_file, self._done_file = path / "compaction-due", path / "compaction-done"
        self._tables = tables
        self._tuning = tuning
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._wanted: bytes | None = None
        """The key from which the thread is to begin anew."""
        self._kept_share = 1.0
        self._closing = self._lacks_space = False
        self.cancelled = False
        """Whether closing had to cancel a compaction."""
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
        rested_s = abs(time.time() - self._done_at) if self._thread is None else 0.0
        tables = self._tables
        unflushed, *running = (int(tables.text(f"rocksdb.{name}") or 0) for name in _UNDER_WAY)
        unmerged = unmerged_bytes(tables.text)
        return EngineFiles(
            tables.file_bytes(), rested_s, compacting, self._lacks_space, unmerged, unflushed, is_writing=any(running)
        )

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
            self._closing = True
            self._changed.notify()
            thread = self._thread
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
                self._changed.wait(SPACE_RETRY_S)
            if self.cancelled or (self._closing and self._lacks_space):
                first = None
            elif self._wanted is not None:
                first, self._wanted = self._wanted, None
            if first is None:
                self._thread = None
            return first

    def _has_space(self) -> bool:
        """A compaction that fills the disk would stop all writes."""
        needed = 2 * min(self._tables.file_bytes() * self._kept_share, self._tuning.compaction_bytes)
        with contextlib.suppress(OSError):  # a directory that is gone ends the node
            self._lacks_space = shutil.disk_usage(self._path).free < needed
        return not self._lacks_space

    def _compact_stretch(self, first: bytes) -> bytes | None:
        """Returns where the next stretch begins; None after the last one."""
        last, size = None, 0
        for end, file_bytes in sorted(each for each in self._tables.file_ends() if each[0] >= first)[:-1]:
            size += file_bytes
            if size >= STRETCH_BYTES:
                last = end
                break
        self._tables.compact_range(first, last)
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
        self._done_at = time.time()
        with contextlib.suppress(OSError):
            self._done_file.touch()
