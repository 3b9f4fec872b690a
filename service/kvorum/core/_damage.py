"""Tells damaged data from the other failures of a disk, and from defects."""

from __future__ import annotations

import re
from typing import Final

from kvorum.core.errors import StorageFailedError

_UNREADABLE: Final = "Input/output error|Bad message|Structure needs cleaning"
"""With the last two, Linux's file systems report damage to their own structures."""

_CAUSE: Final = re.compile(
    r"Corruption: [^;]*"  # RocksDB: a wrong checksum, or a file that is too short
    rf"|IO error: While pread[^;]*(?:{_UNREADABLE})"  # RocksDB: a sector that cannot be read
    r"|^[^;]* is damaged at offset [^;]*"  # the log: a wrong checksum
    rf"|^cannot read [^;]* at offset [^;]*(?:{_UNREADABLE})"  # the log: a sector that cannot be read
)


def damage_behind(error: BaseException) -> str | None:
    """The damage that has caused an error, in words and without advice; None if the error has another cause."""
    # For speed, nothing translates the errors of rocksdict's `get`, which are bare exceptions.
    is_of_storage = isinstance(error, StorageFailedError) or type(error) is Exception
    found = _CAUSE.search(str(error)) if is_of_storage else None
    return None if found is None else found[0]
