"""Turns the system's errors in a data directory into errors that name the cause and the way out."""

from __future__ import annotations

import errno
import os
from typing import TYPE_CHECKING

from kvorum.core.errors import KvorumError, OutOfSpaceError, StartupError, StorageFailedError
from kvorum.storage.free_space import NO_INODES, lacks_inodes
from kvorum.storage.ownership import denied
from kvorum.storage.pin import explained

if TYPE_CHECKING:
    from pathlib import Path


def refusal(path: Path, error: OSError) -> KvorumError:
    """The error for a directory that is being opened."""
    return (OutOfSpaceError if _is_full(error) else StartupError)(explain(path, error))


def failure(path: Path, error: OSError) -> StorageFailedError:
    """The error for a directory that is in use."""
    return (OutOfSpaceError if _is_full(error) else StorageFailedError)(explain(path, error))


def explain(path: Path, error: OSError) -> str:
    """The text of either error."""
    if _is_full(error) and lacks_inodes(path):
        text = f"{path}: {error}; {NO_INODES}"
    elif _is_full(error):
        text = f"{path}: the disk is full ({error}); free space or enlarge the volume"
    elif isinstance(error, PermissionError):
        text = denied(path, error)
    elif error.errno == errno.EROFS:
        text = f"{path} cannot be written by user {os.getuid()} ({error}); mount it writable"
    else:
        text = f"{path} cannot be used: {error}"
    return explained(f"data directory {text}")


def _is_full(error: OSError) -> bool:
    return error.errno in {errno.ENOSPC, errno.EDQUOT}
