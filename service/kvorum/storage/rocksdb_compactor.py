"""
Removes deleted rows from RocksDB's files, also where RocksDB would never see a reason to: a few among many that live.

Every flushed file spans all key spaces, so such a compaction rewrites the whole store. Pauses between them bound that
work. Two empty files in the store's directory carry over to the next process what is due, and since when it rests.
"""

from __future__ import annotations

import contextlib
import shutil
import threading
import time
from typing import TYPE_CHECKING, Final

from kvorum.storage.rocksdb import COMPACTION_BYTES_MAX, MEBIBYTE, be_nice

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from kvorum.storage.rocksdb import EngineTuning

BYTES_PER_S: Final = 4 * MEBIBYTE
"""What these compactions may rewrite on average: a store of 10 GiB rests for 43 minutes after one."""

URGENT_BYTES_PER_S: Final = 10 * BYTES_PER_S
"""The same while writes are refused for lack of space."""

CLOSE_WAIT_S: Final = 5.0
"""How long closing waits for a compaction that is due. Programs that end at once would never finish one otherwise."""

SPACE_RETRY_S: Final = 10.0


class Compactor:
    """Compacts one store on request, in a thread that exists only while there is a request."""

    def __init__(
        self, path: Path, compact: Callable[[], None], cancel: Callable[[], None], tuning: EngineTuning
    ) -> None:
        """
        Go on with what the last process left undone.

        Args:
            path: Directory of the store.
            compact: Flushes and compacts everything; it blocks, without the interpreter lock.
            cancel: Makes that return soon; the store can only be closed afterwards.
            tuning: Has the least time between two compactions, unless one is urgent.
        """
        self._path = path
        self._due_file, self._done_file = path / "compaction-due", path / "compaction-done"
        self._compact = compact
        self._cancel = cancel
        self._pause_s = tuning.compaction_pause_s
        self._is_awaited = tuning.is_awaited
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._wanted = self._urgent = self._closing = False
        self.cancelled = False
        """Whether closing had to cancel a compaction."""
        if self._due_file.exists():
            self.request()

    def request(self, *, urgent: bool = False) -> None:
        """Have everything that was deleted so far removed from the files; returns at once."""
        with self._changed:
            self._wanted = True
            self._urgent |= urgent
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
            thread.join(0 if self._is_awaited() else CLOSE_WAIT_S)
            if thread.is_alive():
                self.cancelled = True
                self._cancel()
                thread.join()
        elif self._wanted:
            _touch(self._due_file)

    def _run(self) -> None:
        be_nice()
        while self._wait_for_turn():
            self._compact()
            _touch(self._done_file)
            if not self.cancelled:
                with contextlib.suppress(OSError):
                    self._due_file.unlink()

    def _wait_for_turn(self) -> bool:
        """Wait until a compaction is wanted and may begin; False if the thread is to end instead."""
        while True:
            # Not under the lock: the event loop must not wait for the disk.
            urgent, wanted = self._urgent, self._wanted
            if wanted:
                _touch(self._due_file)
            wait_s = self._rest_s(urgent=urgent) if wanted else 0.0
            with self._changed:
                if (urgent, wanted) != (self._urgent, self._wanted):
                    continue
                if not wanted or self.cancelled or (self._closing and wait_s > 0):
                    self._thread = None
                    return False
                if wait_s <= 0:
                    self._wanted = self._urgent = False
                    return True
                self._changed.wait(wait_s)

    def _rest_s(self, *, urgent: bool) -> float:
        """How long the next compaction has to wait."""
        try:
            size = sum(file.stat().st_size for file in self._path.glob("*.sst"))
            # A compaction that fills the disk would stop all writes.
            if shutil.disk_usage(self._path).free < 2 * min(size, COMPACTION_BYTES_MAX):
                return SPACE_RETRY_S
            if not self._done_file.exists():
                return 0.0
            rested_s = abs(time.time() - self._done_file.stat().st_mtime)  # the clock may have been set back
        except OSError:  # RocksDB has just removed a file
            return 0.1
        return (size / URGENT_BYTES_PER_S if urgent else max(self._pause_s, size / BYTES_PER_S)) - rested_s


def _touch(file: Path) -> None:
    with contextlib.suppress(OSError):  # on a full disk; these files only decide when to compact
        file.touch()
