"""
The names of kvorum's files in a data directory, and the atomic write that replaces one.

RocksDB names the other files of a store, and `wal.layout` names the segments of the log.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, Final

from kvorum.storage.ownership import hand_over, sync_directory

if TYPE_CHECKING:
    from pathlib import Path

DRAFT_SUFFIX: Final = ".new"
"""Ends the name of a file or a log that is not complete yet."""

LOCK: Final = "kvorum.lock"
"""Locked while a process uses the directory; holds the id of that process."""
IDENTITY: Final = "kvorum.json"
"""Format, incarnation and cluster id (docs/internals/formats/log.md)."""
STORE_POINTER: Final = "store.json"
"""Which directory is the store, and of which engine. Without this file: `FIRST_STORE` and the default engine."""
PEER_NOTES: Final = "peers.json"
"""How far the peers have come; optional."""
SCAN: Final = "scan"
"""What the node knows of the cluster's scans; optional."""
LAST_REBUILD: Final = "rebuilt"
"""When the store was last rebuilt, in milliseconds since 1970; optional."""
SERVICE_ACCOUNT_KEYS: Final = "service-account-keys.json"
"""Public keys of Kubernetes; optional."""
SOCKET: Final = "kvorum.sock"
"""Where the owner of a ``file:`` database serves other processes."""
RESTORING: Final = "restoring"
"""The directory in which a snapshot is restored. Its files move up when all of them are complete."""

LOG: Final = "log"
LOG_DRAFT: Final = LOG + DRAFT_SUFFIX
LOG_BEFORE: Final = "log.old"
"""The consensus log, and the two logs that exist while a relocation replaces it."""
LOG_NAMES: Final = (LOG, LOG_DRAFT, LOG_BEFORE)
LINKED_LOG_DRAFT: Final = "kvorum-log.new"
"""If the log is a link, `LOG_DRAFT` is a link to this directory inside the log."""

FIRST_STORE: Final = "state"
STORE_NAME: Final = re.compile(r"state(?:\.([1-9][0-9]*))?")
"""Each installed snapshot gets a new store: ``state.1`` and so on."""

# These files lie in the directory of a store, and go away with that store.
DAMAGE_MARK: Final = "DAMAGED"
COMPACTION_DUE: Final = "compaction-due"
COMPACTION_DONE: Final = "compaction-done"

_ROCKSDB_FILES: Final = (
    r"CURRENT|IDENTITY|LOCK|LOG(\.old\.\d+)?",
    r"(MANIFEST|OPTIONS)-\d{6,}(\.dbtmp)?",
    r"\d{6,15}\.(sst|blob|log|dbtmp)(\.trash)?",  # a segment of the log has 16 digits
    r"rocksdict-config\.json",
)


def _with_drafts(*names: str) -> list[str]:
    return [re.escape(name + suffix) for name in names for suffix in ("", DRAFT_SUFFIX)]


STORE_FILE: Final = "|".join([*_ROCKSDB_FILES, *_with_drafts(DAMAGE_MARK, COMPACTION_DUE, COMPACTION_DONE)])
NODE_FILE: Final = "|".join(
    _with_drafts(LOCK, IDENTITY, STORE_POINTER, PEER_NOTES, SCAN, LAST_REBUILD, SERVICE_ACCOUNT_KEYS, SOCKET)
)
"""Patterns for the files of a store and of a data directory. Behind a link, no other file is deleted."""


def owner_of(path: Path) -> os.stat_result:
    """Whose data directory this is. The lock file tells: the top of a volume often belongs to root, whoever uses it."""
    try:
        return (path / LOCK).lstat()
    except FileNotFoundError:
        return path.stat()


def write_atomically(file: Path, content: bytes) -> None:
    """Replace a file durably. After a crash, either the old or the new content is there, complete."""
    draft = file.with_name(file.name + DRAFT_SUFFIX)
    draft.unlink(missing_ok=True)  # it may be another user's, or a link
    with draft.open("xb") as opened:
        opened.write(content)
        opened.flush()
        os.fsync(opened.fileno())
    hand_over(draft, owner_of(file.parent))
    draft.rename(file)
    sync_directory(file.parent)
