"""Values as JSON, CBOR, text and hex. What is not edited keeps its bytes: numbers are never read and written again."""

from __future__ import annotations

import contextlib
import hashlib
import json
import pickletools
import re
from collections import Counter
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NoReturn

from kvorum.console._sessions import starred
from kvorum.console.question import invalid
from kvorum.console.tree import text_of
from kvorum_client._api.notation import jsonable
from kvorum_client.database.values.codecs import CODECS
from kvorum_client.tables._stored import possible_definitions
from kvorum_idl.values import is_counter

if TYPE_CHECKING:
    from kvorum_client.database import Codec

SHOWN_BYTES_MAX: Final = 128 * 1024
PREVIEW_BYTES: Final = 120

_CONTROL: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")
_STRING_OR_SPACE: Final = re.compile(r'("(?:[^"\\]|\\.)*+")|[ \t\r\n]+')
_LEGIBLE: Final = re.compile(rb"[ -~]")
_INTEGER: Final = re.compile(r"-?[0-9]{1,19}")
_CACHED: Final = re.compile(rb"\0(?:\0{6}\xf0\x7f|.{7}\x41)(?=.)", re.DOTALL)
"""The head of a back end's value that has no chunks, with a deadline that is infinite or of our time."""
_SORT_KEYS: Final = re.compile(rb',"\$sort":\{(?:"[^"]*":"[0-9a-f]*",?)*+\}(?=\}\Z)')
_CONSTANTS: Final = {"NONE": "None", "NEWTRUE": "True", "NEWFALSE": "False"}
_LITERAL: Final = re.compile(r"UNICODE|BYTE|INT|LONG\d|FLOAT")


def tag_of(value: bytes | None) -> str:
    """What the page keeps of the value that it has shown, so that an edit notices another one."""
    return "" if value is None else hashlib.sha256(value).hexdigest()


def _text(value: bytes, limit: int) -> str | None:
    """Return the first ``limit`` bytes of a value as text; None if they are not text."""
    try:
        text = value[:limit].decode()
    except UnicodeDecodeError as problem:
        if len(value) <= limit or problem.end < limit:
            return None
        text = value[: problem.start].decode()
    return None if _CONTROL.search(text) else text


def _number(value: bytes) -> str | None:
    return str(int.from_bytes(value, "little", signed=True)) if is_counter(value) else None


def _no_constant(name: str) -> NoReturn:
    msg = f"{name} is no number"
    raise ValueError(msg)


def _flaw(text: str) -> str | None:
    """Why a text is no JSON."""
    try:
        json.loads(text, parse_constant=_no_constant)
    except ValueError as problem:
        return str(problem)
    except RecursionError:
        return "it is nested too deeply"
    return None


def _more(whole: str | bytes, limit: int = PREVIEW_BYTES) -> str:
    return "…" if len(whole) > limit else ""


def shortened(text: str) -> str:
    """Return the beginning of a text, with a mark if the text goes on."""
    return text[:PREVIEW_BYTES] + _more(text)


def _escaped_or_hex(value: bytes) -> str:
    """A pickle, for one, is mostly letters."""
    start, few = value[:PREVIEW_BYTES], PREVIEW_BYTES // 4
    is_legible = 3 * len(_LEGIBLE.findall(start)) >= 2 * len(start)
    return text_of(start) + _more(value) if is_legible else value[:few].hex(" ") + _more(value, few)


def cbor_as_json(value: bytes, cbor: Codec | None) -> str | None:
    """None without the codec, or if the value is no CBOR."""
    if cbor is None:
        return None
    try:
        return json.dumps(jsonable(cbor.decode(value)), ensure_ascii=False, separators=(",", ":"))
    except ValueError, RecursionError:
        return None


def _cached(value: bytes, limit: int) -> str | None:
    """What a cache's entry holds. Of a pickle, that is its texts and numbers: nothing is unpickled."""
    if not (head := _CACHED.match(value)):
        return None
    body, parts = value[head.end() :], []
    with contextlib.suppress(ValueError):
        for code, argument, _ in islice(pickletools.genops(body), limit // 10) if body[0] == 0x80 else ():
            parts += [_CONSTANTS.get(code.name) or (_LITERAL.search(code.name) and repr(argument)[:limit])]
    return " ".join(filter(None, parts))[:limit] or _text(body, limit)


def _without_sort_keys(value: bytes, key: bytes) -> bytes:
    """A table's record without the member that only its indexes need. The value of any other key stays whole."""
    return _SORT_KEYS.sub(b"", value) if possible_definitions(key) else value


def preview(value: bytes, cbor: Codec | None = None, key: bytes = b"") -> dict[str, Any]:
    """Return the size of a value, a one-line preview of it, and whether it is binary."""
    value = starred(value)
    if (decoded := _cached(value, PREVIEW_BYTES) or cbor_as_json(value, cbor)) is not None:
        return {"size": len(value), "preview": shortened(decoded), "binary": False}
    text = _text(fields := _without_sort_keys(value, key), PREVIEW_BYTES)
    line = text + _more(fields) if text is not None else _number(value) or _escaped_or_hex(value)
    return {"size": len(value), "preview": line, "binary": text is None and not is_counter(value)}


def _plain_forms(value: bytes) -> tuple[dict[str, str | None], str]:
    text, is_cut = _text(value, SHOWN_BYTES_MAX), len(value) > SHOWN_BYTES_MAX
    as_json = _number(value) or (text if text is not None and not is_cut and _flaw(text) is None else None)
    # Saved as JSON, an integer becomes a counter: digits that were stored as text must stay text.
    is_json = as_json is not None and (text is None or (as_json == text and not _INTEGER.fullmatch(text.strip())))
    forms = {"json": as_json, "text": text, "hex": value[:SHOWN_BYTES_MAX].hex()}
    return forms, "json" if is_json else "hex" if text is None else "text"


def shown(original: bytes, cbor: Codec | None = None, key: bytes = b"") -> dict[str, Any]:
    """The forms that a value has, and the one in which to show it first."""
    value, is_cut = starred(original), len(original) > SHOWN_BYTES_MAX
    forms, first = _plain_forms(value)
    forms["json"] = forms["json"] and _without_sort_keys(forms["json"].encode(), key).decode()
    found = {"size": len(value), "cut": is_cut, "forms": forms, "form": first, "tag": tag_of(original)}
    found["starred"] = value != original
    if cached := _cached(value, SHOWN_BYTES_MAX):
        forms["cached"], found["form"] = cached, "cached"
    elif cbor is not None and (decoded := cbor_as_json(value, cbor)) is not None:
        forms["cbor"], is_cut = decoded[:SHOWN_BYTES_MAX], is_cut or len(decoded) > SHOWN_BYTES_MAX
        found |= {"form": "cbor", "cut": is_cut, "lossy": is_cut or json.loads(decoded) != cbor.decode(value)}
    return found


def _distinct(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(fields := dict(pairs)) < len(pairs):
        ((name, _),) = Counter(name for name, _ in pairs).most_common(1)
        invalid(f"An object has the name {name!r} more than once, and programs would read only its last value.")
    return fields


def stored(form: str, text: str, cbor: Codec | None = None) -> bytes:
    """The bytes of what somebody typed; JSON and CBOR, which is typed as JSON, as `kvorum.connect` stores them."""
    if form == "text":
        return text.encode()
    if form == "hex":
        try:
            return bytes.fromhex(text)
        except ValueError:
            invalid("Hex needs two digits from 0-9 and a-f for each byte.")
    if form != "json" and (form != "cbor" or cbor is None):
        invalid("A value is JSON, text or hex; or CBOR, if the console's URL has values=cbor.")
    text = text.removeprefix("\ufeff")
    if (flaw := _flaw(text)) is not None:
        invalid(f"This is no JSON: {flaw}. A string needs straight double quotes.")
    compact = _STRING_OR_SPACE.sub(r"\1", text)
    if compact == "null":
        invalid("null cannot be stored, because programs read a missing key as that. Delete the key instead.")
    try:
        as_program = CODECS["json"].encode(read := json.loads(compact, object_pairs_hook=_distinct))
        if form == "cbor" and cbor is not None:
            return cbor.encode(read)
    except (TypeError, ValueError, RecursionError) as problem:
        invalid(f"A program could not store this as {form.upper()}: {problem}.")
    return as_program if type(read) is int else compact.encode()
