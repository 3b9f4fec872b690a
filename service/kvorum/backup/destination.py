"""Writes a backup."""

from __future__ import annotations

import copy
import os
import sys
from contextlib import closing, nullcontext, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import chain, islice
from typing import TYPE_CHECKING

from kvorum.backup.age import fingerprints, parse_recipients
from kvorum.backup.chunks import BrokenStreamError, FileCheck, SnapshotFileError, verified_chunks
from kvorum.backup.envelope import require_zstd, sealed
from kvorum.backup.folders import Directory, PlaceError
from kvorum.backup.lineage import Restored
from kvorum.backup.names import backups_in, name_of
from kvorum.backup.places import PIPE, is_url, locate
from kvorum.config.text import directory_slip
from kvorum_idl.variables import has_variable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from kvorum.backup.chunks import SnapshotSummary
    from kvorum.backup.folders import Folder


@dataclass(frozen=True, slots=True)
class Saved:
    """A backup that is complete and durable."""

    name: str
    """Its path or URL, without secrets."""
    size: int
    """Bytes as stored."""
    summary: SnapshotSummary
    keys: Sequence[str] = ()
    """Fingerprints of its recipients."""


class PlainFileError(SnapshotFileError):
    """A file without encryption would lie among encrypted backups."""


def refuse_if_encrypted(folder: Folder) -> None:
    """Call this before a plain file is written there. Raises PlainFileError, or PlaceError if it cannot be listed."""
    if any(each.encrypted for each in backups_in(folder)):
        message = (
            f"{folder.show('')} has encrypted backups, and takes no plain file. Add --encrypt-to (in the chart: "
            "backup.encryptTo); for backups without encryption, use another prefix"
        )
        raise PlainFileError(message)


def _refuse_slip(folder: Folder, name: str) -> None:
    """Nobody would look for backups in a place such as ``$BACKUPS``."""
    if isinstance(folder, Directory) and (slip := directory_slip(str(folder.path))):
        raise PlaceError(slip)
    if has_variable(name if isinstance(folder, Directory) else folder.show(name)):
        message = f"{folder.show(name)} has a variable that was not replaced: write its value, or choose another name"
        raise PlaceError(message)


class Destination:
    """Where a backup goes, and in which form."""

    def __init__(
        self,
        place: str,
        *,
        encrypt_to: Sequence[str] = (),
        replace: bool = False,
        cloud_credentials: bool = False,
        take_over: bool = False,
        environment: Mapping[str, str] = os.environ,
    ) -> None:
        """
        Check the arguments, without a request.

        Args:
            place: A path, ``-`` or a URL. If it ends in ``/``, each backup gets a name of its own there.
            encrypt_to: Public keys.
            replace: Whether a name that was given may be taken.
            cloud_credentials: Without keys in the environment, ask the cloud's metadata service and the like.
            take_over: Let a cluster that was restored at other addresses save into the prefix of the original.
            environment: The variables of the object store; they may change.
        """
        self.recipients, self.keys = parse_recipients(encrypt_to), fingerprints(encrypt_to)
        self.folder: Folder | None = None
        """None: standard output."""
        self.name = place
        """In the folder; empty if each backup gets its own."""
        if place != PIPE:
            self.folder, self.name = locate(place, cloud_credentials=cloud_credentials, environment=environment)
            _refuse_slip(self.folder, self.name)
        if self.name.endswith(".age") and not self.recipients:
            message = f"the name {self.name} says that it is encrypted: add --encrypt-to"
            raise SnapshotFileError(message)
        self._replace, self._take_over = replace and bool(self.name), take_over
        # Every release and every Python reads a plain file.
        self._plain = not (is_url(place) or place.endswith(("/", ".zst")) or place == PIPE or self.recipients)
        if not self._plain:
            require_zstd()

    def for_recipients(self, encrypt_to: Sequence[str]) -> Destination:
        """The same prefix, with other public keys."""
        other = copy.copy(self)
        other.recipients, other.keys = parse_recipients(encrypt_to), fingerprints(encrypt_to)
        return other

    def write(self, chunks: Iterable[bytes], advanced: Callable[[int, int], None] = lambda _, __: None) -> Saved:
        """
        Verify a snapshot and store it. It gets its name only once it is complete and durable.

        Args:
            chunks: The snapshot, as `chunks.read_chunks` or an export yields it.
            advanced: Called with the bytes of each chunk and the rows so far.

        Raises:
            SnapshotFileError: The stream broke off or is damaged, the place failed, the prefix is another cluster's,
                or it takes no plain file.
        """
        check, size = FileCheck(), 0

        def arriving() -> Iterator[bytes]:
            try:
                for chunk in verified_chunks(chunks, check):
                    advanced(len(chunk), check.stream.rows)
                    yield chunk
            except SnapshotFileError as problem:
                message = f"the snapshot did not arrive whole: {problem}; try again"
                raise BrokenStreamError(message) from problem

        def counted(pieces: Iterable[bytes]) -> Iterator[bytes]:
            nonlocal size
            for piece in pieces:
                size += len(piece)
                yield piece

        rest = arriving()
        stream = chain(list(islice(rest, 2)), rest)  # the manifest, and the rows with the origin
        if self.folder is not None and not self.name:
            self._prepare(self.folder, check)
        encrypted = bool(self.recipients)
        if self.folder is not None and not encrypted:
            with suppress(PlaceError) if self.name else nullcontext():  # a named file needs no right to list
                refuse_if_encrypted(self.folder)
        name = self.name or name_of(check.manifest, check.stream.origin, datetime.now(UTC), encrypted=encrypted)
        if self._plain:
            shown = self._store(name, counted(stream))
        else:
            with closing(sealed(stream, self.recipients)) as pieces:
                shown = self._store(name, counted(pieces))
        return Saved(shown, size, check.summary(), self.keys)

    def _prepare(self, prefix: Folder, check: FileCheck) -> None:
        if isinstance(prefix, Directory):
            prefix.create()
        restored = Restored.decode(check.stream.restored, check.manifest.cluster_id)
        if self._take_over or restored is None or not restored.ever_moved:
            return
        if restored.would_displace(backups_in(prefix), (check.stream.origin or b"").hex()):
            message = (
                f"nothing was saved: this cluster is a copy, restored at other addresses, and a restore from "
                f"{prefix.show('')} would take its backup for that of the original. Save to another prefix; or, if "
                "this cluster replaces the original, once with --take-over (in the chart: backup.takeOver)"
            )
            raise SnapshotFileError(message)

    def _store(self, name: str, pieces: Iterator[bytes]) -> str:
        if self.folder is None:
            _write_out(pieces)
            return "standard output"
        self.folder.write(name, pieces, replace=self._replace)
        return self.folder.show(name)


def _write_out(pieces: Iterator[bytes]) -> None:
    """Past Python's buffer, which would try a failed write again at the exit."""
    try:
        for piece in pieces:
            rest = memoryview(piece)
            while rest:
                rest = rest[os.write(sys.stdout.fileno(), rest) :]
    except OSError as problem:
        message = f"standard output cannot be written: {problem.strerror or problem}"
        raise PlaceError(message) from problem
