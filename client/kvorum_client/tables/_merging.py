"""Carries the stored fields that a class does not know into the JSON of a new record."""

from __future__ import annotations

import itertools
import json
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Container, Hashable, Iterator

type Kept = tuple[frozenset[str], str]
"""A stored key that a class does not know, after the keys of the new object that gets it. Those tell models apart."""

type _Items = dict[int, Any]
"""Some items of a list, by their positions."""


def merged(new: Any, old: Any, known: Any, dropped: Container[Kept]) -> Any:
    """Return ``new`` with the keys of ``old`` that are not ``dropped``, and that its reading ``known`` lacks."""
    if old == known:
        return new
    kinds = {type(new), type(old), type(known)}
    if kinds == {dict}:
        beside = frozenset(new)
        unknown = {name: value for name, value in old.items() if name not in known and (beside, name) not in dropped}
        return unknown | {name: merged(value, old.get(name), known.get(name), dropped) for name, value in new.items()}
    if kinds == {list}:
        stored = _stored_items(known, old)
        pairs = zip(new, _origins(new, known), strict=True)
        return [item if at is None else merged(item, stored.get(at), known[at], dropped) for item, at in pairs]
    return new


def kept_keys(whole: Any, new: Any) -> Iterator[Kept]:
    """The keys that `merged` has added to ``new``, at any depth."""
    if isinstance(new, dict):
        yield from itertools.product([frozenset(new)], whole.keys() - new.keys())
        for name, inner in new.items():
            yield from kept_keys(whole[name], inner)
    elif isinstance(new, list):
        for pair in zip(whole, new, strict=True):
            yield from kept_keys(*pair)


def _origins(new: list[Any], known: list[Any]) -> list[int | None]:
    """For each new item the position of an equal known one; else its own position, if no other item came from there."""
    equal = _equal(dict(enumerate(map(json.dumps, new))), dict(enumerate(map(json.dumps, known))))
    free = set(range(len(known))).difference(equal.values())
    return [equal.get(at, at if at in free else None) for at in range(len(new))]


def _stored_items(known: list[Any], old: list[Any]) -> _Items:
    """
    For each item that a class has read, the stored one. A set is read in another order than it was stored in.

    The closest matches go first. The items that a validator has changed are left over, and pair in their order.
    """
    found = {at: item for at, item in enumerate(old[: len(known)]) if _agree(known[at], item)}
    read, stored = _without(known, found), _without(old, found)
    for ordered, in_place in itertools.product((True, False), repeat=2):
        for at, source in _equal(*_contents(read, stored, ordered=ordered, in_place=in_place)).items():
            del read[at]
            found[at] = stored.pop(source)
    return found | dict(zip(read, stored.values(), strict=False))


def _without(items: list[Any], found: _Items) -> _Items:
    return {at: item for at, item in enumerate(items) if at not in found}


def _agree(read: Any, stored: Any) -> bool:
    """Whether two JSON values are equal in the keys that both have."""
    if isinstance(read, dict) and isinstance(stored, dict):
        return all(_agree(read[name], stored[name]) for name in read.keys() & stored.keys())
    if isinstance(read, list) and isinstance(stored, list):
        return len(read) == len(stored) and all(map(_agree, read, stored, strict=True))
    return bool(read == stored)


def _contents(read: _Items, stored: _Items, *, ordered: bool, in_place: bool) -> Iterator[dict[int, Hashable]]:
    """What to compare the items of each side by: the values of the fields that both sides have."""
    sides = [{at: _leaves(item, (), ordered=ordered) for at, item in side.items()} for side in (read, stored)]
    shared = set.intersection(*({*dict(itertools.chain(*side.values()))} for side in sides))
    for side in sides:
        yield {at: (at if in_place else None, _only(shared, leaves)) for at, leaves in side.items()}


def _only(paths: set[Hashable], leaves: list[tuple[Hashable, Any]]) -> Hashable:
    return frozenset((path, value) for path, value in leaves if path in paths)


def _leaves(value: Any, path: tuple[Hashable, ...], *, ordered: bool) -> list[tuple[Hashable, Any]]:
    """The single values in a JSON value, each with its path. Only an ordered path has the positions in lists."""
    if isinstance(value, dict):
        parts = [*value.items()]
    elif isinstance(value, list):
        parts = [(at if ordered else None, inner) for at, inner in enumerate(value)]
    else:
        return [(path, value)]
    return [leaf for step, inner in parts for leaf in _leaves(inner, (*path, step), ordered=ordered)]


def _equal(wanted: dict[int, Hashable], held: dict[int, Hashable]) -> dict[int, int]:
    """For the position of each wanted value, that of the first equal held one that is still free."""
    positions: dict[Hashable, list[int]] = {}
    for at, value in reversed(held.items()):
        positions.setdefault(value, []).append(at)
    return {at: left.pop() for at, value in wanted.items() if (left := positions.get(value))}
