"""Tells damaged data from the other failures of a disk, and from defects."""

from __future__ import annotations

import errno
import os
import re
from typing import Final

from kvorum.core.damage import DamagedDataError, Fault, Finding
from kvorum.core.errors import StorageFailedError
from kvorum.storage.pin import explained

UNREADABLE: Final = frozenset({errno.EIO, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO)})
"""The errors of a failed read. With the last two, Linux's file systems report damage to their own structures."""

_EIO_TEXTS: Final = ("Input/output error", "I/O error")
"""Of glibc and of musl."""

_TABLE: Final = re.compile(r".*/([^/]+/[0-9]+\.sst)", re.DOTALL)
"""The last table in a text, with the directory of its store."""
_OFFSET: Final = re.compile(r"(?:pread|\.sst) offset ([0-9]+)")


def damage_behind(error: BaseException) -> Finding | None:
    """The damage that has caused an error; None if the error has another cause."""
    if isinstance(error, DamagedDataError):
        return error.finding
    # For speed, nothing translates the errors of rocksdict's `get`, which are bare exceptions.
    return finding_in(str(error)) if type(error) is Exception else None


def is_like_an_outage(finding: Finding) -> bool:
    """Whether a read has failed, and the file system has not blamed its own structures."""
    broken_structures = tuple(map(os.strerror, UNREADABLE - {errno.EIO}))
    return finding.fault == Fault.READ and not finding.cause.endswith(broken_structures)


def rocksdb_failure(status: str, message: str) -> StorageFailedError:
    """The error for a status of RocksDB, with this message."""
    finding, text = finding_in(status), explained(message)
    return StorageFailedError(text) if finding is None else DamagedDataError(finding, text)


def finding_in(status: str) -> Finding | None:
    """The bindings give only the text of RocksDB's status."""
    cause = explained(status)
    if cause.startswith("Corruption: "):
        fault = Fault.CHECKSUM
    elif cause.startswith("IO error: While pread") and cause.endswith((*_EIO_TEXTS, *map(os.strerror, UNREADABLE))):
        fault = Fault.READ
    else:
        return None
    table, offset = _TABLE.match(cause), _OFFSET.search(cause)
    return Finding(cause, fault, table[1] if table else "", int(offset[1]) if offset else None)
