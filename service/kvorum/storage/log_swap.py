"""
Puts another log in the place of a data directory's log (docs/internals/formats/log.md).

After a crash at any step, `recover` leaves the old log or the new one, whole. Each function takes the data directory.
"""

from __future__ import annotations

import os
import shutil
from typing import TYPE_CHECKING

from kvorum.storage import places
from kvorum.storage.layout import LINKED_LOG_DRAFT, LOG, LOG_BEFORE, LOG_DRAFT
from kvorum.storage.ownership import PART_MODE, hand_over_to_parent, sync_directory

if TYPE_CHECKING:
    from pathlib import Path


def begin(path: Path) -> Path:
    """Make an empty directory for the new log, on the disk of the old one."""
    settle(path)
    log, draft = path / LOG, path / LOG_DRAFT
    if log.is_symlink():
        places.make_linked(draft, log.readlink() / LINKED_LOG_DRAFT)
    else:
        draft.mkdir(PART_MODE)
    return draft


def commit(path: Path) -> None:
    """Make the draft the log."""
    for old, new in ((LOG, LOG_BEFORE), (LOG_DRAFT, LOG)):
        (path / old).rename(path / new)
        sync_directory(path)


def recover(path: Path) -> None:
    """Bring the log that counts to its place. If `commit` ended between its renames, that is the old log."""
    log, before = path / LOG, path / LOG_BEFORE
    if not os.path.lexists(before):
        return
    if _leads_to_draft(log, before):
        _copy_segments(log, before)
    elif os.path.lexists(log):
        return
    before.rename(log)
    sync_directory(path)


def settle(path: Path) -> None:
    """Recover, and delete the log that does not count."""
    recover(path)
    log = path / LOG
    for leftover in (path / LOG_BEFORE, path / LOG_DRAFT, log / LINKED_LOG_DRAFT):
        places.remove(leftover, log)


def _leads_to_draft(log: Path, before: Path) -> bool:
    draft = before / LINKED_LOG_DRAFT
    return before.is_symlink() and log.exists() and draft.exists() and log.samefile(draft)


def _copy_segments(log: Path, target: Path) -> None:
    """Fill the target of the operator's link. Moving the files instead would leave half a log after a crash."""
    places.empty(target)
    for segment in places.own_files(log):
        with segment.open("rb") as original, (target / segment.name).open("xb") as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            os.fsync(copy.fileno())
        hand_over_to_parent(target / segment.name)
    sync_directory(target)
