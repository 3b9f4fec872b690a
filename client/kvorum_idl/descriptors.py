"""The descriptors that this process has open."""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvorum_idl.interrupts import pass_on

if TYPE_CHECKING:
    from collections.abc import Iterator

own_pipes: Final[set[int]] = set()
"""The inodes of the pipes that kvorum has had a library make. No object tells of them."""


def open_now() -> dict[int, os.stat_result]:
    """By their numbers."""
    found = {}
    for entry in Path("/dev/fd").glob("*"):
        try:
            found[int(entry.name)] = os.fstat(int(entry.name))
        except OSError as problem:  # closed meanwhile
            pass_on(problem)
    return found


@contextlib.contextmanager
def making_own_pipes() -> Iterator[None]:
    """Add the pipes that appear meanwhile to `own_pipes`."""
    before = _pipes()
    yield
    own_pipes.update(_pipes() - before)


def _pipes() -> set[int]:
    return {each.st_ino for each in open_now().values() if stat.S_ISFIFO(each.st_mode)}
