"""
Reaches an open directory by its inode, because its path may lead to another directory at any moment.

RocksDB opens files by path, and in threads of its own. A check before each call would not cover those. So RocksDB gets
a *route*: a path that leads to the directory that was opened (storage/DESIGN.md#a-directory-that-is-replaced).
"""

from __future__ import annotations

import contextlib
import os
import re
import threading
from collections import deque
from pathlib import Path
from typing import Final

from kvorum.core.errors import StorageFailedError
from kvorum.storage.ownership import PART_MODE, close_to_others

RETIRED_MAX: Final = 16
"""A scan can keep a replaced store open. The descriptors of so many former stores are kept from being used again."""

_ROUTE: Final = re.compile(r"/proc/self/task/\d+/fd/\d+|/\.vol/\d+/\d+")
_routes: Final[dict[str, tuple[Pin, Path]]] = {}
"""The pin and the path of each route that is in use, for `explained`."""


class DirectoryLostError(StorageFailedError):
    """A directory or file that is in use was deleted, moved or replaced."""

    def __init__(self, path: Path) -> None:
        super().__init__(
            f"{path} was deleted or moved while the node ran, or replaced by a copy. Nothing more is written to it. "
            "Every acknowledged write is in the original: if that still exists, put it back and open it again"
        )


class _Opened:
    """One open directory."""

    def __init__(self, path: Path, way: Path, thread: str) -> None:
        self.path = path
        self.descriptor = os.open(way, os.O_RDONLY | os.O_DIRECTORY)
        self.identity = found = os.fstat(self.descriptor)
        linux, macos = f"/proc/self/task/{thread}/fd/{self.descriptor}", f"/.vol/{found.st_dev}/{found.st_ino}"
        self.route = path
        for route in (linux, macos):
            with contextlib.suppress(OSError):
                if os.path.samestat(os.stat(f"{route}/."), found):  # noqa: PTH116 - Path would drop the dot
                    self.route = Path(route)

    def cut_off(self) -> None:
        """Make the descriptor that of /dev/null. If it were closed, its number could soon lead to another directory."""
        with contextlib.suppress(OSError), Path(os.devnull).open("rb") as nothing:
            os.dup2(nothing.fileno(), self.descriptor, inheritable=False)

    def close(self) -> None:
        _routes.pop(str(self.route), None)
        os.close(self.descriptor)


class Pin:
    """
    An open directory, and some of its subdirectories, which may be replaced on their own.

    The thread that makes the pin must live as long as the pin is used, because Linux's routes end with that thread. A
    store that outlives an embedded node therefore never reaches the next directory that gets the same descriptor.
    """

    def __init__(self, path: Path) -> None:
        """Open a directory; raises OSError if there is none."""
        self.path = path
        self._thread = ""
        with contextlib.suppress(OSError):  # not `get_native_id`: /proc may be that of another namespace
            self._thread = Path("/proc/thread-self").readlink().name
        self._process = os.getpid()
        self._changing = threading.RLock()
        self._opened: dict[tuple[str, ...], _Opened] = {}
        """By the parts of their paths, which `route` can cut without making a new path."""
        self._retired: deque[_Opened] = deque()
        self._lost: Path | None = None
        self._open(path, path)

    def _open(self, path: Path, way: Path) -> None:
        opened = self._opened[path.parts] = _Opened(path, way, self._thread)
        _routes[str(opened.route)] = self, path

    def route(self, path: Path) -> Path:
        """The way to a file of this directory, wherever the directory is by now. After `close` it leads nowhere."""
        names, own = path.parts, self.path.parts
        if names[: len(own)] != own:
            msg = f"{path} is not in {self.path}"
            raise ValueError(msg)
        opened = self._opened.get(names[: len(own) + 1]) or self._opened.get(own)
        if opened is None:
            return Path(os.devnull, path.name)
        names_below = names[len(opened.path.parts) :]
        return opened.route.joinpath(*names_below) if names_below else opened.route

    def add(self, path: Path) -> Path:
        """Pin a subdirectory too, which is made if it is missing and is closed to others; returns its route."""
        with self._changing:
            if path.parts not in self._opened:
                self.route(path).mkdir(PART_MODE, exist_ok=True)
                close_to_others(self.route(path))
                self._open(path, self.route(path))
            return self.route(path)

    def is_shared(self, path: Path) -> bool:
        """Whether another pin of this process has a pinned subdirectory open too."""
        identity = self._opened[path.parts].identity
        others = [pin._opened.get(its.parts) for pin, its in list(_routes.values()) if pin is not self]  # noqa: SLF001
        return any(os.path.samestat(other.identity, identity) for other in others if other is not None)

    def release(self, path: Path) -> Path:
        """Let go of a subdirectory that is about to be deleted or renamed; returns the way to it."""
        with self._changing:
            if (opened := self._opened.pop(path.parts, None)) is not None:
                opened.cut_off()
                self._retired.append(opened)
            if len(self._retired) > RETIRED_MAX:
                self._retired.popleft().close()
            return self.route(path)

    def check(self, file: tuple[Path, os.stat_result] | None = None) -> None:
        """
        Check that the path of each directory, and of one open file, still leads to what was opened.

        Raises:
            DirectoryLostError: One does not. From then on, the routes lead nowhere.
        """
        with self._changing:
            known = [(opened.path, opened.identity) for opened in self._opened.values()] + ([file] if file else [])
            self._lost = self._lost or next((path for path, identity in known if not leads_to(path, identity)), None)
            if self._lost is not None:
                for opened in self._opened.values():
                    opened.cut_off()
                raise DirectoryLostError(self._lost)

    def close(self) -> None:
        """Close the descriptors, once nothing uses their routes."""
        # In a forked child, the thread that held the lock is gone.
        with self._changing if self._process == os.getpid() else contextlib.nullcontext():
            while self._opened:
                self._opened.popitem()[1].close()
            while self._retired:
                self._retired.pop().close()


def leads_to(path: Path, identity: os.stat_result) -> bool:
    """Whether a path is still the name of an open file."""
    try:
        return os.path.samestat(path.stat(), identity)
    except PermissionError:  # a program that has given up its privileges still has its open files
        return True
    except OSError:
        return False


def explained(text: str) -> str:
    """The text of an error for users: with paths in place of routes, or the loss of the directory if that is why."""
    for route in _ROUTE.findall(text):
        if (found := _routes.get(route)) is not None:
            try:
                found[0].check()
            except DirectoryLostError as error:
                return str(error)
    return _ROUTE.sub(lambda route: str(_routes.get(route[0], (None, route[0]))[1]), text)
