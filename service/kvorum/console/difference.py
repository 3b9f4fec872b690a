"""What a write has changed in a key's value: a line for each field or item of JSON, or for each line of a text."""

from __future__ import annotations

import json
from difflib import SequenceMatcher
from itertools import islice, takewhile
from operator import eq
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

CHANGES_MAX: Final = 20
CHARACTERS_MAX: Final = 60
"""Of a value in a line. A text or a number that is no longer is shown whole, and not as a change."""
LEAD: Final = 12
"""The characters that are shown before the first difference of two long values."""
ITEMS_MAX: Final = 1000
"""From a list's first change to its last. Matching more items would take too long."""
DEPTH_MAX: Final = 10
"""Of lists in lists. Each level encodes all that lies below it again."""

_json: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), sort_keys=True).encode


def difference(old: str, new: str) -> str:
    """The changes from one value to the next, each with its path. Empty if the new value tells more."""
    if len(new) <= CHARACTERS_MAX and not new.startswith(("{", "[")):
        return ""
    try:
        try:
            changes = _changes("", json.loads(old), json.loads(new))
        except ValueError:
            changes = _of_items("", old.split("\n"), new.split("\n"), lambda place: f"line {place + 1}")
        lines = [line.removeprefix(": ") for line in islice(changes, CHANGES_MAX + 1)]
    except RecursionError:
        return ""
    return "\n".join(lines[:CHANGES_MAX] + ["and more"] * (len(lines) > CHANGES_MAX))


def _changes(path: str, old: Any, new: Any) -> Iterator[str]:
    if isinstance(old, dict) and isinstance(new, dict):
        yield from _of_fields(path, old, new)
    elif isinstance(old, list) and isinstance(new, list) and path.count("[") < DEPTH_MAX:
        yield from _of_items(path, old, new, lambda place: f"{path}[{place}]")
    elif _json(old) != _json(new):
        yield _replaced(path, old, new)


def _of_fields(path: str, old: dict[str, Any], new: dict[str, Any]) -> Iterator[str]:
    for name in old | new:
        below = f"{path}.{name}".removeprefix(".") if name.isidentifier() else f"{path}[{_excerpt(name)}]"
        if name not in new:
            yield f"{below}: removed {_excerpt(old[name])}"
        elif name not in old:
            yield f"{below}: added {_excerpt(new[name])}"
        else:
            yield from _changes(below, old[name], new[name])


def _of_items(path: str, old: list[Any], new: list[Any], path_of: Callable[[int], str]) -> Iterator[str]:
    """The changes of a list. An item that has only moved up or down, behind another change, is none."""
    was, now = [*map(_json, old)], [*map(_json, new)]
    start = _shared(was, now)
    end = _shared(was[start:][::-1], now[start:][::-1])
    was, now = was[start : len(was) - end], now[start : len(now) - end]
    if max(len(was), len(now)) > ITEMS_MAX:
        yield _replaced(path, old, new)
        return
    for _, *bounds in SequenceMatcher(None, was, now).get_opcodes():
        places = [start + bound for bound in bounds]
        gone, come = range(*places[:2]), range(*places[2:])
        if len(gone) == len(come):
            for before, after in zip(gone, come, strict=True):
                yield from _changes(path_of(after), old[before], new[after])
        else:
            yield from (f"{path_of(place)}: removed {_excerpt(old[place])}" for place in gone)
            yield from (f"{path_of(place)}: added {_excerpt(new[place])}" for place in come)


def _shared(one: Sequence[str], other: Sequence[str]) -> int:
    """The length of the common beginning of two texts or lists."""
    return sum(takewhile(bool, map(eq, one, other)))


def _replaced(path: str, old: Any, new: Any) -> str:
    same = _shared(_json(old), _json(new))
    start = same - LEAD if same > CHARACTERS_MAX - LEAD else 0
    return f"{path}: {_excerpt(old, start)} → {_excerpt(new, start)}"


def _excerpt(value: Any, start: int = 0) -> str:
    text = _json(value)[start:]
    return "…" * (start > 0) + text[:CHARACTERS_MAX] + "…" * (len(text) > CHARACTERS_MAX)
