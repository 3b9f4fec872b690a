"""Finds the file that a write must replace. A rename onto a symbolic link would replace only the link."""

from __future__ import annotations

import errno
import os
import re
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

_DESCRIPTORS: Final = re.compile(r"/dev/fd|/proc/.+/fd")
"""The directories to which /dev/stdout and its like lead."""


def file_behind(path: Path) -> Path:
    """
    The path itself, or the end of its links. The file need not exist.

    Raises:
        OSError: No regular file may take that place, or the system does not follow the links.
    """
    with suppress(FileNotFoundError, NotADirectoryError):
        if not stat.S_ISREG(path.stat().st_mode):  # also raises for a loop of links
            raise OSError(errno.EINVAL, "it is no regular file")
    while not _DESCRIPTORS.fullmatch(str(path.parent.resolve())):
        if not path.is_symlink():
            return path
        path = path.parent.resolve() / path.readlink()
    raise OSError(errno.EINVAL, "it stands for a stream, such as standard output")


def link_note(path: Path) -> str:
    """The end of an error about a link, which names the link's target. Empty for other paths."""
    try:
        path.readlink()
    except OSError:
        return ""
    return f" ({path} is a link, and stands for {os.path.realpath(path)})"
