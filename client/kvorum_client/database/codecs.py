"""
How values become bytes.

JSON takes what programs use every day. Integers are the exception: they are stored as eight bytes, the lowest first,
so that `add` can count without reading. Eight bytes that happen to be JSON are taken for JSON; such an integer, one in
many millions, is stored as text.
"""

from __future__ import annotations

import contextlib
import inspect
import json
import re
import warnings
from typing import TYPE_CHECKING, Any, Final, Protocol

if TYPE_CHECKING:
    from kvorum_client.subspace import Key, Subspace

_INTEGER_BYTES: Final = 8
_INTEGER_LIMIT: Final = 1 << 63
"""Integers from here on are stored as text."""

# Made once: `json.dumps` makes an encoder for every call with options, and `json.loads` looks for other encodings.
_to_json: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode
_from_json: Final = json.JSONDecoder().raw_decode
_MAY_BE_NO_STRING: Final = re.compile(r'"(?:[-0-9][-+.0-9e]*|true|false|null)":')
"""A key of a dict as JSON writes those that were no strings; only with one is the value itself searched."""


class Codec(Protocol):
    """Turns values into bytes and back."""

    def encode(self, value: Any) -> bytes:
        """Encode; raises TypeError for a value that it does not take."""
        ...

    def decode(self, value: bytes) -> Any:
        """Decode what `encode` made."""
        ...

    def is_number(self, value: bytes) -> bool:
        """Whether the cluster can add to a stored value."""
        ...


class JsonCodec:
    """Strings, numbers, booleans, lists and dicts."""

    def encode(self, value: Any) -> bytes:
        """Encode; None is refused, because a missing key reads as None."""
        if type(value) is int and -_INTEGER_LIMIT <= value < _INTEGER_LIMIT:
            number = value.to_bytes(_INTEGER_BYTES, "little", signed=True)
            if _is_integer(number):
                return number
        if value is None:
            msg = "None cannot be stored: a missing key reads as None; delete the key instead"
            raise TypeError(msg)
        try:
            text = _to_json(value)
        except TypeError as error:
            msg = (
                f"{error}: store a string or a number instead, or connect with values=bytes to store bytes of your own"
            )
            raise TypeError(msg) from None
        if type(value) is not str and _MAY_BE_NO_STRING.search(text):
            _check_dict_keys(value)
        return text.encode()

    def decode(self, value: bytes) -> Any:
        """Decode; raises ValueError for what no such codec has written."""
        if _is_integer(value):
            return int.from_bytes(value, "little", signed=True)
        with contextlib.suppress(ValueError):
            text = value.decode()
            found, end = _from_json(text)
            if end == len(text):
                return found
        try:
            return json.loads(value)  # others may have written it, with spaces around
        except ValueError:
            msg = f"the value {value[:40]!r} is not JSON: was it written with values=bytes, or by another client?"
            raise ValueError(msg) from None

    def is_number(self, value: bytes) -> bool:
        """Whether it is an integer."""
        return _is_integer(value)


def _check_dict_keys(value: Any) -> None:
    """JSON makes strings of all keys: warn of that, and refuse a dict in which two become the same."""
    changed = None
    left = [value]
    while left:
        item = left.pop()
        if isinstance(item, list | tuple):
            left += item
        elif isinstance(item, dict):
            left += item.values()
            for key in item:
                if not isinstance(key, str):
                    changed = type(key).__name__
                    if (name := _to_json(key)) in item:
                        msg = f"a dict has the keys {key!r} and {name!r}, which are one in JSON: use strings as keys"
                        raise TypeError(msg)
    if changed is not None:
        msg = f"a dict has keys of type {changed}, which come back as strings: use strings as keys"
        warnings.warn(msg, stacklevel=_level_of_program())


def _level_of_program() -> int:
    """The ``stacklevel`` with which the caller's warning names the first line outside of this package."""
    frame, level = inspect.currentframe(), 0
    while frame is not None and frame.f_globals.get("__package__") == __package__:
        frame, level = frame.f_back, level + 1
    return level


def _is_integer(value: bytes) -> bool:
    """Whether these bytes are a stored integer, and no text."""
    if len(value) != _INTEGER_BYTES:
        return False
    if value[-1] in (0x00, 0xFF):
        return True  # no text ends like this, and nearly every integer does
    try:
        json.loads(value)
    except ValueError:
        return True
    return False


class StringCodec:
    """Strings, as UTF-8."""

    def encode(self, value: Any) -> bytes:
        """Encode a string."""
        if not isinstance(value, str):
            msg = f"values are strings here (values=str), not {type(value).__name__}"
            raise TypeError(msg)
        return value.encode()

    def decode(self, value: bytes) -> str:
        """Decode; raises ValueError for what is not UTF-8."""
        return value.decode()

    def is_number(self, value: bytes) -> bool:  # noqa: ARG002 - the answer is always the same
        """Strings are none."""
        return False


class BytesCodec:
    """Bytes, as they are."""

    def encode(self, value: Any) -> bytes:
        """Take bytes alone."""
        if not isinstance(value, bytes):
            msg = f"values are bytes here (values=bytes), not {type(value).__name__}"
            raise TypeError(msg)
        return value

    def decode(self, value: bytes) -> bytes:
        """Return it."""
        return value

    def is_number(self, value: bytes) -> bool:
        """Whether it has the length of a counter; adding would cut or pad any other."""
        return len(value) == _INTEGER_BYTES


CODECS: Final[dict[str, Codec]] = {"json": JsonCodec(), "str": StringCodec(), "bytes": BytesCodec()}


def decode_value(codec: Codec, key: Key, value: bytes) -> Any:
    """Decode the value of a key; the codec's error then names that key."""
    try:
        return codec.decode(value)
    except UnicodeDecodeError as error:  # makes its text of its fields
        error.reason += f", in the value of the key {key!r}"
        raise
    except (ValueError, RecursionError) as error:
        error.args = (f"key {key!r}: {error}",)
        raise


def decode_pair(space: Subspace, codec: Codec, packed: bytes, value: bytes) -> tuple[Key, Any]:
    """A key and its value as the program wrote them."""
    key = space.unpack(packed)
    return key, decode_value(codec, key, value)


def codec_named(name: str) -> Codec:
    """The codec that a URL names; raises ValueError if there is none."""
    if name not in CODECS:
        msg = f"values={name}: there are {', '.join(CODECS)}"
        raise ValueError(msg)
    return CODECS[name]
