"""Compare and set. The cluster compares bytes, and a program means values: one value can have many spellings."""

from __future__ import annotations

import json
import math
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.interrupts import pass_on
from kvorum_client.database.values.codecs import BytesCodec, JsonCodec, StringCodec, decode_value, encode_value
from kvorum_client.errors import InvalidRequestError
from kvorum_idl.values import as_counter, counter_of

if TYPE_CHECKING:
    from kvorum_client._api.client import KvorumClient
    from kvorum_client._transactions.transaction import Transaction
    from kvorum_client.database.values.codecs import Codec
    from kvorum_client.subspace import Key, Subspace

_SCALAR: Final = str | bytes | int | float | None


class Swap:
    """One call, encoded; on both sides None is a missing key. ``ends`` is what `given.lifetime` returns."""

    def __init__(
        self, space: Subspace, codec: Codec, key: Key, expected: Any, value: Any, ends: dict[str, Any]
    ) -> None:
        if value is None and ends:
            msg = "the value None deletes the key: give no ttl, lease or keep_ttl"
            raise InvalidRequestError(msg)
        self._codec = codec
        self._key = key
        self._packed = space.pack(key)
        self._expected = None if expected is None else _encode_expected(codec, key, expected)
        self._is_scalar = isinstance(expected, _SCALAR)
        self._value = None if value is None else encode_value(codec, key, value)
        self._ends = ends

    async def alone(self, client: KvorumClient) -> bool:
        """One request if the expected bytes are stored. Other bytes are read, and swapped if they mean the same."""
        stored = self._expected
        while not await client.compare_and_set(self._packed, stored, self._value, **self._ends):
            if type(self._codec) in {StringCodec, BytesCodec}:  # their values have one spelling
                return False
            stored = await client.get(self._packed, consistency="read_index")
            if not self._is_expected(stored):
                return False
        return True

    async def within(self, transaction: Transaction) -> bool:
        """A read, and perhaps a write."""
        if not self._is_expected(await transaction.get(self._packed)):
            return False
        if self._value is None:
            transaction.delete(self._packed)
        else:
            transaction.set(self._packed, self._value, **self._ends)
        return True

    def _is_expected(self, stored: bytes | None) -> bool:
        if stored == self._expected:
            return True
        if stored is None:
            return False
        try:
            found = decode_value(self._codec, self._key, stored)
        except (ValueError, RecursionError) as error:
            pass_on(error)
            if self._is_scalar:
                return False
            raise
        return self._equals(found)

    def _equals(self, found: Any) -> bool:
        """A program's own codec may store None as a value, and objects that define their own equality."""
        is_built_in = type(self._codec).__module__.startswith("kvorum_client.")
        if self._expected is None:
            return is_built_in and found is None  # another language has stored null, which `get` shows as a missing key
        expected = self._codec.decode(self._expected)
        if is_built_in or (self._is_scalar and isinstance(found, _SCALAR)):
            wanted = _comparable(expected)
            try:
                return bool(_comparable(found) == wanted)
            except RecursionError:  # deeper than the expected value: another language's CBOR can contain itself
                return False
        return not self._is_scalar and bool(found == expected)


def _encode_expected(codec: Codec, key: Key, expected: Any) -> bytes:
    """The JSON codec reads some values that it refuses to write: NaN, infinity, and half of a surrogate pair."""
    try:
        return encode_value(codec, key, expected)
    except ValueError:
        if type(codec) is not JsonCodec:
            raise
        return json.dumps(expected).encode()


def _comparable(value: Any) -> Any:
    """A form for ``==``, in which True differs from 1, and NaN equals NaN. 1.0 stays 1, as JavaScript spells it."""
    kind = type(value)
    if kind is dict:
        return dict(zip(map(_comparable, value), map(_comparable, value.values()), strict=True))
    if kind in {list, tuple, set, frozenset}:
        return kind(map(_comparable, value))
    if kind is bool:
        return bool, value
    is_nan = math.isnan(value) if kind is float else kind.__module__ == "decimal" and value.is_nan()
    return (float, "nan") if is_nan else value


async def make_counter(client: KvorumClient, codec: Codec, packed: bytes) -> bool:
    """Swap a JSON integer for the equal counter. Returns whether another attempt to count can succeed."""
    if not isinstance(codec, JsonCodec):
        return False
    stored = await client.get(packed, consistency="read_index")
    if stored is None or counter_of(stored) is not None:
        return True  # another program was faster
    try:
        counter = as_counter(codec.decode(stored))
    except ValueError, RecursionError:
        return False
    if counter is not None:
        await client.compare_and_set(packed, stored, counter, keep_ttl=True)
    return counter is not None
