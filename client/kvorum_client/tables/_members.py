"""
Compares the members of a stored record with those that a class reads and writes.

Values can't say which item of a list is which. So members are counted by their paths, which leave positions out.
"""

from __future__ import annotations

from collections import defaultdict, deque
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from pydantic import RootModel

from kvorum_client.tables._json import is_object, is_same_json
from kvorum_client.tables._values import first_change

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum_client.tables._outline import Model

type Path = tuple[str, ...]
type Members = defaultdict[Path, list[Any]]
type _Object = tuple[Model, Any, dict[str, Any], Path]

_COLLECTIONS: Final = (list, tuple, set, frozenset, deque)


def members(value: Any, path: Path = ()) -> Members:
    """The values of all members inside some JSON, by path."""
    found: Members = defaultdict(list)
    left = [(path, value)]
    for at, each in left:
        if isinstance(each, list):
            left += [(at, item) for item in each]
        elif is_object(each):
            for name, inner in each.items():
                found[*at, name].append(inner)
                left.append(((*at, name), inner))
    return found


def has_default(path: Path, value: Any, nested: dict[str, list[Any]]) -> bool:
    """Whether a member of a column merely has the default that `Definition.nested` names."""
    return is_same_json([value], nested.get(f"{path[0]}.{path[-1]}"))


def unknown_member(column: str, stored: Any, written: Any, nested: dict[str, list[Any]]) -> Path | None:
    """A member with a value of its own that is stored, but that the class has not written for what it read."""
    known = members(written, (column,))
    for path, values in members(stored, (column,)).items():
        if len(values) > len(known[path]):
            defaults = [sum(has_default(path, value, nested) for value in side) for side in (values, known[path])]
            if len(values) - defaults[0] > len(known[path]) - defaults[1]:
                return path
    return None


class Gap(NamedTuple):
    """A field that a stored object lacks or has as None, and for which the default is not the whole truth."""

    path: Path
    alias: str | None
    """The stored member that the field's alias names. Without one, the field has another value than its default."""

    def is_made_up(self, stored: Members, written: Members) -> bool:
        """Whether the class writes a value that the record lacks, rather than none or one read under an old name."""
        if len(written[self.path]) <= len(stored[self.path]):
            return False
        old_names = (path for path in stored if path[:-1] == self.path[:-1] and not written[path])
        return not any(is_same_json(stored[path], written[self.path]) for path in old_names)


def objects(models: dict[Any, Model], value: Any, stored: Any, path: Path) -> Iterator[_Object]:
    """The models in a value, each beside its object in the value's JSON. The caller may edit that object."""
    if isinstance(value, RootModel):
        value = value.root
    if type(stored) is list and isinstance(value, _COLLECTIONS):
        for item, inner in zip(value, stored, strict=False):
            yield from objects(models, item, inner, path)
    elif type(stored) is not dict:
        return
    elif isinstance(value, dict):
        for item, (name, inner) in zip(value.values(), stored.items(), strict=False):
            yield from objects(models, item, inner, (*path, name))
    elif model := models.get(type(value)):
        yield model, value, stored, path
        for name in model.holders:
            yield from objects(models, getattr(value, name, None), stored.get(name), (*path, name))


def model_gaps(models: dict[Any, Model], root: Model, record: Any, fields: Any) -> Iterator[Gap]:
    """The gaps in those fields of a record that ``root`` names. The record was read from this JSON."""
    inside = (objects(models, getattr(record, name, None), fields.get(name), (name,)) for name in root.holders)
    for model, value, stored, path in chain([(root, record, fields, ())], *inside):
        for name, default in model.defaults.items():
            if name not in stored:
                alias = next(filter(stored.__contains__, model.aliases[name]), None)
                if alias or first_change(default, getattr(value, name, default)):
                    yield Gap((*path, name), alias)
            elif stored[name] is None and getattr(value, name, None) is not None:
                yield Gap((*path, name), None)
