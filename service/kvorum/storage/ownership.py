"""
Keeps a data directory closed to strangers, and usable for its owner when another user opens it, such as root.

Whoever opens a directory writes to it, if only a new segment of the log. Root gives such files to the owner. Another
user cannot, and shares them as the owner has shared the lock file, which is what has let that user in.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

_CANNOT_SYNC: Final = frozenset({errno.EACCES, errno.EPERM, errno.EINVAL, errno.ENOTSUP})
"""This user may not read the directory, or its file system syncs no directories."""

PART_MODE: Final = 0o770
"""Of the directories of log and store. The umask and the data directory decide whether the group gets in."""


def sync_directory(path: Path) -> None:
    """Make created, renamed and deleted names in a directory durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def make_directories(path: Path, *, private: bool = False) -> None:
    """
    Create a directory and its missing parents, durably. Root gives them to the owner of the directory above.

    A ``private`` directory is its owner's alone, unless the one above passes its group on, as with ``fsGroup``.
    """
    missing = [each for each in (path, *path.parents) if not each.exists()]
    for each in reversed(missing):
        each.mkdir(_private_mode(each) if private and each == path else 0o777, exist_ok=True)
        hand_over_to_parent(each)
        try:
            sync_directory(each.parent)
        except OSError as error:
            if error.errno not in _CANNOT_SYNC:
                raise


def _private_mode(path: Path) -> int:
    """The mode for a new data directory."""
    return PART_MODE if path.parent.stat().st_mode & stat.S_ISGID else 0o700


def close_to_others(directory: Path) -> None:
    """Take the rights of others from a directory, if this user may. The group keeps its rights."""
    with contextlib.suppress(OSError):  # the top of a volume is often root's; log and store are closed as well
        mode = stat.S_IMODE(directory.stat().st_mode)
        if mode & stat.S_IRWXO and not mode & stat.S_ISVTX:  # /tmp is everybody's
            directory.chmod(mode & ~stat.S_IRWXO)


def hand_over(name: str | Path, owner: os.stat_result, directory: int | None = None) -> None:
    """Let the owner use a file that this user has made, as far as the system allows that."""
    if owner.st_uid == os.geteuid():
        return
    with contextlib.suppress(OSError, NotImplementedError):
        found = os.stat(name, dir_fd=directory, follow_symlinks=False)
        is_directory = stat.S_ISDIR(found.st_mode)
        # Safety: a link may lead to a file that has nothing to do with the directory.
        if found.st_uid != os.geteuid() or stat.S_ISLNK(found.st_mode) or (found.st_nlink > 1 and not is_directory):
            return
        if found.st_uid == 0:
            os.chown(name, owner.st_uid, owner.st_gid, dir_fd=directory, follow_symlinks=False)
            return
        with contextlib.suppress(PermissionError):  # this user is not in that group
            os.chown(name, -1, owner.st_gid, dir_fd=directory, follow_symlinks=False)
        shared = owner.st_mode & 0o066
        searchable = (shared & 0o044) >> 2 if is_directory else 0
        os.chmod(name, stat.S_IMODE(found.st_mode) | shared | searchable, dir_fd=directory)


def hand_over_to_parent(path: Path) -> None:
    """Root gives a new file or directory to the owner of the directory that holds it."""
    above = path.parent.stat()
    if os.geteuid() == 0 and not above.st_mode & stat.S_ISVTX:  # /tmp is everybody's
        hand_over(path, above)


def denied(path: Path, error: object) -> str:
    """The message for a file or directory that this user may not use."""
    user = os.geteuid()
    return (
        f"{path} cannot be written by user {user} ({error}). If the data is another user's, run this as that user. If "
        f"another user has left files there, give them back with chown -R {user} on the whole data directory"
    )
