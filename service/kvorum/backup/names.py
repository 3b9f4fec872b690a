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
_NAME: Final = re.compile(
    r"kvorum-(\d{8}T\d{6}Z)-([0-9a-f]{32})-(\d+)(?:-from-([0-9a-f]{32}))?\.snapshot\.zst(\.age)?", re.ASCII
)
_NAMED_MAX: Final = 4


@dataclass(frozen=True, slots=True, order=True)
class Listed:
    """A backup under a prefix, as its name describes it; a later one is greater."""

    time: datetime
    index: int
    cluster_id: str
    name: str
    size: int
    encrypted: bool
    origin: str = ""
    """Id of the first cluster in its chain of restores; its own if it was not restored."""


def name_of(manifest: Manifest, origin: bytes | None, time: datetime, *, encrypted: bool) -> str:
    """The name of a backup that begins at this time."""
    stem = f"kvorum-{time.astimezone(UTC):{_TIME}}-{manifest.cluster_id.hex()}-{manifest.index}"
    stem += f"-from-{origin.hex()}" if origin else ""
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
            found.append(Listed(time, int(match[3]), match[2], name, size, bool(match[5]), match[4] or match[2]))
    return sorted(found)


def newest(backups: list[Listed], cluster_id: str) -> Listed:
    """Within a cluster the index decides: a stale save or a wrong clock gives older data a later time."""
    return max((each for each in backups if each.cluster_id == cluster_id), key=lambda each: (each.index, each.time))


def doubt(backups: list[Listed]) -> str | None:
    """Why the cluster that saved last may be the wrong one to restore; None if it succeeds all others."""
    if not backups:
        return None
    last = backups[-1]
    since = next(each.time for each in backups if each.cluster_id == last.cluster_id)
    others = [each for each in reversed(backups) if each.cluster_id != last.cluster_id]
    rivals = dict.fromkeys(each.cluster_id for each in others if each.origin != last.origin or each.time > since)
    if not rivals:
        return None
    names = ", ".join(newest(backups, each).name for each in [last.cluster_id, *rivals][:_NAMED_MAX])
    return (
        f"holds backups of clusters that are unrelated or saved side by side; their newest are {names}. A restore "
        "must name one, until those of the wrong clusters are moved away"
    )
