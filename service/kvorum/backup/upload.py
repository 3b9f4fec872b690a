"""Hands a stream to an upload that runs in a thread, because obstore takes no signal while it waits for the store."""

from __future__ import annotations

import threading
from queue import SimpleQueue
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

ABORT_S: Final = 5.0
"""How long an upload that is given up may take to delete its parts."""


class _GivenUpError(Exception):
    """Has obstore abort the upload."""


class Upload:
    """The pieces are fetched in the caller's thread, so that their errors and Ctrl-C arrive unchanged."""

    def __init__(self, pieces: Iterable[bytes], kept_bytes: int) -> None:
        """As long as no more than ``kept_bytes`` were taken, `run` may be called again."""
        self._pieces, self._kept_bytes = filter(None, pieces), kept_bytes
        self._kept: list[bytes] = []
        self.size = 0
        """Bytes taken from the stream."""
        self.ended = False
        """Whether that was all of it."""

    @property
    def can_repeat(self) -> bool:
        """Whether all that was taken is still at hand."""
        return self.size <= self._kept_bytes

    def run(self, put: Callable[[Iterator[bytes]], object]) -> BaseException | None:
        """Call ``put`` with the stream from its beginning, and return what it raised."""
        assert self.can_repeat
        wanted, again = object(), iter(self._kept.copy())
        inbox: SimpleQueue[bytes | None] = SimpleQueue()
        outbox: SimpleQueue[object] = SimpleQueue()

        def fetch() -> bytes:
            outbox.put(wanted)
            if (piece := inbox.get()) is None:
                raise _GivenUpError
            return piece

        def work() -> None:
            try:
                put(piece for piece in iter(fetch, b""))
                outbox.put(None)
            except BaseException as problem:  # noqa: BLE001 - a panic is no Exception
                outbox.put(problem)

        thread = threading.Thread(target=work, name="kvorum-upload", daemon=True)
        thread.start()
        try:
            while (item := outbox.get()) is wanted:
                inbox.put(next(again, b"") or self._take())
        finally:
            inbox.put(None)
            thread.join(ABORT_S)
        return item if isinstance(item, BaseException) else None

    def _take(self) -> bytes:
        piece = next(self._pieces, b"")
        self.size, self.ended = self.size + len(piece), not piece
        if self.can_repeat:
            self._kept.append(piece)
        else:
            self._kept.clear()
        return piece
