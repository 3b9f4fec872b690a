"""The requests that list and show keys. Each does a bounded amount of work."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

from kvorum.console import table_marks, tree, values
from kvorum_client.tables._legible import entry_of
from kvorum_idl.values import is_counter

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.console.question import Question

PAGE_ROWS: Final = 50
STEP_KEYS: Final = 500
COUNTED_KEYS: Final = 1_000_000
CLOCK_SKEW_MS: Final = 250
"""Each node counts the time left by its own clock."""


def lifetime(found: Any) -> dict[str, Any]:
    """What a struct ``Found`` says of the end of its key."""
    return {"ttl_s": None if found.ttl_ms is None else found.ttl_ms / 1000, "lease": found.lease_id}


async def with_end(question: Question) -> tuple[Any, dict[str, int]]:
    """The struct ``Found`` of the key that is meant, and two times in ms between which its TTL ends; 0 without one."""
    before = time.time()
    (found,) = await question.inspector.describe([question.key()])
    if found.lease_id or found.ttl_ms is None:
        return found, {"ends_from": 0, "ends_until": 0}
    first, last = (int(1000 * now) + found.ttl_ms for now in (before, time.time()))
    return found, {"ends_from": first - CLOCK_SKEW_MS, "ends_until": last + CLOCK_SKEW_MS}


async def rows(question: Question, paths: Sequence[list[dict[str, Any]]]) -> list[dict[str, Any]]:
    """Each path, with a preview if it leads to a key."""
    keys = [path[-1]["key"] for path in paths if "key" in path[-1]]
    described = zip(keys, await question.inspector.describe([*map(bytes.fromhex, keys)]), strict=False)
    present = {key: found for key, found in described if found.found}
    details = {
        key: values.preview(found.value, question.cbor, bytes.fromhex(key)) | lifetime(found)
        for key, found in present.items()
    }
    ids = [path[-1].get("key", path[-1].get("folder", "")) for path in paths]
    marks = await table_marks.of_rows(question, ids, present)
    return [
        {"path": path, **details.get(name, {}), **marks.get(name, {})} for path, name in zip(paths, ids, strict=True)
    ]


def home_of(question: Question) -> str:
    """The name of the subspace to which the console is confined."""
    return "/".join(step["name"] for step in tree.path_of_folder(question.home, tree.Folder(b"")))


async def page(question: Question) -> dict[str, Any]:
    """The keys and folders of a folder, from a key on."""
    folder, version = question.folder(), await question.version()
    spans = tree.within(await question.spans(folder.span, question.family), question.hex("from"))
    found = await tree.children(question.inspector, folder, spans, version, PAGE_ROWS + 1)
    return {
        "version": version,
        "home": home_of(question),
        "cbor": question.cbor is not None,
        "path": tree.path_of_folder(folder, question.home),
        "table": await table_marks.owner(question, folder.prefix + table_marks.DEFINITION),
        "rows": await rows(question, [[step.shown()] for step in found[:PAGE_ROWS]]),
        "next": found[PAGE_ROWS - 1].end.hex() if len(found) > PAGE_ROWS else None,
    }


async def key(question: Question) -> dict[str, Any]:
    """One key with its value, or None. The value is that of the version, at which the page ends the key's history."""
    wanted, version = question.key(), await question.version()
    value = await question.inspector.value(wanted, version)
    found, end = await with_end(question)
    table, entry = await table_marks.owner(question, wanted), entry_of(wanted, value or b"")
    return {
        "version": version,
        "home": home_of(question),
        "path": tree.path(wanted, question.home),
        "value": None if value is None else values.shown(value, question.cbor, wanted if table else b""),
        "table": table,
        "delete_command": await table_marks.delete_command(question, wanted) if table else None,
        "entry": table and entry and {"record": entry.record.hex(), "text": str(entry)},
        **lifetime(found),
        "seen": {"lease": found.lease_id, "counter": value is not None and is_counter(value), **end},
    }


async def count(question: Question) -> dict[str, Any]:
    """How many keys a folder has, up to `COUNTED_KEYS`, and which tables are among them."""
    position: bytes | None
    (position, end), version, total = question.folder().span, await question.version(), 0
    while position is not None and total < COUNTED_KEYS:
        counted, position = await question.inspector.count(position, end, version, COUNTED_KEYS - total)
        total += counted
    return {"count": total, "more": position is not None} | await table_marks.below(question, version)


async def size(question: Question) -> dict[str, Any]:
    """The bytes of the next keys and values of a folder, and where to go on. Nodes keep no sizes of ranges."""
    spans = tree.within(await question.spans(question.folder().span, question.family), question.hex("from"))
    for span in spans:
        keys, has_more = await question.inspector.keys(*span, await question.version(), STEP_KEYS)
        if pairs := [*zip(keys, await question.inspector.describe(keys), strict=False)]:
            is_last = not has_more and len(pairs) == len(keys) and span == spans[-1]
            total = sum(len(name) + len(found.value) for name, found in pairs if found.found)
            return {"bytes": total, "next": None if is_last else (pairs[-1][0] + b"\0").hex()}
    return {"bytes": 0, "next": None}
