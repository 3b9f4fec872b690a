"""What keeps backups under names, and its form on a local disk."""

from __future__ import annotations

import os
import tempfile
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final, Protocol

from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.links import file_behind, link_note
from kvorum.backup.streams import as_pieces
from kvorum.storage.ownership import sync_directory

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator

_PART_SUFFIX: Final = ".kvorum.part"
_ABANDONED_S: Final = 3600.0
"""A part that was not written to for so long is of a save that was killed."""

UNSYNCED_BYTES_MAX: Final = 32 * 1024 * 1024
"""A file is synced in such steps. The log of a node on the same disk would wait behind one sync of gigabytes."""


class PlaceError(SnapshotFileError):
    """The disk or the object store failed; the text names the place."""


class Folder(Protocol):
    """A directory, or a prefix in a bucket. Its methods raise `PlaceError`."""

    def show(self, name: str) -> str:
        """The full name for people, without secrets."""

    def sizes(self) -> dict[str, int]:
        """Bytes by name, of what lies directly in it."""

    def size(self, name: str) -> int | None:
        """None if there is nothing of this name."""

    def read(self, name: str) -> Generator[bytes]:
        """The content, in pieces."""

    def write(self, name: str, pieces: Iterable[bytes], *, replace: bool) -> None:
        """The name appears only once all pieces are durable. What they raise is passed on."""

    def delete(self, *names: str) -> None:
        """Delete the files with these names; a missing one is no error."""

    def below(self, name: str) -> Folder:
        """A folder in it, which need not exist. No request is made."""

    def folders(self) -> list[str]:
        """Names of the folders directly in it; none if it does not exist."""

    def put(self, name: str, data: bytes) -> None:
        """`write` of little data, at the least cost. It replaces, and creates the folders that `below` named."""

    def prune(self) -> None:
        """Remove the folder itself if it is empty."""


def name_is_taken(shown: str) -> PlaceError:
    """The error for a name that must not be replaced."""
    return PlaceError(f"{shown} exists; give another name, or --force to replace it")


def _write_durably(file: IO[bytes], pieces: Iterable[bytes]) -> None:
    unsynced_bytes = 0
    for piece in pieces:
        unsynced_bytes += file.write(piece)
        if unsynced_bytes >= UNSYNCED_BYTES_MAX:
            os.fsync(file.fileno())
            unsynced_bytes = 0
    file.flush()
    os.fsync(file.fileno())


class Directory:
    """A `Folder` on a local disk. Only the owner may read what it writes."""

    def __init__(self, path: Path, above: Directory | None = None) -> None:
        self.path, self._above = path, above

    def create(self) -> None:
        """Unless it exists. Its parent must, so that a mistyped mount point is noticed."""
        if self._above is not None:
            self._above.create()
        with self._failing("", "created"), suppress(FileExistsError):
            self.path.mkdir(0o700)
            sync_directory(self.path.parent)

    def show(self, name: str) -> str:
        """See `Folder`."""
        return str(self.path / name) if name else f"{str(self.path).rstrip('/')}/"

    def sizes(self) -> dict[str, int]:
        """See `Folder`."""
        if self._above is not None and not self.path.exists():
            return {}  # as in a bucket; retention may just have removed it
        with self._failing("", "read"):
            names = [entry.name for entry in self.path.iterdir()]
        return {name: size for name in names if (size := self.size(name)) is not None}

    def size(self, name: str) -> int | None:
        """See `Folder`."""
        with self._failing(name, "read"), suppress(FileNotFoundError):
            if (self.path / name).is_file():
                return (self.path / name).stat().st_size
        return None

    def read(self, name: str) -> Generator[bytes]:
        """See `Folder`."""
        with self._failing(name, "read"), (self.path / name).open("rb") as file:
            yield from as_pieces(file)

    def write(self, name: str, pieces: Iterable[bytes], *, replace: bool) -> None:
        """See `Folder`. Of a symbolic link, the target is replaced."""
        with self._failing(name, "written"):
            path = file_behind(self.path / name) if replace else self.path / name
        self._write(name, path, pieces, replace=replace)

    def _write(self, name: str, path: Path, pieces: Iterable[bytes], *, replace: bool) -> None:
        with self._failing(name, "written"):
            for old in path.parent.glob(f".*{_PART_SUFFIX}"):
                with suppress(OSError):
                    if time.time() - old.stat().st_mtime > _ABANDONED_S:
                        old.unlink()
            descriptor, part = tempfile.mkstemp(_PART_SUFFIX, ".", path.parent)
            try:
                with os.fdopen(descriptor, "wb") as file:
                    _write_durably(file, pieces)
                if replace or not self._linked(part, name):
                    Path(part).replace(path)
            finally:
                Path(part).unlink(missing_ok=True)
            sync_directory(path.parent)

    def delete(self, *names: str) -> None:
        """See `Folder`."""
        for name in names:
            with self._failing(name, "deleted"):
                (self.path / name).unlink(missing_ok=True)

    def below(self, name: str) -> Directory:
        """See `Folder`."""
        return Directory(self.path / name, self)

    def folders(self) -> list[str]:
        """See `Folder`."""
        with self._failing("", "read"), suppress(FileNotFoundError):
            return [entry.name for entry in self.path.iterdir() if entry.is_dir()]
        return []

    def put(self, name: str, data: bytes) -> None:
        """See `Folder`."""
        self.create()
        self._write(name, self.path / name, [data], replace=True)

    def prune(self) -> None:
        """See `Folder`."""
        with suppress(OSError):
            self.path.rmdir()

    def _linked(self, part: str, name: str) -> bool:
        """Give the file a name that is free; False if it is free, but the file system has no hard links."""
        try:
            os.link(part, self.path / name)
        except OSError:
            if os.path.lexists(self.path / name):
                raise name_is_taken(self.show(name)) from None
            return False
        return True

    @contextmanager
    def _failing(self, name: str, done: str) -> Iterator[None]:
        try:
            yield
        except OSError as problem:
            message = f"{self.show(name)} cannot be {done}: {problem.strerror or problem}"
            raise PlaceError(message + link_note(self.path / name)) from problem
