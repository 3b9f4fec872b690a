"""
A node's data directory: its identity, its lock, and where log and store are in it.

`layout` names its files.
This module does not read ``log/`` or ``state*/``. An open directory is reached only through its `pin`.
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
import secrets
import zlib
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.algorithms import DEFAULT
from kvorum.core.engines import DEFAULT as DEFAULT_ENGINE
from kvorum.core.errors import REBUILD, KvorumError, LocalError, StartupError, StorageFailedError
from kvorum.core.snapshot import Manifest
from kvorum.storage import log_swap, places
from kvorum.storage.directory_errors import explain, failure, refusal
from kvorum.storage.kernel_lock import kernel_lock
from kvorum.storage.layout import (
    DRAFT_SUFFIX,
    FIRST_STORE,
    IDENTITY,
    LOCK,
    LOG,
    RESTORING,
    STORE_NAME,
    STORE_POINTER,
    owner_of,
    write_atomically,
)
from kvorum.storage.ownership import close_to_others, hand_over, make_directories, sync_directory
from kvorum.storage.pin import Pin, explained
from kvorum.storage.visit import Visit

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from kvorum.core.ids import Incarnation

FORMAT: Final = 1
CLUSTER_ID_BYTES: Final = 16
_JOINING: Final = "joining"
_REMOVED: Final = "removed"
_DOUBTED: Final = "doubted"
_HALF_MADE: Final = frozenset({IDENTITY + DRAFT_SUFFIX, LOCK})
"""Files that an interrupted creation may have left in an otherwise empty directory."""


class DirectoryInUseError(StartupError):
    """Another process has the data directory open."""

    def __init__(self, message: str, holder: str) -> None:
        super().__init__(message)
        self.holder = holder
        """Its process id."""


def is_data_directory(path: Path) -> bool:
    """Whether a node keeps its data there; changes nothing."""
    return os.path.isfile(path / IDENTITY)  # noqa: PTH113 - False also where it may not look


class Identity(NamedTuple):
    """What a data directory says of itself."""

    incarnation: Incarnation
    removed: bool
    """The cluster has removed it: it may hold no seat again."""
    algorithm: str | None
    """The consensus algorithm of its cluster; None if it belongs to none."""


class DataDirectory:
    """An opened and locked data directory; `open` is the only way to get one."""

    def __init__(
        self,
        pin: Pin,
        lock: list[int],
        incarnation: Incarnation,
        cluster_id: bytes | None,
        marks: frozenset[str] = frozenset(),
        algorithm: str = DEFAULT,
    ) -> None:
        self.pin = pin
        self.path = pin.path
        """For messages. It may lead to another directory by now, and so may the other paths: see `Pin.route`."""
        self.log_path = pin.path / LOG
        self._store, self.installed, self.engine = _read_store(self._here)
        """``installed`` is the snapshot from which the store was installed, until the log continues after it;
        ``engine`` is the storage engine of the store."""
        self.incarnation = incarnation
        self._cluster_id = cluster_id
        self._marks = marks
        self._algorithm = algorithm
        self._lock = lock
        self.visit = Visit(self._here)

    @property
    def _here(self) -> Path:
        self.pin.check()  # Safety: the directory may have stayed while a copy's files have taken the place of its own
        return self.pin.route(self.path)

    @classmethod
    def open(cls, path: Path) -> DataDirectory:
        """
        Lock a data directory, creating it first if it is missing or empty.

        If the directory belongs to a cluster, nothing in it is deleted before `tidy`.

        Raises:
            OutOfSpaceError: The disk is full; try again when there is space.
            StartupError: It is in use, damaged, of another format or not kvorum's, or the disk fails; the text says
                what to do.

        Durable:
            The incarnation: a random number that only `discard` changes.
        """
        try:
            return cls._open(path)
        except OSError as error:
            raise refusal(path, error) from error

    @classmethod
    def _open(cls, path: Path) -> DataDirectory:
        places.refuse_dangling(path, *path.parents)
        make_directories(path, private=True)
        if not path.is_dir():
            msg = f"data directory {path} is not a directory; set [database] base_path to one"
            raise StartupError(msg)
        pin = Pin(path)
        with ExitStack() as undo:
            undo.callback(pin.close)
            try:
                directory = cls._take(pin)
            except OSError as error:
                raise refusal(path, error) from error
            except StartupError as error:
                error.args = (explained(str(error)),)
                raise
            undo.pop_all()
        return directory

    @classmethod
    def _take(cls, pin: Pin) -> DataDirectory:
        path = pin.route(pin.path)
        if not (path / IDENTITY).exists():
            _refuse_foreign(path)
        owner = owner_of(path)
        lock = _locked(path)
        with ExitStack() as undo:
            undo.callback(_unlock, lock)
            hand_over(path / LOCK, owner)
            if not (path / IDENTITY).exists():
                _write_identity(path, _new_incarnation(), None)
            directory = cls(pin, lock, *_read_identity(path))
            undo.callback(directory.visit.end)
            close_to_others(path)
            log_swap.recover(path)
            places.check(path / LOG, pin.route(directory.state_path))
            for part in (directory.log_path, directory.state_path):
                if pin.route(part).exists():
                    pin.add(part)
            if directory.cluster_id is None:
                directory.tidy()
            sync_directory(path)
            directory.visit.hand_over()
            undo.pop_all()
        return directory

    def tidy(self) -> None:
        """
        Delete what interrupted work has left, and create missing subdirectories.

        First check that the store and the log fit each other. If they don't, another store may be the only whole one.

        Raises:
            OutOfSpaceError: The disk is full.
            StartupError: The disk refuses.
        """
        try:
            log_swap.settle(self._here)
            for part in (self.log_path, self.state_path):
                if not self.pin.route(part).exists():
                    self.pin.add(part)
                    sync_directory(self._here)
            # Delete the incomplete store of an interrupted install, or the old one of a finished install.
            self.remove_other_stores()
        except OSError as error:
            raise refusal(self.path, error) from error

    def missing_store_file(self) -> Path:
        """Which file to ask for if `state_path` holds no store."""
        if not (self._here / STORE_POINTER).exists() and any(self._here.glob(f"{FIRST_STORE}.*")):
            return self.path / STORE_POINTER
        return self.state_path / "CURRENT" if self.pin.route(self.state_path).exists() else self.state_path

    def read_again(self, name: str) -> None:
        """
        Read `IDENTITY` or `STORE_POINTER` as the next start will; from any thread.

        Raises:
            OSError: The file is missing or cannot be read.
            ValueError: The file is damaged.
        """
        try:
            if name == IDENTITY:
                _read_identity(self._here)
                return
            if (self._store, self.engine) != (FIRST_STORE, DEFAULT_ENGINE):
                (self._here / STORE_POINTER).stat()
            _read_store(self._here)
        except StartupError as error:
            raise ValueError(error.__cause__ or "it has another format") from error

    @staticmethod
    def look(path: Path) -> Identity | None:
        """
        Whose data directory this is, or None if `open` would make a new one; changes nothing.

        Raises:
            StartupError: `open` would refuse it, unless because another process uses it.
        """
        try:
            return DataDirectory._look(path)
        except OSError as error:
            raise StartupError(explain(path, error)) from error

    @staticmethod
    def _look(path: Path) -> Identity | None:
        places.refuse_dangling(path, *path.parents)
        there = path
        while not there.exists() and there != there.parent:
            there = there.parent
        if not there.is_dir():
            msg = f"data directory {path} cannot be used: {there} is not a directory; set [database] base_path to one"
            raise StartupError(msg)
        if not os.access(there, os.W_OK | os.X_OK):
            is_read_only = os.statvfs(there).f_flag & os.ST_RDONLY
            raise OSError(errno.EROFS if is_read_only else errno.EACCES, f"{there} is not writable")
        if DataDirectory.is_at(path):
            incarnation, cluster_id, marks, algorithm = _read_identity(path)
            places.check(path / LOG, path / _read_store(path)[0])
            return Identity(incarnation, _REMOVED in marks, None if cluster_id is None else algorithm)
        if path.exists():
            _refuse_foreign(path)
        return None

    @property
    def state_path(self) -> Path:
        """Directory of the store."""
        return self.path / self._store

    def store_name(self) -> str:
        """The last part of `state_path`, which takes much longer to make."""
        return self._store

    def store_route(self, path: Path | None = None) -> Path:
        """
        What to give a storage engine: the way to the store, or to one of `new_store_path`.

        Raises:
            StorageFailedError: The new directory cannot be made, or this process has the store open already.
        """
        path = path or self.state_path
        try:
            if path != self.state_path and not self.pin.route(path).exists():
                places.make_successor(self._here / path.name, self._here / self._store)
            route = self.pin.add(path)
        except OSError as error:
            raise failure(self.path, error) from error
        # Safety: within one process, RocksDB's lock goes by the path, and each route is another path.
        if self.pin.is_shared(path):
            msg = f"the store in {path} is open already; if another process uses it, or this one, stop that first"
            raise StorageFailedError(msg)
        return route

    def new_store_path(self) -> Path:
        """A new name for the next store's directory."""
        numbers = (STORE_NAME.fullmatch(entry.name) for entry in self._here.iterdir())
        used = [int(found.group(1) or 0) for found in numbers if found]
        return self.path / f"{FIRST_STORE}.{max(used, default=0) + 1}"

    def set_store(self, path: Path, installed: Manifest | None) -> None:
        """
        Make another directory the store: the atomic step of an install.

        Args:
            path: From `new_store_path`; its contents are durable.
            installed: The snapshot after which the log must continue; None once it does.

        Raises:
            StorageFailedError: The change may not be durable: the next start finds either store, and both are complete.
        """
        assert path.parent == self.path
        try:
            sync_directory(self.pin.route(path))
            _write_store(self._here, path.name, installed, self.engine)
        except OSError as error:
            raise failure(self.path, error) from error
        self._store = path.name
        self.installed = installed

    def use_engine(self, engine: str) -> None:
        """
        Say which storage engine is about to open the store, and record it.

        Raises:
            StartupError: Another one has written the store.
            StorageFailedError: It could not be made durable.
        """
        check_engine(self._here, engine)
        if engine != self.engine:
            self.engine = engine
            self.set_store(self.state_path, None)

    def remove_other_stores(self) -> None:
        """Delete all store directories except the current one."""
        for entry in list(self._here.iterdir()):
            if entry.name != self._store and STORE_NAME.fullmatch(entry.name):
                self.remove_store(self.path / entry.name)

    def remove_store(self, path: Path) -> None:
        """Delete a store that is not the current one; raises OSError if the disk refuses."""
        places.remove(self.pin.release(path), self.pin.route(self.path) / self._store)

    @property
    def cluster_id(self) -> bytes | None:
        """Id of the cluster to which this directory belongs; None before it forms or joins one."""
        return self._cluster_id

    def set_cluster_id(self, cluster_id: bytes | None) -> None:
        """
        Record which cluster this directory belongs to.

        Args:
            cluster_id: Id of the cluster; None to leave a cluster in which this node has promised nothing.

        Raises:
            LocalError: It already belongs to another one.
            StorageFailedError: It could not be made durable.
        """
        assert cluster_id is None or len(cluster_id) == CLUSTER_ID_BYTES
        if self._cluster_id == cluster_id and not self.joining:
            return
        if cluster_id is not None and self._cluster_id not in (None, cluster_id):
            msg = f"{self.path} belongs to cluster {self._cluster_id.hex()} and cannot be given to {cluster_id.hex()}"
            raise LocalError(msg)
        self._keep(cluster_id, self._marks - {_JOINING})

    def replace_log(self, write: Callable[[Path], None], cluster_id: bytes) -> None:
        """
        Take another log, which ``write`` makes durable in an empty directory, and another cluster id.

        A crash leaves one of the two logs, whole; never the new one with the old id.

        Raises:
            StorageFailedError: The disk refuses.
        """
        here = self._here
        try:
            try:
                write(log_swap.begin(here))
                self._keep(cluster_id, self._marks)
                self.pin.release(self.log_path)
                log_swap.commit(here)
            finally:
                log_swap.settle(here)
                self.pin.add(self.log_path)
        except OSError as error:
            raise failure(self.path, error) from error

    def use_algorithm(self, algorithm: str) -> None:
        """
        Say with which consensus algorithm a node runs on this directory; recorded once it belongs to a cluster.

        Raises:
            StartupError: Its cluster has another one.
        """
        if self._cluster_id is not None:
            refuse_algorithm(self.path, self._algorithm, algorithm)
        self._algorithm = algorithm

    def discard(self) -> None:
        """
        Turn this directory into a new one that belongs to no cluster, in one atomic step. The next start clears it.

        Raises:
            OutOfSpaceError: The disk is full.
            StorageFailedError: It could not be made durable.
        """
        incarnation = _new_incarnation()
        try:
            _write_identity(self._here, incarnation, None)
        except OSError as error:
            raise failure(self.path, error) from error
        self.incarnation, self._cluster_id, self._marks = incarnation, None, frozenset()

    def clear(self) -> None:
        """
        Delete log and store of a directory that belongs to no cluster, left by `discard` or an interrupted start.

        Raises:
            OutOfSpaceError: The disk is full.
            StartupError: The disk refuses.
        """
        assert self._cluster_id is None
        try:
            for path in (self.log_path, self.state_path):
                places.empty(self.pin.release(path))
                self.pin.add(path)
            sync_directory(self._here)
        except OSError as error:
            raise refusal(self.path, error) from error
        if self.installed is not None:
            self.set_store(self.state_path, None)

    def _keep(self, cluster_id: bytes | None, marks: frozenset[str]) -> None:
        try:
            _write_identity(self._here, self.incarnation, cluster_id, marks, self._algorithm)
        except OSError as error:
            raise failure(self.path, error) from error
        self._cluster_id = cluster_id
        self._marks = marks

    @property
    def joining(self) -> bool:
        """Set by earlier releases: the directory belongs to a cluster, but its log may still be empty."""
        return _JOINING in self._marks

    @property
    def removed(self) -> bool:
        """Whether the cluster has removed this directory. It can then never be a member again."""
        return _REMOVED in self._marks

    def set_removed(self) -> None:
        """
        Record durably that the cluster has removed this directory.

        Raises:
            StorageFailedError: It could not be made durable.
        """
        if not self.removed:
            self._keep(self._cluster_id, self._marks | {_REMOVED})

    @property
    def doubted(self) -> bool:
        """
        Whether this directory was restored from an older copy and has not caught up yet.

        It may not vote until then.
        """
        return _DOUBTED in self._marks

    def set_doubted(self, doubted: bool) -> None:  # noqa: FBT001 - a fact about the directory
        """
        Record `doubted` durably.

        Raises:
            StorageFailedError: It could not be made durable.
        """
        if doubted is not self.doubted:
            self._keep(self._cluster_id, self._marks ^ {_DOUBTED})

    @property
    def aside(self) -> Path:
        """The path to which `set_aside` moves this directory."""
        return self.path.with_name(f"{self.path.name}.removed")

    def set_aside(self) -> Path:
        """
        Move this directory away, to make room for a new one. The object must not be used afterwards.

        Only one directory is kept; an older one is deleted. The new directory will use the same disks.

        Raises:
            StartupError: The disk refuses.
        """
        aside = self.aside
        try:
            self.pin.check()
            self.remove_aside()
            self.path.rename(aside)
            places.prepare_like(self.path, aside, self._store)
            sync_directory(aside.parent)
        except OSError as error:
            raise StartupError(explain(self.path, error)) from error
        finally:
            self.close()
        return aside

    def remove_aside(self) -> bool:
        """Delete the directory that `set_aside` has kept; returns whether there was one, or raises OSError."""
        if not os.path.lexists(self.aside):
            return False
        # Safety: 0.10.0 never deleted such a link, so its disk may have a new use by now.
        if self.aside.is_symlink() and _may_be_needed(self.aside):
            msg = f"{self.aside} leads to a data directory that the cluster has not removed; delete only the link"
            raise OSError(msg)
        places.remove_data_directory(self.aside, self.log_path, self.state_path)
        return True

    @staticmethod
    def is_at(path: Path) -> bool:
        """Whether a path is a data directory; unlike `open`, this never creates one."""
        return (path / IDENTITY).is_file()

    def close(self) -> None:
        """Release the lock; the object must not be used afterwards, except to close it again."""
        self.visit.end()
        _unlock(self._lock)
        self.pin.close()


def refuse_algorithm(path: Path, recorded: str, wanted: str) -> None:
    """
    Check that a node runs the consensus algorithm of its cluster.

    Raises:
        StartupError: It does not.
    """
    if recorded != wanted:
        msg = (
            f"data directory {path} belongs to a cluster that runs {recorded}, and [consensus] algorithm is {wanted}. "
            f"A cluster keeps the algorithm with which it was formed: set it to {recorded}. To change it, save a "
            "snapshot and restore it as a new cluster"
        )
        raise StartupError(msg)


def store_name(path: Path) -> str:
    """The name of the store, in a data directory that is not open."""
    name, _, _ = _read_store(path)
    return name


def check_engine(path: Path, wanted: str) -> None:
    """
    Check that a storage engine can read the store of a data directory; changes nothing.

    Raises:
        StartupError: Another one has written it, or the directory is damaged.
    """
    _, _, engine = _read_store(path)
    if engine == wanted or _read_identity(path)[1] is None:  # without a cluster, there is nothing in the store
        return
    msg = (
        f"the store in data directory {path} was written by {engine}, and [database] engine is {wanted}, which cannot "
        f"read it: set it to {engine}. To change the engine of this node, {REBUILD}"
    )
    if not (path / STORE_POINTER).exists():
        msg += f". If {wanted} did write the store, {STORE_POINTER} is missing: give the node that file back"
    raise StartupError(explained(msg))


def _may_be_needed(path: Path) -> bool:
    """Whether this is a data directory that does not say that it was removed."""
    try:
        return DataDirectory.is_at(path) and _REMOVED not in _read_identity(path)[2]
    except StartupError:
        return True


def _refuse_foreign(path: Path) -> None:
    # The identity file distinguishes a restore from an unrelated directory of the same name.
    if DataDirectory.is_at(path / RESTORING):
        msg = (
            f"data directory {path} is incomplete: kvorum snapshot restore did not finish; "
            "empty the directory and restore the snapshot again"
        )
        raise StartupError(msg)
    places.refuse_dangling(path / IDENTITY)
    places.check(path / LOG, path / FIRST_STORE)
    foreign = places.contents(path) - _HALF_MADE
    if foreign:
        msg = (
            f"data directory {path} is not empty and was not made by kvorum (no {IDENTITY}; it holds "
            f"{places.listed(path, foreign)}); "
            "set [database] base_path to an empty directory, or restore its identity file"
        )
        if LOG in foreign:
            msg += f". If that file is lost, {REBUILD}"
        raise StartupError(msg)


def _unlock(lock: list[int]) -> None:
    while lock:
        if (descriptor := lock.pop()) >= 0:
            os.close(descriptor)


def _locked(path: Path) -> list[int]:
    try:  # O_EXCL creates no file at the other end of a link
        descriptor = os.open(path / LOCK, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644)
    except FileExistsError:
        descriptor = os.open(path / LOCK, os.O_RDWR | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        second = kernel_lock(descriptor)
    except BlockingIOError as error:
        holder = os.read(descriptor, 32).decode(errors="replace").strip() or "unknown"
        os.close(descriptor)
        msg = (
            f"data directory {path} is in use by process {holder}; stop that node first. "
            "A second node needs a [database] base_path of its own"
        )
        raise DirectoryInUseError(msg, holder) from error
    except OSError:
        os.close(descriptor)
        raise
    lock = [descriptor, second]
    try:
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
    except OSError:
        _unlock(lock)
        raise
    return lock


def _checksum(incarnation: str, cluster_id: str | None, marks: frozenset[str], algorithm: str) -> int:
    """
    Checksum of what the identity file says.

    Without marks and with the default algorithm it is that of earlier releases, so that old and new ones read such
    files. Earlier ones refuse a directory of another algorithm as damaged.
    """
    others = [] if algorithm == DEFAULT else [algorithm]
    return zlib.crc32(" ".join([str(FORMAT), incarnation, str(cluster_id), *sorted(marks), *others]).encode())


def _new_incarnation() -> Incarnation:
    """Nonzero: an incarnation of 0 means "not known yet" everywhere else."""
    return secrets.randbelow(2**64 - 1) + 1


def _write_identity(
    path: Path,
    incarnation: Incarnation,
    cluster_id: bytes | None,
    marks: frozenset[str] = frozenset(),
    algorithm: str = DEFAULT,
) -> None:
    """Replace the identity file; after a crash, either the old or the new one is there, complete."""
    spelt, cluster = f"{incarnation:016x}", cluster_id.hex() if cluster_id else None
    identity = {
        "format": FORMAT,
        "incarnation": spelt,
        "cluster_id": cluster,
        **dict.fromkeys(sorted(marks), True),
        **({} if algorithm == DEFAULT else {"algorithm": algorithm}),
        "crc32": _checksum(spelt, cluster, marks, algorithm),
    }
    _write_json(path / IDENTITY, identity)


def _write_json(file: Path, document: object) -> None:
    write_atomically(file, json.dumps(document, indent=2).encode() + b"\n")


def _read_identity(path: Path) -> tuple[Incarnation, bytes | None, frozenset[str], str]:
    file = path / IDENTITY
    try:
        identity = json.loads(file.read_bytes())
        version = identity["format"]
        if version != FORMAT:
            msg = f"{file} has format {version}; this release reads {FORMAT}: start the release that wrote it"
            raise StartupError(msg)
        incarnation, cluster_id = identity["incarnation"], identity["cluster_id"]
        marks = frozenset(mark for mark in (_JOINING, _REMOVED, _DOUBTED) if identity.get(mark) is True)
        algorithm = str(identity.get("algorithm", DEFAULT))
        if identity["crc32"] != _checksum(incarnation, cluster_id, marks, algorithm):
            msg = "checksum does not match"
            raise ValueError(msg)
        return int(incarnation, 16), bytes.fromhex(cluster_id) if cluster_id is not None else None, marks, algorithm
    except (ValueError, KeyError, TypeError) as error:
        msg = f"identity file {file} is damaged ({error}); {REBUILD}"
        raise StartupError(msg) from error


def _store_checksum(name: str, installed: str | None, engine: str) -> int:
    """With the default engine it is that of earlier releases. They refuse the store of another one as damaged."""
    others = "" if engine == DEFAULT_ENGINE else f" {engine}"
    return zlib.crc32(f"{FORMAT} {name} {installed}{others}".encode())


def _write_store(path: Path, name: str, installed: Manifest | None, engine: str) -> None:
    """Replace the file that names the store; after a crash, either the old or the new one is there, complete."""
    spelt = installed.encode().hex() if installed else None
    pointer = {
        "format": FORMAT,
        "directory": name,
        "installed": spelt,
        **({} if engine == DEFAULT_ENGINE else {"engine": engine}),
        "crc32": _store_checksum(name, spelt, engine),
    }
    _write_json(path / STORE_POINTER, pointer)


def _read_store(path: Path) -> tuple[str, Manifest | None, str]:
    file = path / STORE_POINTER
    places.refuse_dangling(file)
    if not file.exists():
        return FIRST_STORE, None, DEFAULT_ENGINE
    try:
        pointer = json.loads(file.read_bytes())
        if pointer["format"] != FORMAT:
            msg = f"{file} has format {pointer['format']}; this release reads {FORMAT}: start the release that wrote it"
            raise StartupError(msg)
        name, installed = pointer["directory"], pointer["installed"]
        engine = str(pointer.get("engine", DEFAULT_ENGINE))
        if pointer["crc32"] != _store_checksum(name, installed, engine) or not STORE_NAME.fullmatch(name):
            msg = "checksum does not match"
            raise ValueError(msg)
        return name, Manifest.decode(bytes.fromhex(installed)) if installed is not None else None, engine
    except StartupError:
        raise
    except (ValueError, KeyError, TypeError, KvorumError) as error:
        msg = f"{file}, which names the store, is damaged ({error}); {REBUILD}"
        raise StartupError(msg) from error
