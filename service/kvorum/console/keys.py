"""The requests that list, find and show keys. Each does a bounded amount of work."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from kvorum.console import tree, values
from kvorum_client._base.arguments import end_of_prefix
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.console.question import Question
    from kvorum.console.source import Span

PAGE_ROWS: Final = 50
SEARCHED_KEYS: Final = 10_000
SEARCH_STEP_KEYS: Final = 500
COUNTED_KEYS: Final = 1_000_000


def lifetime(found: Any) -> dict[str, Any]:
    """What a struct ``Found`` says of the end of its key."""
    return {"ttl_s": None if found.ttl_ms is None else found.ttl_ms / 1000, "lease": found.lease_id}


async def _rows(question: Question, paths: Sequence[list[dict[str, Any]]]) -> list[dict[str, Any]]:
    """Each path, with a preview if it leads to a key."""
    keys = [path[-1]["key"] for path in paths if "key" in path[-1]]
    described = zip(keys, await question.inspector.describe([*map(bytes.fromhex, keys)]), strict=False)
    details = {
        key: values.preview(found.value, question.cbor) | lifetime(found) for key, found in described if found.found
    }
    return [{"path": path, **details.get(path[-1].get("key"), {})} for path in paths]


def _home(question: Question) -> str:
    return "/".join(step["name"] for step in tree.path_of_folder(question.home, tree.Folder(b"")))


async def page(question: Question) -> dict[str, Any]:
    """The keys and folders of a folder, from a key on."""
    folder, version = question.folder(), await question.version()
    spans = tree.within(await question.spans(folder.span, question.family), question.hex("from"))
    found = await tree.children(question.inspector, folder, spans, version, PAGE_ROWS + 1)
    return {
        "version": version,
        "home": _home(question),
        "cbor": question.cbor is not None,
        "path": tree.path_of_folder(folder, question.home),
        "rows": await _rows(question, [[step.shown()] for step in found[:PAGE_ROWS]]),
        "next": found[PAGE_ROWS - 1].end.hex() if len(found) > PAGE_ROWS else None,
    }


async def search(question: Question) -> dict[str, Any]:
    """Keys below a folder whose names contain a text, among the next `SEARCHED_KEYS`; at first also `_beginning`."""
    folder, text, start, version = (
        question.folder(),
        question.text("text"),
        question.hex("from"),
        await question.version(),
    )
    spans = await question.spans(folder.span, question.family)
    paths = [] if start else await _beginning(question, folder, spans, text, version)
    wanted, searched, limit = text.casefold(), 0, len(paths) + PAGE_ROWS
    for begin, end in tree.within(spans, start):
        position, has_more = begin, True
        while has_more:
            keys, has_more = await question.inspector.keys(position, end, version, SEARCH_STEP_KEYS)
            for each in keys:
                if searched == SEARCHED_KEYS or len(paths) == limit:
                    return {"rows": await _rows(question, paths), "searched": searched, "next": each.hex()}
                searched, position = searched + 1, each + b"\0"
                name = "/".join(step.name.removesuffix("/") for step in tree.steps(each, folder))
                if wanted in name.casefold() and (path := tree.path(each, folder)) not in paths:
                    paths.append(path)
    return {"rows": await _rows(question, paths), "searched": searched, "next": None}


async def _beginning(
    question: Question, folder: tree.Folder, spans: Sequence[Span], text: str, version: int
) -> list[list[dict[str, Any]]]:
    """The folder's own keys and folders whose names begin with the text; they are found wherever they stand."""
    stems = [text.encode()] if folder.is_raw or not folder.prefix else []
    if not folder.is_raw:
        stems += [pack((text,))[:-1], *([pack((int(text),))] if re.fullmatch(r"-?[0-9]{1,30}", text) else [])]
    parts = sorted(
        part for stem in stems for part in tree.within(spans, folder.prefix + stem, end_of_prefix(folder.prefix + stem))
    )
    return [[step.shown()] for step in await tree.children(question.inspector, folder, parts, version, PAGE_ROWS)]


async def key(question: Question) -> dict[str, Any]:
    """One key with its value, or None. The value is that of the version, at which the page ends the key's history."""
    wanted, version = question.key(), await question.version()
    value = await question.inspector.value(wanted, version)
    (found,) = await question.inspector.describe([wanted])
    return {
        "version": version,
        "home": _home(question),
        "path": tree.path(wanted, question.home),
        "value": None if value is None else values.shown(value, question.cbor),
        **lifetime(found),
    }


async def count(question: Question) -> dict[str, Any]:
    """How many keys a folder has, up to `COUNTED_KEYS`."""
    position: bytes | None
    (position, end), version, total = question.folder().span, await question.version(), 0
    while position is not None and total < COUNTED_KEYS:
        counted, position = await question.inspector.count(position, end, version, COUNTED_KEYS - total)
        total += counted
    return {"count": total, "more": position is not None}


async def size(question: Question) -> dict[str, Any]:
    """The bytes of the next keys and values of a folder, and where to go on. Nodes keep no sizes of ranges."""
    spans = tree.within(await question.spans(question.folder().span, question.family), question.hex("from"))
    for span in spans:
        keys, has_more = await question.inspector.keys(*span, await question.version(), SEARCH_STEP_KEYS)
        if pairs := [*zip(keys, await question.inspector.describe(keys), strict=False)]:
            is_last = not has_more and len(pairs) == len(keys) and span == spans[-1]
            total = sum(len(name) + len(found.value) for name, found in pairs if found.found)
            return {"bytes": total, "next": None if is_last else (pairs[-1][0] + b"\0").hex()}
    return {"bytes": 0, "next": None}
