"""The rows of an import in batches of one commit each, and the file that keeps them between the check and the write."""

from __future__ import annotations

import contextlib
import pickle
import tempfile
from typing import IO, TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.export.lines import Reader

COMMIT_KEYS: Final = 1000
COMMIT_BYTES: Final = 512 * 1024
"""Small enough that the calls of programs hardly wait for one."""

SPOOL_BYTES_MAX: Final = 256 * 1024 * 1024
"""The temporary directory may lie in memory, or count against the limits of a pod."""

type Line = tuple[int, bytes, bytes, float | None, str | None, float | None, bool]
"""Its number, the three fields of its `Row`, and the `family`, `time_s` and `has_changes` of the `Reader` there."""


class Batch(NamedTuple):
    """Consecutive rows."""

    lines: list[Line]
    characters: int
    """Of the file since the batch before."""


def batches_of(reader: Reader) -> Iterator[Batch]:
    """Raises LineError."""
    lines: list[Line] = []
    size = done = 0
    for key, value, ttl_s in reader:
        if len(lines) == COMMIT_KEYS or (lines and size + len(key) + len(value) > COMMIT_BYTES):
            yield Batch(lines, reader.characters - done)
            lines, size, done = [], 0, reader.characters
        lines.append((reader.number, key, value, ttl_s, reader.family, reader.time_s, reader.has_changes))
        size += len(key) + len(value)
    if lines:
        yield Batch(lines, reader.characters - done)


class Spool:
    """Keeps batches in a temporary file without a name. If they don't fit, it keeps none."""

    def __init__(self) -> None:
        self._file: IO[bytes] | None = None
        self._count = 0
        with contextlib.suppress(OSError):
            self._file = tempfile.TemporaryFile(prefix="kvorum-import-")  # noqa: SIM115 - see `close`

    def add(self, batch: Batch) -> None:
        """Keep another batch."""
        if self._file is None:
            return
        try:
            pickle.dump(batch, self._file)
            self._file.flush()
        except OSError:
            self.close()
            return
        self._count += 1
        if self._file.tell() > SPOOL_BYTES_MAX:
            self.close()

    def batches(self) -> Iterator[Batch] | None:
        """All batches that were added, or None if they did not fit."""
        if (file := self._file) is None:
            return None
        file.seek(0)
        return (pickle.load(file) for _ in range(self._count))  # noqa: S301 - only this process has the file

    def close(self) -> None:
        """Free the file's space."""
        file, self._file = self._file, None
        if file is not None:
            with contextlib.suppress(OSError):  # closing repeats a write that has failed
                file.close()
