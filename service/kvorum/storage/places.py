"""
Makes and deletes the directories of log and store, which an operator may have put on other disks.

A plain directory is kvorum's alone. The target of a symbolic link and a mount point are the operator's: kvorum deletes
only its own files there, and writes nothing beside them (docs/internals/formats/log.md#links).
"""

from __future__ import annotations

import contextlib
import os
import re
import secrets
import shutil
import stat
from pathlib import Path
from typing import Final

from kvorum.core.errors import StartupError
from kvorum.storage.layout import DRAFT_SUFFIX, FIRST_STORE, LOG, LOG_NAMES, NODE_FILE, STORE_FILE, STORE_NAME
from kvorum.storage.ownership import PART_MODE, hand_over_to_parent, sync_directory
from kvorum.storage.wal.layout import segment_number

NAMES_SHOWN: Final = 3
SUCCESSOR_ID_BYTES: Final = 8
SUCCESSOR_NAME: Final = re.compile(r"kvorum-data-[0-9a-f]{16}")
"""A directory that `make_successor` has made inside the operator's."""


def is_mount_point(path: Path) -> bool:
    """Whether something is mounted at this very name. A bind mount counts, and a link to a mount point does not."""
    return not path.is_symlink() and path.is_dir() and _mount_of(path) != _mount_of(path.parent)


def _mount_of(directory: Path) -> int:
    """Linux numbers its mounts. Elsewhere the device must do, which is the same on both sides of a bind mount."""
    descriptor = os.open(directory, getattr(os, "O_PATH", os.O_RDONLY))
    try:
        with contextlib.suppress(OSError):
            if found := re.search(r"mnt_id:\s*(\d+)", Path(f"/proc/self/fdinfo/{descriptor}").read_text()):
                return int(found[1])
        return os.fstat(descriptor).st_dev
    finally:
        os.close(descriptor)


def is_elsewhere(entry: Path) -> bool:
    """Whether an entry is a link or a mount point."""
    return entry.is_symlink() or is_mount_point(entry)


def refuse_dangling(*entries: Path) -> None:
    """Raise StartupError for a link that leads nowhere. Its data may well exist, on a disk that is not mounted."""
    for entry in entries:
        if entry.is_symlink() and not entry.exists():
            msg = f"{entry} is a link to {entry.readlink()}, which is missing; mount its disk, or correct the link"
            raise StartupError(msg)


def check(log: Path, store: Path) -> None:
    """Raise StartupError if the links of a log and a store cannot be used."""
    refuse_dangling(log, store)
    # Safety: RocksDB takes the segments for old files of its own log, and deletes them.
    if log.exists() and store.exists() and log.samefile(store):
        msg = f"{log} and {store} lead to the same directory; give each a directory of its own"
        raise StartupError(msg)


def contents(directory: Path) -> set[str]:
    """The names that keep a directory from being empty. Unused places for log and store on other disks don't count."""
    prepared = {entry.name for entry in (directory / LOG, directory / FIRST_STORE) if _is_prepared(entry)}
    return {entry.name for entry in directory.iterdir()} - prepared - {"lost+found"}


def listed(directory: Path, names: set[str]) -> str:
    """The first names of a directory's `contents`, for a refusal. The files behind a link are named by their place."""
    shown = sorted(names)[:NAMES_SHOWN]
    text = ", ".join(shown) + (" ..." if len(names) > NAMES_SHOWN else "")
    targets = [str((directory / name).readlink()) for name in shown if (directory / name).is_symlink()]
    return f"{text}, with links to the files in {' and '.join(targets)}" if targets else text


def _is_prepared(entry: Path) -> bool:
    return entry.is_dir() and is_elsewhere(entry) and not own_files(entry)


def own_files(entry: Path) -> list[Path]:
    """The files that kvorum has written in a log, a store or a data directory. The entry's name says which it is."""
    if entry.name in LOG_NAMES:
        return [file for file in entry.iterdir() if segment_number(file) is not None]
    pattern = STORE_FILE if STORE_NAME.fullmatch(entry.name) else NODE_FILE
    return [file for file in entry.iterdir() if re.fullmatch(pattern, file.name)]


def make_successor(entry: Path, present: Path) -> None:
    """Make an empty directory that will replace the present one. If that is behind a link, so is the new one."""
    if not present.is_symlink():
        entry.mkdir(PART_MODE)
        return
    home = present.readlink()
    # The link's own text keeps a relative link relative. It holds only beside the link, and a second link may go away.
    if present.parent != entry.parent or (present.parent / home).is_symlink():
        home = present.resolve()
    if SUCCESSOR_NAME.fullmatch(home.name):
        home = home.parent
    make_linked(entry, home / f"kvorum-data-{secrets.token_hex(SUCCESSOR_ID_BYTES)}")


def prepare_like(directory: Path, former: Path, store: str) -> None:
    """If a former data directory has used links, make an empty one with links to the same disks."""
    parts = {LOG: former / LOG, FIRST_STORE: former / store}
    linked = {name: part for name, part in parts.items() if part.exists() and not _lies_in(part, former)}
    if not linked and not former.is_symlink():
        return
    draft = former.with_name(former.name + DRAFT_SUFFIX)
    remove_data_directory(draft)
    make_successor(draft, former)
    draft.chmod(stat.S_IMODE(former.stat().st_mode))
    for name, part in linked.items():
        make_successor(draft / name, part)
    draft.rename(directory)


def make_linked(entry: Path, target: Path) -> None:
    """Make a directory and a link to it, durably. The link comes first, so a crash leaves nothing that is unknown."""
    entry.symlink_to(target)
    sync_directory(entry.parent)
    directory = entry.parent / target
    directory.mkdir(PART_MODE)
    hand_over_to_parent(directory)
    sync_directory(directory.parent)


def empty(entry: Path) -> None:
    """Delete kvorum's files in a directory, durably. A link or a mount point stays."""
    if is_elsewhere(entry):
        for file in own_files(entry):
            file.unlink()
        sync_directory(entry)
    else:
        shutil.rmtree(entry)
        entry.mkdir(PART_MODE)


def remove(entry: Path, *in_use: Path) -> None:
    """Delete a directory, if it exists and none of those ``in_use`` needs it. A mount point is only emptied."""
    if not entry.exists():
        entry.unlink(missing_ok=True)  # a link that leads nowhere
    elif any(used.exists() and entry.samefile(used) for used in in_use):
        return
    elif entry.is_symlink():
        empty(entry)
        _remove_link(entry)
    elif is_mount_point(entry):
        empty(entry)
    elif not any(_lies_in(used, entry) for used in in_use):
        shutil.rmtree(entry)


def _lies_in(entry: Path, directory: Path) -> bool:
    return entry.resolve().is_relative_to(directory.resolve())


def _remove_link(entry: Path) -> None:
    """The link goes last: after a crash, it shows the next start what is left to delete."""
    target = entry.parent / entry.readlink()
    if SUCCESSOR_NAME.fullmatch(target.name):
        with contextlib.suppress(OSError):  # somebody has put other files there
            target.rmdir()
            sync_directory(target.parent)
    entry.unlink()


def remove_data_directory(directory: Path, *in_use: Path) -> None:
    """Like `remove`, for a whole data directory with the logs and stores behind its links."""
    for entry in list(directory.glob("*")):
        if entry.name in LOG_NAMES or STORE_NAME.fullmatch(entry.name):
            remove(entry, *in_use)
    remove(directory, *in_use)
