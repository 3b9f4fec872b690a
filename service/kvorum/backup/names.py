"""The names that backups get under a prefix; nothing with another name is ever chosen or deleted."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from kvorum.backup.folders import Folder
    from kvorum.core.snapshot import Manifest

_TIME: Final = "%Y%m%dT%H%M%SZ"
_NAME: Final = re.compile(r"kvorum-(\d{8}T\d{6}Z)-([0-9a-f]{32})-(\d+)\.snapshot\.zst(\.age)?", re.ASCII)


@dataclass(frozen=True, slots=True, order=True)
class Listed:
    """A backup under a prefix, as its name describes it; a later one is greater."""

    time: datetime
    index: int
    cluster_id: str
    name: str
    size: int
    encrypted: bool


def name_of(manifest: Manifest, time: datetime, *, encrypted: bool) -> str:
    """The name of a backup that begins at this time."""
    stem = f"kvorum-{time.astimezone(UTC):{_TIME}}-{manifest.cluster_id.hex()}-{manifest.index}"
    return f"{stem}.snapshot.zst{'.age' if encrypted else ''}"


def backups_in(folder: Folder) -> list[Listed]:
    """Oldest first. A save gives a backup its name only once it is complete and verified."""
    found = []
    for name, size in folder.sizes().items():
        if match := _NAME.fullmatch(name):
            try:
                time = datetime.strptime(match[1], _TIME).replace(tzinfo=UTC)
            except ValueError:
                continue
            found.append(Listed(time, int(match[3]), match[2], name, size, encrypted=bool(match[4])))
    return sorted(found)
