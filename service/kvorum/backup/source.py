"""Finds a backup and reads it."""

from __future__ import annotations

import os
import sys
from contextlib import closing, contextmanager, nullcontext, suppress
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final, cast

from kvorum.backup.age import WrongKeyError, read_identities
from kvorum.backup.archive import Listing
from kvorum.backup.catalogue import Catalogue, Moment, Timeline, Window, restorable
from kvorum.backup.chunks import FileCheck, NoSnapshotError, SnapshotFileError, read_chunks, verified_chunks
from kvorum.backup.envelope import opened
from kvorum.backup.folders import Directory, PlaceError
from kvorum.backup.lineage import has_moved
from kvorum.backup.names import backups_named
from kvorum.backup.places import PIPE, locate
from kvorum.backup.streams import as_file, as_pieces
from kvorum.backup.tail import Tail, find_tail
from kvorum.config.moment import show_time
from kvorum.core.packed import HEAD_BYTES, packing_of

if TYPE_CHECKING:
    import io
    from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from kvorum.backup.chunks import SnapshotSummary
    from kvorum.backup.folders import Folder
    from kvorum.backup.names import Listed
    from kvorum.core.cluster import Configuration


_OLD_KEY: Final = "What was saved before a change of key needs the old key: give --identity once for each key."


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
        tail: Tail | None = None,
        listing: Listing | None = None,
    ) -> None:
        self.listing = listing
        """Of its prefix; None if it has none, or that cannot be listed."""
        self.tail = tail
        """What is to be replayed after it."""
        self.is_local = is_local
        """Whether it is a file, which is cheap to read twice."""
        self.name = name
        """Its path or URL, without secrets."""
        self.size = size
        """Bytes as stored; of standard input, known once it was read."""
        self.summary: SnapshotSummary | None = None
        """Known once it was read to its end."""
        self._read, self._identities = read, identities

    def chunks(self, advanced: Callable[[int], None] = lambda _: None) -> Generator[bytes]:
        """
        The chunks of the snapshot, each verified. Only a reader who exhausts them knows that the backup is whole.

        Args:
            advanced: Called with each number of stored bytes that were read.

        Raises:
            SnapshotFileError: It cannot be read or decrypted, or is cut or damaged.
        """
        listed = self.listing.backups if self.listing else ()
        own = next((each for each in listed if self.name.endswith(each.name)), None)
        with (
            _naming_what_opens(self.listing, self._identities),
            self.listing.history(own.cluster_id).blaming_retention(own) if self.listing and own else nullcontext(),
        ):
            yield from self._chunks(advanced)

    def _chunks(self, advanced: Callable[[int], None]) -> Generator[bytes]:
        check, head = FileCheck(), b""
        try:
            with closing(opened(self._counted(advanced), self._identities)) as plain:
                while len(head) < HEAD_BYTES and (piece := next(plain, None)) is not None:
                    head += piece
                yield from verified_chunks(read_chunks(as_file(chain([head], plain))), check)
        except PlaceError:
            raise
        except WrongKeyError as problem:
            message = f"{self.name} cannot be opened: {problem}"
            raise WrongKeyError(message) from problem
        except NoSnapshotError as problem:
            kind = packing_of(head)
            message = f"{self.name} is {kind}; unpack it first" if kind else f"{self.name} is not a kvorum snapshot"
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

    def highest_version(self) -> int:
        """That the clusters of its prefix have had. A new cluster begins above it, so that fencing tokens rise."""
        if (listing := self.listing) is None:
            return 0
        try:
            return listing.catalogue().highest_version
        except PlaceError:
            if self.tail is not None:
                raise
            # A backup that is restored as it is needs no right to list the archive.
            saved = [Timeline(each.cluster_id, each.backups) for each in listing.histories]
            return Catalogue(saved, listing.notes).highest_version

    def note_restored(self, first: int, nodes: Configuration) -> str | None:
        """Tell its prefix the new cluster's first version, unless that is a copy. Returns a remark on a failure."""
        assert self.summary is not None
        if self.listing is not None and not has_moved(self.summary.manifest, nodes):
            try:
                self.listing.note_restored(first)
            except SnapshotFileError as problem:
                return f"save the new cluster soon, or a later restore may give lower fencing tokens: {problem}"
        return None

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
    moment: Moment | None = None,
    replay: bool = False,
) -> Backup:
    """
    Look a backup up, without reading it.

    Args:
        source: A path, ``-`` or a URL. If it ends in ``/``, the newest backup there. Should that prove damaged, no
            older one takes its place: that would lose writes unasked.
        identities: Files with secret keys, for an encrypted backup.
        cloud_credentials: Without keys in the environment, ask the cloud's metadata service and the like.
        environment: Has the endpoint, region and keys.
        moment: Take the backup from which the archive beside it leads there.
        replay: Without a moment, take the end of the archive if the source is a prefix that has one.

    Raises:
        NoBackupError: There is none.
        SnapshotFileError: The place or an identity cannot be read, it is in doubt which backup is the newest, or the
            archive does not have the moment.
    """
    keys = read_identities(identities)
    if source == PIPE:
        if moment is not None:
            raise _has_no_archive(source)
        return Backup("standard input", None, lambda: as_pieces(cast("io.BufferedReader", sys.stdin.buffer)), keys)
    folder, name = locate(source, cloud_credentials=cloud_credentials, environment=environment)
    tail = listing = None
    if not name or moment is not None:
        listing = Listing(folder)
        with _naming_what_opens(listing, keys):
            backup, tail = _choose(listing, name, moment, keys, replay=replay)
        name = backup.name
    elif backups_named({name: 0}):
        with suppress(SnapshotFileError):  # a backup that is named needs no right to list
            listing = Listing(folder)
    size = next((each.size for each in listing.backups if each.name == name), None) if listing else None
    if size is None and (size := folder.size(name)) is None:
        raise _is_no_file(folder.show(name))
    is_local = isinstance(folder, Directory)
    return Backup(
        folder.show(name), size, lambda: folder.read(name), keys, is_local=is_local, tail=tail, listing=listing
    )


def find_spans(
    prefix: str, since_ms: int | None, until_ms: int | None, span_ms: int, *, identities: Iterable[Path], cloud: bool
) -> Iterator[tuple[Backup, Window]]:
    """
    The parts of a span of time that the archive has, oldest first, each with the backup and tail that lead through it.

    By default it ends with the archive, and lasts ``span_ms``.

    Raises:
        SnapshotFileError: It has none, or cannot be read. A part that needs an old key raises only after the others.
    """
    keys = read_identities(identities)
    folder, _ = locate((prefix or ".").removesuffix("/") + "/", cloud_credentials=cloud)
    listing = Listing(folder)
    clusters = listing.histories
    windows = [(each, window) for each in clusters if each.shelves for window in each.windows]
    if not windows:
        message = f"there is no archive in {folder.show('')}; kvorum archive writes one"
        raise NoBackupError(message)
    until_ms = max(window.until_ms for _, window in windows) if until_ms is None else until_ms
    since_ms = until_ms - span_ms if since_ms is None else since_ms
    windows = [each for each in windows if max(each[1].since_ms, since_ms) <= min(each[1].until_ms, until_ms)]
    if not windows:
        message = f"the archive has nothing of that time; {restorable([each.timeline for each in clusters])}"
        raise NoBackupError(message)
    unread = []
    for history, whole in sorted(windows, key=lambda each: each[1].since_ms):
        own = [each for each in history.backups if whole.first <= each.index <= whole.last]
        needed = [each for each in own if each.time_ms <= until_ms] or own[:1]
        del needed[: max(0, sum(each.time_ms < since_ms for each in needed) - 1)]
        begin_ms = max(since_ms, whole.since_ms)
        if (oldest := _oldest_opened(folder, needed, keys)) != needed[0]:
            end_ms = max(begin_ms, oldest.time_ms) if oldest else min(until_ms, whole.until_ms)
            unread.append(f"from {show_time(begin_ms)} to {show_time(end_ms)}")
            if oldest is None:
                continue
            first, begin_ms = oldest.index, end_ms
        else:
            first = history.version_at(since_ms - 1, keys) if since_ms > whole.since_ms else whole.first
        last = history.version_at(until_ms, keys) if until_ms < whole.until_ms else whole.last
        window = Window(first, max(first, last), begin_ms, min(until_ms, whole.until_ms))
        saved = history.backup_for(first)
        tail = Tail(history, saved, window.last, None, keys)
        read = partial(folder.read, saved.name)
        yield Backup(folder.show(saved.name), saved.size, read, keys, tail=tail, listing=listing), window
    if unread:
        how = _OLD_KEY.removesuffix(".") if keys else "Give the file with the secret key in --identity"
        message = f"the commits {' and '.join(unread)} are left out: no given key opens their backup. {how}"
        raise WrongKeyError(message)


def _choose(
    listing: Listing, name: str, moment: Moment | None, keys: Sequence[object], *, replay: bool
) -> tuple[Listed, Tail | None]:
    folder, found = listing.folder, listing.backups
    backup = next((each for each in found if each.name == name), None)
    if name and backup is None:
        raise (_is_no_file if folder.size(name) is None else _has_no_archive)(folder.show(name))
    if not found:
        message = f"there is no backup in {folder.show('')}"
        raise (EmptyPrefixError if moment in {None, Moment()} else NoBackupError)(message)
    if backup is None and moment in {None, Moment()}:
        catalogue = listing.catalogue()
        if why := catalogue.doubt():
            message = f"{folder.show('')} {why}"
            raise SnapshotFileError(message)
        assert catalogue.last_saver is not None
        backup = catalogue.last_saver.backups[-1]
    tail = find_tail(listing, backup, moment or Moment(), keys) if replay or moment is not None else None
    backup = tail.backup if tail else backup
    assert backup is not None
    return backup, tail


def _oldest_opened(folder: Folder, backups: Sequence[Listed], keys: Sequence[object]) -> Listed | None:
    """The oldest backup that the keys open, like all after it. Only the beginning of each is read."""
    oldest = None
    for backup in reversed(backups):
        try:
            if backup.encrypted:
                with closing(opened(folder.read(backup.name), keys)) as plain:
                    next(plain, None)
        except WrongKeyError:
            break
        except PlaceError:
            raise
        except SnapshotFileError:  # damage is for the reader who needs this backup to tell
            pass
        oldest = backup
    return oldest


@contextmanager
def _naming_what_opens(listing: Listing | None, keys: Sequence[object]) -> Iterator[None]:
    """After a change of key, add to the error what can be restored without the old key."""
    try:
        yield
    except WrongKeyError as problem:
        oldest = _oldest_opened(listing.folder, listing.backups, keys) if listing else None
        if listing is None or oldest is None or oldest == listing.backups[0]:
            raise
        message = f"{problem}. {_OLD_KEY} Without it, restore {listing.folder.show(oldest.name)} or a later moment"
        raise WrongKeyError(message) from problem


def _is_no_file(name: str) -> NoBackupError:
    return NoBackupError(
        f"{name} is no file; give a file that kvorum snapshot save wrote, or a directory or prefix with / at its end"
    )


def _has_no_archive(name: str) -> NoBackupError:
    return NoBackupError(f"{name} is no backup beside an archive; for a moment, give their prefix with / at its end")
