"""The names that backups, pieces and notes get under a prefix; nothing with another name is ever chosen or deleted."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from kvorum.backup.folders import Folder
    from kvorum.core.snapshot import Manifest

_TIME: Final = "%Y%m%dT%H%M%SZ"
_NAME: Final = re.compile(
    r"kvorum-(\d{8}T\d{6}Z)-([0-9a-f]{32})-(\d+)(?:-from-([0-9a-f]{32}))?\.snapshot\.zst(\.age)?", re.ASCII
)
_PIECE: Final = re.compile(r"(\d{1,19})-(\d{1,19})-(\d{1,14})-(\d{1,14})-([0-9a-f]{8})\.log\.zst(\.age)?", re.ASCII)
_POLICY: Final = re.compile(r"\.kvorum-(save|archiver)-keeps-(0|[1-9]\d{0,18})-for-(0|[1-9]\d{0,18})s-at-([1-9]\d*)")
_SET_BACK: Final = re.compile(r"\.kvorum-set-back-([0-9a-f]{32})-(\d{1,19})")
_RESTORED: Final = re.compile(r"\.kvorum-restored-([1-9]\d{0,18})")
_KIN_DIGITS: Final = 16
"""Of a cluster's id: `kvorum member relocate` changes only the rest."""

SAVE: Final = "save"
ARCHIVER: Final = "archiver"
LAPSE_S: Final = 86_400
"""An archiver that has not renewed its policy for so long, or for that policy's age, counts as replaced."""
SAVE_LAPSE_S: Final = 32 * 86_400
"""The same for a save's count, whose job may be monthly. A save's age lapses when all that it has kept is older."""
RENEW_S: Final = 3600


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

    @property
    def time_ms(self) -> int:
        """When its save began, in whole seconds on the saver's clock."""
        return int(self.time.timestamp()) * 1000

    def is_kin(self, origin: str) -> bool:
        """Whether its data come from the same first cluster."""
        return self.origin[:_KIN_DIGITS] == origin[:_KIN_DIGITS]


class Piece(NamedTuple):
    """Consecutive entries, as the name of their object describes them. Without entries, `first` is ``last + 1``."""

    first: int
    last: int
    since_ms: int
    """The state before its first entry is that of this time. No entry of it is older."""
    until_ms: int
    """Everything that was acknowledged until then is in it, or before it. No entry of it is newer."""
    crc: int
    """Of the record at `last`; 0 if that is not known."""
    encrypted: bool = False
    size: int = 0
    """Bytes as stored."""
    shelf: int = 0
    """The folder that it lies in."""

    @classmethod
    def named(cls, name: str, size: int, shelf: int) -> Piece | None:
        """None if that is no name of a piece."""
        if (found := _PIECE.fullmatch(name)) is None:
            return None
        first, last, since_ms, until_ms = map(int, found.groups()[:4])
        return cls(first, last, since_ms, until_ms, int(found[5], 16), bool(found[6]), size, shelf)

    @property
    def name(self) -> str:
        """In its shelf."""
        ending = ".age" if self.encrypted else ""
        return f"{self.first}-{self.last}-{self.since_ms}-{self.until_ms}-{self.crc:08x}.log.zst{ending}"


class Policy(NamedTuple):
    """What a save or an archiver has declared that it keeps; 0 for a rule that it does not have."""

    by: str
    backups: int
    age_s: int
    declared_s: int

    @property
    def name(self) -> str:
        """The name of the note that declares this policy."""
        return f".kvorum-{self.by}-keeps-{self.backups}-for-{self.age_s}s-at-{self.declared_s}"

    def among(self, declared: Sequence[Policy]) -> list[Policy]:
        """The policies in force once this one is declared. A save ends lapsed ones of saves, an archiver its kind's."""
        now_s = self.declared_s
        latest = {each[:3]: each for each in sorted(declared)}
        own = latest.pop(self[:3], self)
        others = [each for each in latest.values() if each.by != self.by or now_s - each.declared_s < each.lapse_s]
        return [self if abs(now_s - own.declared_s) >= own.renew_s else own, *others]

    @property
    def renew_s(self) -> float:
        """After so long, its writer declares it anew."""
        return min(RENEW_S, self.age_s / 4 or RENEW_S)

    @property
    def lapse_s(self) -> float:
        """After so long without that, it counts as replaced."""
        if self.by == ARCHIVER:
            return min(LAPSE_S, self.age_s or LAPSE_S)
        return max(self.age_s, SAVE_LAPSE_S if self.backups else 0) + self.renew_s


class Notes(NamedTuple):
    """What the empty objects beside the backups say."""

    policies: list[Policy]
    set_back: dict[str, int]
    """By cluster, the last version of a log that it has given up."""
    restored: list[int]
    """First versions of the clusters that were restored from here."""

    @classmethod
    def named(cls, names: Collection[str]) -> Notes:
        """From the names in a prefix."""
        policies = [Policy(each[1], *map(int, each.groups()[1:])) for each in map(_POLICY.fullmatch, names) if each]
        set_back = sorted((each[1], int(each[2])) for each in map(_SET_BACK.fullmatch, names) if each)
        return cls(policies, dict(set_back), [int(each[1]) for each in map(_RESTORED.fullmatch, names) if each])


def set_back_note(cluster_id: str, last: int) -> str:
    """The name for `Notes.set_back`."""
    return f".kvorum-set-back-{cluster_id}-{last}"


def restored_note(first: int) -> str:
    """The name for `Notes.restored`."""
    return f".kvorum-restored-{first}"


def name_of(manifest: Manifest, origin: bytes | None, time: datetime, *, encrypted: bool) -> str:
    """The name of a backup that begins at this time."""
    stem = f"kvorum-{time.astimezone(UTC):{_TIME}}-{manifest.cluster_id.hex()}-{manifest.index}"
    stem += f"-from-{origin.hex()}" if origin else ""
    return f"{stem}.snapshot.zst{'.age' if encrypted else ''}"


def backups_in(folder: Folder) -> list[Listed]:
    """Oldest first. A save gives a backup its name only once it is complete and verified."""
    return backups_named(folder.sizes())


def backups_named(sizes: Mapping[str, int]) -> list[Listed]:
    """`backups_in` a prefix that was listed."""
    found = []
    for name, size in sizes.items():
        if match := _NAME.fullmatch(name):
            try:
                time = datetime.strptime(match[1], _TIME).replace(tzinfo=UTC)
            except ValueError:
                continue
            found.append(Listed(time, int(match[3]), match[2], name, size, bool(match[5]), match[4] or match[2]))
    return sorted(found)
