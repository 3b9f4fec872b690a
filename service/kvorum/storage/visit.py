"""Hands new files to the owner of a data directory while another user has the directory open (`ownership`)."""

from __future__ import annotations

import contextlib
import os
import threading
from typing import TYPE_CHECKING, Final

from kvorum.storage.layout import LOCK, owner_of
from kvorum.storage.ownership import hand_over

if TYPE_CHECKING:
    from pathlib import Path

LOOK_S: Final = 0.25
"""How often new files are handed over while the directory is open, for the process may be killed."""


class Visit:
    """Hands over the files of a data directory, from now until `end`; does nothing in a directory of this user."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._owner = owner_of(path)
        self._process = os.getpid()
        self._seen: set[tuple[str, str]] = set()
        self._ended = threading.Event()
        if self._owner.st_uid == os.geteuid():
            self._ended.set()
        else:
            threading.Thread(target=self._run, name="kvorum-ownership", daemon=True).start()

    def _run(self) -> None:
        while not self._ended.wait(LOOK_S):
            self._hand_over(self._seen)

    def hand_over(self) -> None:
        """Hand all files over now."""
        if not self._ended.is_set():
            self._hand_over(set())

    def _hand_over(self, known: set[tuple[str, str]]) -> None:
        seen = set()
        with contextlib.suppress(OSError):  # the directory was moved or deleted
            for folder, folders, files, descriptor in os.fwalk(top := f"{self._path}/."):
                # Safety: the path may lead to another directory by now.
                if folder == top and not os.path.samestat(os.lstat(LOCK, dir_fd=descriptor), self._owner):
                    break
                for name in (*folders, *files):
                    # Only the many table files are skipped: other names are used again for new files.
                    if name.endswith(".sst"):
                        seen.add((folder, name))
                    if (folder, name) not in known and name != "lost+found":
                        hand_over(name, self._owner, descriptor)
        self._seen = seen

    def end(self) -> None:
        """Hand over the last files, once they are closed. A forked child leaves that to its parent."""
        if self._process == os.getpid():
            self.hand_over()
            self._ended.set()
