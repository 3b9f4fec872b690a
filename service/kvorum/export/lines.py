"""The lines of an export, written and read (docs/internals/formats/export.md)."""

from __future__ import annotations

import base64
import contextlib
import functools
import io
import json
import math
from datetime import UTC, datetime
from typing import IO, TYPE_CHECKING, Any, Final, NoReturn

from kvorum.core.limits import KEY_BYTES_CEILING
from kvorum.core.packed import HEAD_BYTES, packing_of
from kvorum_client._api.past import UNKNOWN, Row
from kvorum_client.database.values.codecs import Codec, JsonCodec, _to_json, codec_named
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Iterator

FORMAT: Final = 1

LINE_CHARACTERS_MAX: Final = 32 * 1024 * 1024
"""Room for a value of 4 MiB in which every byte is escaped."""

TTL_S_MAX: Final = 3660 * 86_400

_JSON: Final = JsonCodec()
_parse: Final = json.JSONDecoder().raw_decode
_DIGITS_AS_ZEROS: Final = bytes.maketrans(b"123456789", b"0" * 9)
_LONG_NUMBER: Final = b"0" * 16
_KEYS: Final = frozenset({"key", "key_base64"})
_VALUES: Final = frozenset({"value", "text", "base64", "deleted"})
_FIELDS: Final = _KEYS | _VALUES | {"ttl"}
_OWN_KEYS: Final = b"\x02kvorum."
"""Begins an element of the keys of tasks and the like, whose values don't follow the URL's codec."""


class LineError(ValueError):
    """The text is no export; the message says where and why."""


# --- writing ----------------------------------------------------------------------------------------------------------


def first_line(
    subspace: str,
    family: str | None,
    version: int,
    time_s: float,
    since: int | None = None,
    values: str | None = "json",
) -> bytes:
    """
    Says what follows, and from when times to live count.

    With ``since``, only the changes after this version follow. ``values`` is the codec of the URL that was exported,
    and None for a backup.
    """
    time = datetime.fromtimestamp(time_s, UTC).isoformat(timespec="milliseconds")
    said = {"kvorum_export": FORMAT, "subspace": subspace, "family": family, "version": version, "time": time}
    said |= {} if values == "json" else {"values": values}
    return (_to_json(said if since is None else said | {"since": since}) + "\n").encode()


def last_line(keys: int) -> bytes:
    """Shows that nothing was cut off."""
    return b'{"kvorum_end":%d}\n' % keys


def line_of(key: bytes, value: bytes, ttl_s: float | None) -> bytes:
    """
    One key, without the prefix of its subspace, in the most readable form that gives the same bytes back.

    If ``ttl_s`` is None, the key was deleted.
    """
    if ttl_s is None:
        return b'{%s,"deleted":true}\n' % _shown_key(key)
    ttl = b"" if ttl_s == math.inf else b',"ttl":null' if ttl_s == UNKNOWN else b',"ttl":%r' % round(ttl_s, 3)
    return b"{%s,%s%s}\n" % (_shown_key(key), _shown_value(value), ttl)


def _shown_key(key: bytes) -> bytes:
    try:
        items = unpack(key)
        is_readable = all(map(_is_plain, items)) and pack(items) == key
    except ValueError:
        is_readable = False
    if is_readable:
        return b'"key":' + _to_json(items[0] if len(items) == 1 else items).encode()
    return b'"key_base64":"%s"' % base64.b64encode(key)


def _is_plain(element: object) -> bool:
    return type(element) is str or (type(element) is int and abs(element) < 2**53)


def _shown_value(value: bytes) -> bytes:
    if (shown := _as_json(value)) is not None:
        return b'"value":' + shown
    with contextlib.suppress(UnicodeError):
        if (text := value.decode()).replace("\n", "").isprintable():
            return b'"text":' + _to_json(text).encode()
    return b'"base64":"%s"' % base64.b64encode(value)


def _as_json(value: bytes) -> bytes | None:
    """The JSON of which an import makes these very bytes, if there is one."""
    try:
        decoded = _JSON.decode(value)
        shown = b"%d" % decoded if type(decoded) is int else value
        return shown if _JSON.encode(decoded) == value and _fits_doubles(shown) else None
    except ValueError, TypeError, RecursionError:
        return None


def _fits_doubles(text: bytes) -> bool:
    """Whether a tool that reads all numbers as doubles, such as jq, keeps every integer of this JSON."""
    if _LONG_NUMBER not in text.translate(_DIGITS_AS_ZEROS):
        return True
    integers: list[str] = []
    json.loads(text, parse_int=integers.append)
    return all(abs(int(each)) < 2**53 for each in integers)


# --- reading ----------------------------------------------------------------------------------------------------------


class Reader:
    """The rows of one export or several, or of lines that somebody has written."""

    def __init__(self, file: io.BufferedReader, values: str = "bytes", target: str = "") -> None:
        """``values`` names the codec of the program that is to read the rows, and ``target`` its subspace."""
        head = file.peek(HEAD_BYTES)
        if kind := packing_of(head):
            msg = f"it is {kind}; unpack it, or pipe it into kvorum import -"
            raise LineError(msg)
        self._text: IO[str] = io.TextIOWrapper(file, json.detect_encoding(head), "surrogateescape")
        self.number = 0
        """Of the line that was read last."""
        self.characters = 0
        self.time_s: float | None = None
        """From when the times to live count, if the export says so."""
        self.family: str | None = None
        self.subspaces: set[str] = set()
        """From which the exports were taken."""
        self.version: object = None
        self.has_changes = False
        """Whether an export holds only the changes since another one."""
        self._is_open = False
        self._values, self._codec = values, codec_named(values)
        self._exported_values: str | None = "json"
        self._target, self._goes_back = target, False

    def __iter__(self) -> Iterator[Row]:
        """Raises LineError."""
        is_empty = True
        try:
            while line := self._text.readline(LINE_CHARACTERS_MAX):
                self.number += 1
                self.characters += len(line)
                if (row := self._read(line)) is not None:
                    is_empty = False
                    yield row
        except (ValueError, TypeError, OverflowError, ImportError) as problem:
            msg = f"line {self.number + isinstance(problem, UnicodeDecodeError)}: {problem}"
            raise LineError(msg) from None
        if self._is_open:
            msg = f"it was cut short after line {self.number}: its last line, with kvorum_end, is missing"
            raise LineError(msg)
        if is_empty and self.time_s is None:
            msg = "it is empty"
            raise LineError(msg)

    def _read(self, line: str) -> Row | None:
        if line.lstrip().startswith("["):
            _refuse("it begins a JSON array, and an import needs one object on each line; convert it with jq -c '.[]'")
        if len(line) == LINE_CHARACTERS_MAX:
            _refuse(f"it has more than {LINE_CHARACTERS_MAX:,} characters")
        if not line.isascii():
            try:
                line.encode()
            except UnicodeError:
                _refuse("it is not UTF-8; save the file as that")
        if not (line := line.lstrip("\ufeff").strip()):
            return None
        fields = _object(line)
        if "kvorum_export" in fields:
            self._begin(fields)
            return None
        if "kvorum_end" in fields:
            self._is_open = False
            return None
        return self._checked_row(fields)

    def _checked_row(self, fields: dict[str, Any]) -> Row:
        # An export's `value` stands for the bytes that were stored. In other lines it is the program's value.
        row = _row(fields, _JSON if self._is_open or self._values == "bytes" else self._codec)
        if "deleted" not in fields:
            self._must_be_readable(row, self._source(is_json="value" in fields))
        return row

    def _source(self, *, is_json: bool) -> str:
        """
        The codec that gives a line's value its meaning; ``bytes`` if any meaning will do.

        A backup knows no codec. What goes back to its own subspace is trusted more than what goes elsewhere.
        """
        if not self._is_open:
            return self._values if is_json else "bytes"
        if self._exported_values is not None:
            return self._exported_values
        if self._goes_back:
            return "bytes" if is_json else self._values
        return "json" if is_json else "bytes"

    def _must_be_readable(self, row: Row, source: str) -> None:
        """A subspace may mix codecs, so an export goes back unchecked to the codec that it came from."""
        if self._values in {source, "bytes"} or not _is_of_program(row.key):
            return
        if (meant := _read_by(codec_named(source), row.value)) is None:
            return
        found = _read_by(self._codec, row.value)
        if found is None or (source != "bytes" and found != meant):
            taking = (self._is_open and self._exported_values) or "bytes"
            _refuse(
                f"a program with values={self._values} would not get this value. "
                f"To store it as it is, import with values={taking} in the URL"
            )

    def _begin(self, fields: dict[str, Any]) -> None:
        if self._is_open:
            _refuse("another export begins, and the one before it was cut short")
        if fields["kvorum_export"] != FORMAT:
            _refuse(f"this export has format {fields['kvorum_export']!r:.20}; import it with the release that wrote it")
        time, family = fields.get("time"), fields.get("family")
        if not isinstance(time, str) or not isinstance(family, str | None):
            _refuse("time and family must be strings")
        moment = datetime.fromisoformat(time)
        self.time_s = moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
        self.family, self._is_open = family, True
        self._exported_values = fields.get("values", "json")
        self.version, self.has_changes = fields.get("version"), self.has_changes or "since" in fields
        self.subspaces.add(origin := str(fields.get("subspace") or ""))
        self._goes_back = origin == self._target


def _refuse(text: str) -> NoReturn:
    raise ValueError(text)


def _is_of_program(key: bytes) -> bool:
    """Whether a program reads the key's value with its codec. Raw keys are no tuples."""
    try:
        unpack(key)
    except ValueError:
        return False
    return _OWN_KEYS not in key


def _read_by(codec: Codec, value: bytes) -> Any:
    """None if the codec cannot read it."""
    try:
        return codec.decode(value)
    except ValueError:
        return None


def _object(line: str) -> dict[str, Any]:
    try:
        fields, end = _parse(line)
    except RecursionError:
        _refuse("it is nested too deeply")
    except json.JSONDecodeError as problem:
        _refuse(f"it is no JSON object on one line: {problem.msg}, at {line[problem.pos :][:20]!a}")
    if end < len(line):
        _refuse(f"it is no JSON object on one line: Extra data, at {line[end:].lstrip()[:20]!a}")
    if not isinstance(fields, dict):
        _refuse('it is no JSON object such as {"key": "name", "value": 1}')
    return fields


@functools.cache
def _check_names(*names: str) -> None:
    """The names of a line's fields. Only the few orders that pass are cached."""
    if unknown := set(names) - _FIELDS:
        _refuse(f"{min(unknown)[:40]!r} is no field of a line; there are {', '.join(sorted(_FIELDS))}")
    if len(_KEYS.intersection(names)) != 1 or len(_VALUES.intersection(names)) != 1:
        _refuse("it needs one of key and key_base64, and one of value, text and base64")


def _row(fields: dict[str, Any], codec: Codec) -> Row:
    _check_names(*fields)
    if "key" in fields:
        items = fields["key"] if isinstance(fields["key"], list) else [fields["key"]]
        if not {str, int}.issuperset(map(type, items)):
            _refuse("key must be a string, an integer or a list of those; write others as key_base64")
        key = pack(tuple(items))
    else:
        key = _decoded("key_base64", fields["key_base64"])
    if len(key) > KEY_BYTES_CEILING:
        _refuse(f"the key has {len(key):,} bytes")
    if "deleted" in fields:
        return Row(key, b"", None) if fields["deleted"] is True else _refuse("deleted must be true")
    if "value" in fields:
        value = codec.encode(fields["value"])
    elif "text" in fields:
        value = fields["text"].encode() if isinstance(fields["text"], str) else _refuse("text must be a string")
    else:
        value = _decoded("base64", fields["base64"])
    ttl = fields.get("ttl")
    if ttl is not None and (type(ttl) not in {int, float} or not 0 <= ttl <= TTL_S_MAX + 86_400):
        _refuse("ttl must be a number of seconds, from 0 to ten years")
    return Row(key, value, ttl if ttl is not None else UNKNOWN if "ttl" in fields else math.inf)


def _decoded(name: str, text: Any) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError, TypeError:
        _refuse(f"{name} is not base64")
