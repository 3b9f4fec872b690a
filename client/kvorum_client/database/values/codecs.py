"""How values become bytes: the built-in codecs, and those of programs."""

from __future__ import annotations

import builtins
import json
import os
import re
from collections.abc import Mapping, Sequence
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final, NoReturn, Protocol

from kvorum_client._base.interrupts import pass_on
from kvorum_client.database.values.own_keys import is_own
from kvorum_client.tuples import _unpack_all, unpack
from kvorum_idl.strings import BULK_MIN
from kvorum_idl.values import COUNTER_BYTES, as_counter, is_counter

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from kvorum_client.subspace import Key, Subspace

# `json.dumps` and `json.loads` without their layers of Python, which cost as much as the work on a small value.
_new_encoder: Final = json.encoder.c_make_encoder  # type: ignore[attr-defined]
_from_json: Final = json.JSONDecoder().scan_once  # type: ignore[attr-defined]
_MAY_BE_NO_STRING: Final = re.compile(r'"(?:[-0-9][-+.0-9e]*|true|false|null)":')
"""A key of a dict as JSON writes those that were no strings; only with one is the value itself searched."""
_idle_encoders: Final[list[Any]] = []

DICTS: Final[tuple[type[Mapping[Any, Any]], ...]] = (dict, getattr(builtins, "frozendict", dict))
"""What JSON writes as an object. Python 3.15 has added frozendict, which is no dict."""

_BOUNDARY: Final = os.urandom(12).hex()
"""Stands between values that are parsed as one JSON array. It is random, so no stored value has it."""
_BATCH_PAIRS: Final = 128
_BATCH_BYTES_MAX: Final = 256 * 1024
"""Pairs that are decoded together. A program that leaves its loop early has paid for no more than these."""


class _NoJsonError(TypeError):
    """A value that CBOR cannot hold either."""


def _refuse(value: object) -> NoReturn:
    modules = {kind.__module__ for kind in type(value).__mro__}
    suits_cbor = isinstance(value, Mapping | Sequence | set | frozenset) or modules & {"datetime", "decimal", "uuid"}
    msg = f"Object of type {type(value).__name__} is not JSON serializable"
    raise (TypeError if suits_cbor else _NoJsonError)(msg)


def _to_json(value: Any) -> str:
    """Compact, in Unicode and without NaN. An encoder notes what it is inside of, so threads cannot share one."""
    try:
        encode = _idle_encoders.pop()
    except IndexError:
        encode = _new_encoder({}, _refuse, json.encoder.encode_basestring, None, ":", ",", False, False, False)
    text = "".join(encode(value, 0))
    _idle_encoders.append(encode)  # not after an error, which leaves its notes behind
    return text


def _from_json_together(values: Sequence[bytes]) -> list[Any] | None:
    """Parse many values in one call; None if they are large, or if one of them is not JSON by itself."""
    if sum(map(len, values)) > _BATCH_BYTES_MAX:
        return None
    try:
        found: list[Any] = json.loads("[" + f',"{_BOUNDARY}",'.encode().join(values).decode() + "]")
    except ValueError, RecursionError:
        return None
    is_aligned = len(found) == 2 * len(values) - 1 and found[1::2].count(_BOUNDARY) == len(values) - 1
    return found[::2] if is_aligned else None


class Codec(Protocol):
    """
    Converts values to bytes and back. Pass any object with these two methods to `connect` or `Database.with_codec`.

    The bytes are stored unchanged. If the codec raises, a write raises TypeError and a read raises ValueError, with the
    key in the message and the codec's exception as the cause. Counters need a built-in codec.
    """

    def encode(self, value: Any, /) -> bytes:
        """Return the bytes to store for a value."""
        ...

    def decode(self, value: bytes, /) -> Any:
        """Return the value for bytes that `encode` produced."""
        ...


class JsonCodec:
    """Strings, numbers, booleans, lists, and dicts whose keys are strings."""

    reads_counters = True

    def encode(self, value: Any) -> bytes:
        """Encode; None is refused, because a missing key reads as None."""
        if type(value) is int and (counter := as_counter(value)) is not None:
            return counter
        if value is None:
            msg = "None cannot be stored: a missing key reads as None; delete the key instead"
            raise TypeError(msg)
        try:
            text = _to_json(value)
        except _NoJsonError as error:
            msg = f"{error}: make a dict of it, pass its id, or use a codec of your own"
            raise TypeError(msg) from None
        except TypeError as error:
            problem = str(error).replace("keys must be str, int, float, bool or None", "use strings as keys")
            msg = (
                f"{problem}: convert it first, as by str(...), list(...) or .hex(). "
                "values=cbor has more types, but cannot read the values that are already stored as JSON"
            )
            raise TypeError(msg) from None
        if type(value) is not str and _MAY_BE_NO_STRING.search(text):
            check_dict_keys(value)
        return text.encode()

    def decode(self, value: bytes) -> Any:
        """Decode; raises ValueError for what no such codec has written."""
        if len(value) == COUNTER_BYTES and is_counter(value):
            return int.from_bytes(value, "little", signed=True)
        try:
            text = value.decode()
            found, end = _from_json(text, 0)
            if end == len(text):
                return found
        except ValueError, StopIteration:
            pass
        try:
            return json.loads(value)  # others may have written it, with spaces around
        except ValueError as error:
            pass_on(error)
            msg = (
                f"the value {value[:40]!r} is not JSON: was it written with values=cbor or values=bytes, or by others?"
            )
            raise ValueError(msg) from None


def check_dict_keys(value: Any) -> None:
    """Refuse keys that are no strings, at any depth. The value must not contain itself."""
    left = [value]
    while left:
        item = left.pop()
        if isinstance(item, list | tuple):
            left += item
        elif isinstance(item, DICTS):
            left += item.values()
            for key in item:
                if not isinstance(key, str):
                    msg = f"a dict has the key {key!r}, which JSON would not return: use strings as keys"
                    raise TypeError(msg)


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


class BytesCodec:
    """Bytes, as they are."""

    reads_counters = True

    def encode(self, value: Any) -> bytes:
        """Take bytes alone."""
        if not isinstance(value, bytes):
            msg = f"values are bytes here (values=bytes), not {type(value).__name__}"
            raise TypeError(msg)
        return value

    def decode(self, value: bytes) -> bytes:
        """Return it."""
        return value


CODECS: Final[dict[str, Codec]] = {"json": JsonCodec(), "str": StringCodec(), "bytes": BytesCodec()}


def must_count(codec: Codec) -> None:
    """Refuse to count where the number could not be read."""
    if not getattr(codec, "reads_counters", False):
        kind = (
            "strings here (values=str)" if isinstance(codec, StringCodec) else f"those of {type(codec).__name__} here"
        )
        msg = f'values are {kind}: nothing can be added to them; count in db.with_codec("json")'
        raise TypeError(msg)


def encode_value(codec: Codec, key: Key, value: Any) -> bytes:
    """Encode a value with a codec. ``key`` is only named in error messages."""
    try:
        encoded: object = codec.encode(value)
    except Exception as error:
        pass_on(error)
        if _name_key(codec, key, error):
            raise
        msg = f"key {key!r}: {type(codec).__name__} cannot encode the value: {error}"
        raise TypeError(msg) from error
    if not isinstance(encoded, bytes):
        msg = f"key {key!r}: {type(codec).__name__}.encode must return bytes, not {type(encoded).__name__}"
        raise TypeError(msg)
    return encoded


def decode_value(codec: Codec, key: Key, value: bytes) -> Any:
    """Decode a value with a codec. ``key`` is only named in error messages."""
    try:
        return codec.decode(value)
    except Exception as error:  # noqa: BLE001 - it is raised again
        _undecodable(codec, key, error)


def decode_listed(codec: Codec, key: Key, packed: bytes, value: bytes) -> Any:
    """Do `decode_value` for a key that was found in a range, and so may be one of kvorum's own."""
    try:
        return codec.decode(value)
    except Exception as error:  # noqa: BLE001 - it is raised again
        return _own_value(codec, key, packed, value, error)


def _own_value(codec: Codec, key: Key, packed: bytes, value: bytes, error: Exception) -> Any:
    """After a codec's error: kvorum's own value as JSON, or else as bytes. For a program's key, the error is raised."""
    pass_on(error)
    if not is_own(packed, value):
        _undecodable(codec, key, error)
    try:
        found = CODECS["json"].decode(value)
    except (ValueError, RecursionError) as problem:
        pass_on(problem)
        return value
    return value if found is None else found


def _undecodable(codec: Codec, key: Key, error: Exception) -> NoReturn:
    pass_on(error)
    if _name_key(codec, key, error):
        raise error
    msg = f"key {key!r}: {type(codec).__name__} cannot decode the value: {error}"
    raise ValueError(msg) from error


def decode_values(codec: Codec, keys: list[Key], values: list[bytes | None], default: Any) -> list[Any]:
    """Decode the values of several keys, of which some may be missing."""
    pairs = zip(keys, values, strict=True)
    return [default if value is None else decode_value(codec, key, value) for key, value in pairs]


def _name_key(codec: Codec, key: Key, error: Exception) -> bool:
    """Put the key into an error of a built-in codec; those of others may make their text in any way."""
    if not type(codec).__module__.startswith("kvorum_client."):
        return False
    if isinstance(error, UnicodeDecodeError | UnicodeEncodeError):  # makes its text of its fields
        error.reason += f", in the value of the key {key!r}"
    else:
        error.args = (f"key {key!r}: {error}",)
    return True


def encode_pairs(space: Subspace, codec: Codec, pairs: list[tuple[Key, Any]]) -> list[tuple[bytes, bytes]]:
    """Keys and their values as the cluster takes them."""
    return [(space.pack(key), encode_value(codec, key, value)) for key, value in pairs]


def decode_page(
    space: Subspace, codec: Codec, pairs: Iterable[tuple[bytes, bytes]], start: Key = ()
) -> Iterator[tuple[Key, Any]]:
    """Pairs from ``space.range(start)`` as the program wrote them; what their keys share is decoded once."""
    stem = space.pack(start)
    shared, left = unpack(stem, len(space.prefix)), iter(pairs)
    batches = iter(lambda: list(islice(left, _BATCH_PAIRS)), [])
    return chain.from_iterable(_decode_batch(space, codec, batch, shared, len(stem)) for batch in batches)


def decode_keys(space: Subspace, packed: Sequence[bytes], start: Key = ()) -> Iterable[Key]:
    """Decode keys from ``space.range(start)``. If one is bad, the program gets the keys before the error."""
    stem = space.pack(start)
    if shared := unpack(stem, len(space.prefix)):
        try:
            return _unpack_all(packed, shared, len(stem))
        except ValueError, IndexError:
            pass
    return map(space.unpack, packed)


def _decode_batch(
    space: Subspace, codec: Codec, pairs: list[tuple[bytes, bytes]], shared: tuple[Any, ...], skip: int
) -> Iterator[tuple[Key, Any]]:
    """Decode JSON pairs together. If one is bad, decode one by one: the program gets the pairs before the error."""
    if type(codec) is JsonCodec and len(pairs) >= BULK_MIN:
        packed, values = zip(*pairs, strict=True)
        if (found := _from_json_together(values)) is not None:
            try:
                return zip(
                    _unpack_all(packed, shared, skip) if shared else map(space.unpack, packed), found, strict=True
                )
            except ValueError, IndexError:
                pass
    return _decode_each(space, codec, pairs, shared, skip)


def _decode_each(
    space: Subspace, codec: Codec, pairs: list[tuple[bytes, bytes]], shared: tuple[Any, ...], skip: int
) -> Iterator[tuple[Key, Any]]:
    decode = codec.decode
    for packed, value in pairs:
        key = shared + unpack(packed, skip) if shared else space.unpack(packed)
        try:
            found = decode(value)
        except Exception as error:  # noqa: BLE001 - it is raised again
            found = _own_value(codec, key, packed, value, error)
        yield key, found


def codec_named(name: str) -> Codec:
    """Return the built-in codec of this name. Raises ValueError if unknown, ImportError if its library is missing."""
    if name == "cbor":
        try:
            from kvorum_client.database.values.cbor import CborCodec  # noqa: PLC0415 - its library is an extra
        except ImportError as error:
            msg = f"values=cbor needs the library cbor2 ({error}): in kvorum's source, run pip install '.[cbor]'"
            raise ImportError(msg) from error
        return CborCodec()
    if name not in CODECS:
        msg = f"values={name}: there are {', '.join(CODECS)}, cbor"
        raise ValueError(msg)
    return CODECS[name]


def as_codec(given: Codec | str) -> Codec:
    """What a program gave as its codec: one of its own, or the name of a built-in one."""
    if isinstance(given, str):
        return codec_named(given)
    if issubclass(type(given), type) or not all(callable(getattr(given, name, None)) for name in ("encode", "decode")):
        msg = f"a codec is a name such as 'cbor', or an instance with the methods encode and decode; not {given!r}"
        raise TypeError(msg)
    return given
