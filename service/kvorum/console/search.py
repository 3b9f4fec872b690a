"""The request that finds keys: by a part of their name, or by a tuple as the command line spells it."""

from __future__ import annotations

import contextlib
import re
import unicodedata
from typing import TYPE_CHECKING, Any, Final

from kvorum.console import tree
from kvorum.console.keys import PAGE_ROWS, STEP_KEYS, rows
from kvorum_client._api.notation import read_key
from kvorum_client._base.arguments import end_of_prefix
from kvorum_client.subspace import BEHIND_ALL
from kvorum_client.tables._legible import read_value, show_value
from kvorum_client.tables._order import sort_key
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.console.question import Question
    from kvorum.console.source import Span

SEARCHED_KEYS: Final = 10_000
_MARKS: Final = str.maketrans("", "", "'\"[]")
"""What the page and the commands put around a name, beside spaces."""


async def search(question: Question) -> dict[str, Any]:
    """The matches among the next `SEARCHED_KEYS` of a folder. The first request adds those that need no scan."""
    folder, text, start = question.folder(), question.text("text"), question.hex("from")
    version, spans = await question.version(), await question.spans(folder.span, question.family)
    text = text.strip() or text
    packed, above, paths = _packed(text), _name(tree.steps(folder.span[0], tree.Folder(b""))[:-1]), []
    if not start:
        paths += await _beginning(question, folder, spans, text, version)
        paths += await _spelled(question, folder, spans, packed, version)
    searched, limit, indexed = 0, len(paths) + PAGE_ROWS, _sort_keys(text)

    def is_match(key: bytes) -> bool:
        has_value = any(value in key[len(folder.prefix) :] for value in indexed)
        return has_value or _matches(key, folder, above, text, packed)

    for begin, end in tree.within(spans, start):
        position, has_more = begin, True
        while has_more:
            keys, has_more = await question.inspector.keys(position, end, version, STEP_KEYS)
            for each in keys:
                if searched == SEARCHED_KEYS or len(paths) == limit:
                    return {"rows": await rows(question, paths), "searched": searched, "next": each.hex()}
                searched, position = searched + 1, each + b"\0"
                if is_match(each) and (path := tree.path(each, folder)) not in paths:
                    paths.append(path)
    return {"rows": await rows(question, paths), "searched": searched, "next": None}


def _packed(text: str) -> bytes:
    """The tuple that a text spells; empty if it spells none."""
    try:
        key = read_key(text)
        return pack(key) if isinstance(key, tuple) else b""
    except Exception:  # noqa: BLE001 - the types in a tuple are given whatever was typed
        return b""


def _sort_keys(text: str) -> set[bytes]:
    """What the key of an index entry would have for a text that is a number or a time."""
    found = set()
    for kind in ("Decimal", "number", "datetime", "timedelta"):
        with contextlib.suppress(ValueError):
            found.add(sort_key(read_value(text, kind)))
    return found - {sort_key(None)}


def _starts(key: bytes) -> list[bytes]:
    """The tuples with which a key begins, from the empty one to the whole key."""
    elements = tree.elements_of(key)
    return [pack(elements[:length]) for length in range(min(len(elements), tree.STEPS_MAX) + 1)]


def _spans_of(packed: bytes, key: bytes) -> list[Span]:
    """Where a tuple and the keys below it would lie, in each subspace on the way to a key."""
    return [(start + packed, start + packed + BEHIND_ALL) for start in _starts(key)]


def _name(steps: Sequence[tree.Step]) -> str:
    return "".join(step.name + "/" * (step.is_folder and step.type != "raw") for step in steps)


def folded(text: str) -> str:
    """Without case and accents: an accent has two spellings that look alike, and the lower case of İ gains one."""
    return re.sub(r"[\u0300-\u036f]", "", unicodedata.normalize("NFD", text.casefold()))


def _bare(name: str) -> str:
    return "/".join(map(str.strip, folded(name).translate(_MARKS).split("/")))


def _matches(key: bytes, folder: tree.Folder, above: str, text: str, packed: bytes) -> bool:
    """The text may begin in the name of the folder, which is ``above``, but must reach into the key's own."""
    if packed and packed in key and any(begin <= key < end for begin, end in _spans_of(packed, key)):
        return True
    plain = _bare if _bare(text) else str.casefold
    wanted, start = plain(text), plain(above)
    names = [_name(steps := tree.steps(key, folder))]
    if any(step.type == "tuple" for step in steps):  # an index has numbers and times as tuples
        names.append("/".join(map(show_value, tree.elements_of(key, len(folder.prefix)))))
    return any(wanted in (start + plain(name))[max(0, len(start) - len(wanted) + 1) :] for name in names)


async def _spelled(
    question: Question, folder: tree.Folder, spans: Sequence[Span], packed: bytes, version: int
) -> list[list[dict[str, Any]]]:
    """The first keys that begin with a tuple, as a program would name them in this folder or in one above it."""
    found: set[bytes] = set()
    for span in _spans_of(packed, folder.prefix) if packed else ():
        for begin, end in tree.within(spans, *span):
            found.update((await question.inspector.keys(begin, end, version, PAGE_ROWS))[0])
    return [tree.path(key, folder) for key in sorted(found)[:PAGE_ROWS]]


async def _beginning(
    question: Question, folder: tree.Folder, spans: Sequence[Span], text: str, version: int
) -> list[list[dict[str, Any]]]:
    """The folder's own keys and folders whose names begin with the text."""
    stems = [text.encode()] if folder.is_raw or not folder.prefix else []
    if not folder.is_raw:
        stems += [pack((text,))[:-1], *([pack((int(text),))] if re.fullmatch(r"-?[0-9]{1,30}", text) else [])]
    parts = sorted(
        part for stem in stems for part in tree.within(spans, folder.prefix + stem, end_of_prefix(folder.prefix + stem))
    )
    return [[step.shown()] for step in await tree.children(question.inspector, folder, parts, version, PAGE_ROWS)]
