"""What the archived commits did to some keys. Only replay tells: an entry may be refused, or end other keys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.restore.backup_rows import filled
from kvorum.restore.replay import Replay
from kvorum.statemachine.rows.layout import KIND_CLEAR, KIND_DELETE, KIND_EXPIRED, KIND_SET

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from pathlib import Path

    from kvorum.backup.tail import Tail
    from kvorum.core.entries import Entry
    from kvorum.statemachine.reads.feed import WatchedRange

_KINDS: Final = {KIND_SET[0]: "set", KIND_DELETE[0]: "delete", KIND_EXPIRED[0]: "expired", KIND_CLEAR[0]: "clear"}


class Change(NamedTuple):
    """What a commit did to a key, or to a range that it cleared."""

    version: int
    time_ms: int
    kind: str
    key: bytes
    value: bytes | None
    """Of a set. Of a clear, the key after its range; empty if that has no end."""


def tell_changes(
    chunks: Iterable[bytes],
    tail: Tail,
    directory: Path,
    ranges: Sequence[WatchedRange],
    after: int,
    tell: Callable[[Change], None],
) -> None:
    """Replay a backup in an empty directory, and tell the changes in these ranges above a version, in order."""

    def applied(group: Sequence[Entry]) -> None:
        feed, first, last = replay.store.feed, group[0].index, group[-1].index
        located, told = feed.locate(ranges), max(after, first - 1)
        while told < last:
            commits = feed.read(told, last)
            for place in commits.select(located, told):
                version, kind = commits.versions[place], _KINDS[commits.kinds[place]]
                value = commits.clear_end(place) if kind == "clear" else feed.value(commits, place)
                tell(Change(version, group[version - first].time_ms, kind, commits.key(place), value))
            told = commits.upto

    with filled(chunks, directory) as (engine, saved):
        replay = Replay(engine, saved)
        replay.on_applied = applied
        replay.take_all(tail)
