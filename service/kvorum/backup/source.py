"""Finds a backup and reads it."""

from __future__ import annotations

import os
import sys
from contextlib import closing
from typing import TYPE_CHECKING, cast

from kvorum.backup.age import WrongKeyError, read_identities
from kvorum.backup.chunks import FileCheck, NoSnapshotError, SnapshotFileError, read_chunks, verified_chunks
from kvorum.backup.envelope import opened
from kvorum.backup.folders import Directory, PlaceError
from kvorum.backup.names import backups_in, doubt, newest
from kvorum.backup.places import PIPE, locate
from kvorum.backup.streams import as_file, as_pieces

if TYPE_CHECKING:
    import io
    from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from kvorum.backup.chunks import SnapshotSummary


class NoBackupError(SnapshotFileError):
    """The place answers, and holds no backup."""


class EmptyPrefixError(NoBackupError):
    """The prefix or directory was listed, and holds none."""


class Backup:
    """One backup, which is read as a stream, and anew each time."""

    def __init__(
        self,
        name: str,
        size: int | None,
        read: Callable[[], Iterator[bytes]],
        identities: Sequence[object],
        *,
        is_local: bool = False,
    ) -> None:
        self.is_local = is_local
        """Whether it is a file, which is cheap to read twice."""
        self.name = name
        """Its path or URL, without secrets."""
        self.size = size
        """Bytes as stored; of standard input, known once it was read."""
        self.summary: SnapshotSummary | None = None
        """Known once it was read to its end."""
        self._read, self._identities = read, identities

    def chunks(self, advanced: Callable[[int], None] = lambda _: None) -> Generator[bytes, None, None]:
        """
        The chunks of the snapshot, each verified. Only a reader who exhausts them knows that the backup is whole.

        Args:
            advanced: Called with each number of stored bytes that were read.

        Raises:
            SnapshotFileError: It cannot be read or decrypted, or is cut or damaged.
        """
        check = FileCheck()
        try:
            with closing(opened(self._counted(advanced), self._identities)) as plain:
                yield from verified_chunks(read_chunks(as_file(plain)), check)
        except PlaceError:
            raise
        except WrongKeyError as problem:
            message = f"{self.name} cannot be opened: {problem}"
            raise WrongKeyError(message) from problem
        except NoSnapshotError as problem:
            message = f"{self.name} is not a kvorum snapshot"
            raise SnapshotFileError(message) from problem
        except SnapshotFileError as problem:
            message = f"{self.name} is not a whole snapshot: {problem}"
            raise SnapshotFileError(message) from problem
        self.summary = check.summary()

    def verify(self, advanced: Callable[[int], None] = lambda _: None) -> SnapshotSummary:
        """Read all of it and check every checksum; otherwise as `chunks`."""
        for _ in self.chunks(advanced):
            pass
        assert self.summary is not None
        return self.summary

    def _counted(self, advanced: Callable[[int], None]) -> Iterator[bytes]:
        size = 0
        for piece in self._read():
            size += len(piece)
            advanced(len(piece))
            yield piece
        self.size = size


def find_backup(
    source: str,
    *,
    identities: Iterable[Path] = (),
    cloud_credentials: bool = False,
    environment: Mapping[str, str] = os.environ,
) -> Backup:
    """
    Look a backup up, without reading it.

    Args:
        source: A path, ``-`` or a URL. If it ends in ``/``, the newest backup there. Should that prove damaged, no
            older one takes its place: that would lose writes unasked.
        identities: Files with secret keys, for an encrypted backup.
        cloud_credentials: Without keys in the environment, ask the cloud's metadata service and the like.
        environment: Has the endpoint, region and keys.

    Raises:
        NoBackupError: There is none.
        SnapshotFileError: The place or an identity cannot be read, or it is in doubt which backup is the newest.
    """
    keys = read_identities(identities)
    if source == PIPE:
        return Backup("standard input", None, lambda: as_pieces(cast("io.BufferedReader", sys.stdin.buffer)), keys)
    folder, name = locate(source, cloud_credentials=cloud_credentials, environment=environment)
    if not name:
        if not (found := backups_in(folder)):
            message = f"there is no backup in {folder.show('')}"
            raise EmptyPrefixError(message)
        if why := doubt(found):
            message = f"{folder.show('')} {why}"
            raise SnapshotFileError(message)
        name = newest(found, found[-1].cluster_id).name
    if (size := folder.size(name)) is None:
        message = (
            f"{folder.show(name)} is no file; give a file that kvorum snapshot save wrote, or a directory or prefix "
            "with / at its end"
        )
        raise NoBackupError(message)
    return Backup(folder.show(name), size, lambda: folder.read(name), keys, is_local=isinstance(folder, Directory))
