"""What the views of keys say about tables: which subspaces are tables, and to which records entries point."""

from __future__ import annotations

import contextlib
import shlex
from typing import TYPE_CHECKING, Any, Final

from kvorum.admin.table_guard import alone, table_cut_by
from kvorum.console import tree
from kvorum.console.values import shortened
from kvorum_client import InvalidRequestError, PermissionDeniedError
from kvorum_client._transactions.overlay import DEFAULT_FAMILY
from kvorum_client.tables._legible import entry_of
from kvorum_client.tables._stored import is_definition, possible_definitions
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kvorum.console.question import Question

DEFINITION: Final = pack(("definition",))
STEP_KEYS: Final = 500
STEPS_MAX: Final = 40
"""Of the search for the tables below a folder."""
NAMED_MAX: Final = 5
_NO_DEFINITION: Final = PermissionDeniedError, InvalidRequestError
"""The user may not read it, or its key would be too long."""


async def owner(question: Question, key: bytes) -> dict[str, Any] | None:
    """The table that owns a key. It has no folder if the console's URL ends inside it."""
    with contextlib.suppress(*_NO_DEFINITION):
        if table := await table_cut_by(question.client, alone(key), question.family):
            folder = tree.Folder(table).id if table.startswith(question.home.prefix) else None
            return {"name": tree.path(table, tree.Folder(b""))[-1]["name"], "folder": folder}
    return None


async def delete_command(question: Question, key: bytes) -> str | None:
    """The line for a POSIX shell that deletes a table's record. None for any other key."""
    table, elements = await table_cut_by(question.client, alone(key), question.family), tree.elements_of(key)
    if not (table and elements and key.startswith(table + pack(("record",)))):
        return None
    words = ["kvorum", *(question.source.options.tls or ()), "delete", "--url", question.source.url]
    # Double quotes are easier to read around a tuple's strings, but a shell acts on some characters in them.
    text = repr(elements)
    return shlex.join(words) + " " + (f'"{text}"' if set(text).isdisjoint('"$`\\!') else shlex.quote(text))


async def below(question: Question, version: int) -> dict[str, Any]:
    """The tables below a folder, at any depth. The search skips the records and entries of those that it finds."""
    folder, tables = question.folder(), set[bytes]()
    position, end = folder.span
    for _ in range(STEPS_MAX):
        keys, has_more = await question.inspector.keys(position, end, version, STEP_KEYS)
        tables |= await _tables_among(question, {key[: -len(DEFINITION)] for key in keys if key.endswith(DEFINITION)})
        if not (keys and has_more):
            break
        owners = tables & {each.removesuffix(DEFINITION) for each in possible_definitions(keys[-1])}
        position = tree.steps(keys[-1], tree.Folder(max(owners)), 1)[0].end if owners else keys[-1] + b"\0"
    found = sorted(tables - {folder.prefix})
    paths = [tree.path_of_folder(tree.Folder(table), folder) for table in found[:NAMED_MAX]]
    return {"tables": len(found), "first_tables": paths, "may_have_more_tables": has_more}


async def of_rows(question: Question, ids: Sequence[str], present: Mapping[str, Any]) -> dict[str, Any]:
    """More fields for the rows of folders and keys, by id. ``present`` has the keys' structs ``Found``."""
    marks: dict[str, tuple[bytes, dict[str, Any]]] = {
        name: (tree.Folder.of(name).prefix, {"is_table": True}) for name in ids if name.startswith("t")
    }
    for key, found in present.items():
        if entry := entry_of(bytes.fromhex(key), found.value):
            marks[key] = entry.table, {"record": entry.record.hex(), "preview": shortened(str(entry))}
    tables = await _tables_among(question, {table for table, _ in marks.values()})
    return {name: fields for name, (table, fields) in marks.items() if table in tables}


async def _tables_among(question: Question, prefixes: set[bytes]) -> set[bytes]:
    """Return the prefixes among these that begin a table which the user may see."""
    if not prefixes or question.family not in {None, DEFAULT_FAMILY}:
        return set()
    spans = await question.spans(question.home.span, None)
    keys = [prefix + DEFINITION for prefix in prefixes if tree.within(spans, *alone(prefix + DEFINITION))]
    with contextlib.suppress(*_NO_DEFINITION):
        described = zip(keys, await question.inspector.describe(keys), strict=False)
        return {key.removesuffix(DEFINITION) for key, found in described if found.found and is_definition(found.value)}
    return set()
