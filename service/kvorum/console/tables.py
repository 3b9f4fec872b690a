"""The request that lists a table's records, in the order of their keys or of an index. It needs no class."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from kvorum.console import tree
from kvorum.console.keys import PAGE_ROWS, home_of, lifetime
from kvorum.console.question import invalid
from kvorum.console.table_marks import DEFINITION
from kvorum_client.subspace import Subspace
from kvorum_client.tables._legible import entry_of, read_value, show_value
from kvorum_client.tables._order import sort_key
from kvorum_client.tables._pages import Span
from kvorum_client.tables._rows import Row
from kvorum_client.tables._stored import Place, is_definition, pointed
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from kvorum.console.question import Question
    from kvorum_client.tables._stored import Definition, Spec

COLUMNS: Final = 6
"""Fields of a record that are listed, unless its key and its index have more."""
CELL_CHARACTERS: Final = 80


async def page(question: Question) -> dict[str, Any]:
    """The records that have the values asked for, from a key on."""
    folder, version = question.folder(), await question.version()
    place, definition = await _table(question, folder, version)
    spec = definition.indexes.get(question.hex("index"))
    if question.hex("index") and spec is None:
        invalid("The table has no such index any more.")
    span = Span(_stem(question, place, definition, spec), None, None).range()
    keys, has_more = await question.inspector.keys(max(span[0], question.hex("from")), span[1], version, PAGE_ROWS)
    rows, done = await _rows(question, place, spec, keys)
    columns = [*dict.fromkeys([*place.key_fields, *(name for row in rows for name in row["cells"])])]
    shown = columns[: max(COLUMNS, len({*place.key_fields, *(spec.fields if spec else ())}))]
    return {
        "version": version,
        "home": home_of(question),
        "path": tree.path_of_folder(folder, question.home),
        "orders": _orders(place, definition),
        "columns": shown,
        "left_out": len(columns) - len(shown),
        "rows": [row | {"cells": [_cut(row["cells"].get(name, "")) for name in shown]} for row in rows],
        "next": (keys[done - 1] + b"\0").hex() if has_more or done < len(keys) else None,
    }


async def _table(question: Question, folder: tree.Folder, version: int) -> tuple[Place, Definition]:
    stored = await question.inspector.value(folder.prefix + DEFINITION, version)
    match tree.elements_of(folder.prefix):
        case (*path, str(name)) if stored and is_definition(stored):
            try:
                place = Place(Subspace(tuple(path)), name, json.loads(stored)["key"], lambda _: None)
                return place, place.defined(stored)
            except ValueError, LookupError, TypeError:
                invalid("The definition of this table is damaged.")
    return invalid("There is no such table.")


def _orders(place: Place, definition: Definition) -> list[dict[str, Any]]:
    """The key and each index, with the fields in which it finds records."""

    def typed(*fields: str) -> list[dict[str, str]]:
        return [{"name": name, "type": definition.types.get(name, "other")} for name in fields]

    return [{"id": "", "fields": typed(*place.key_fields), "filled": True}] + [
        {"id": name.hex(), "fields": typed(*spec.fields), "unique": spec.unique, "filled": spec.filled}
        for name, spec in definition.indexes.items()
    ]


def _stem(question: Question, place: Place, definition: Definition, spec: Spec | None) -> bytes:
    """How the wanted keys begin. The argument ``v0`` has the text for the first field, and so on."""
    stem, fields = (place.prefix + spec.name, spec.fields) if spec else (place.records, place.key_fields)
    texts = [question.text(f"v{number}").strip() for number in range(len(fields))]  # a paste brings spaces along
    for field, text in zip(fields[: sum(map(bool, texts))], texts, strict=False):
        if not text:
            invalid(f"This {'index' if spec else 'key'} sorts by {field} first, so that needs a value too.")
        try:
            value: Any = read_value(text, definition.types.get(field, "other"))
            stem += sort_key(value) if spec else pack((value,))
        except (ValueError, TypeError) as problem:
            invalid(f"{field}: {problem}.")
    return stem


async def _rows(
    question: Question, place: Place, spec: Spec | None, keys: list[bytes]
) -> tuple[list[dict[str, Any]], int]:
    """The records of the first keys, as many as one reply holds; and how many keys those are."""
    targets = await _pointed_at(question, place, keys) if spec else [(key, {}) for key in keys]
    described, rows = await question.inspector.describe([record for record, _ in targets]), []
    for key, (record, indexed), found in zip(keys, targets, described, strict=False):
        packed, row = record.removeprefix(place.records), Row.decode(found.value)
        # As for a program, an entry counts only if its record has those values.
        if found.found and (not spec or not row or place.owns(spec, key, packed, row)):
            cells = _cells(_key_cells(place.key_fields, packed) | indexed, row)
            rows.append({"id": key.hex(), "key": record.hex(), "cells": cells, "damaged": not row, **lifetime(found)})
    return rows, len(described)


async def _pointed_at(question: Question, place: Place, keys: list[bytes]) -> list[tuple[bytes, dict[str, str]]]:
    """For entries of an index, the key of the record and the indexed values."""
    targets = []
    for key, found in zip(keys, await question.inspector.describe(keys), strict=False):
        entry = entry_of(key, pointer := found.value or b"")
        targets.append((place.records + pointed(pointer), entry.values if entry else {}))
    return targets


def _key_cells(fields: tuple[str, ...], packed: bytes) -> dict[str, str]:
    """A key that does not fit the fields comes from a plain write, and stands whole in the first cell."""
    texts = [*map(show_value, tree.elements_of(packed))]
    return dict(zip(fields, texts if len(texts) == len(fields) else [" ".join(texts) or packed.hex()], strict=False))


def _cells(first: dict[str, str], row: Row | None) -> dict[str, str]:
    """All are text, because a browser would round large numbers."""
    fields = row.fields if row else {}
    return first | {name: json.dumps(value, ensure_ascii=False) for name, value in fields.items() if name not in first}


def _cut(text: str) -> str:
    return text if len(text) <= CELL_CHARACTERS else text[:CELL_CHARACTERS] + "…"
