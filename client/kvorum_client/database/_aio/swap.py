"""Compare and set. The cluster compares bytes, and a program means values: equal dicts or sets may differ in order."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum_client.database._aio.codecs import decode_value, encode_value
from kvorum_client.errors import InvalidRequestError

if TYPE_CHECKING:
    from kvorum_client._api.client import KvorumClient
    from kvorum_client._transactions.transaction import Transaction
    from kvorum_client.database._aio.codecs import Codec
    from kvorum_client.subspace import Key, Subspace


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
        self._expected = None if expected is None else encode_value(codec, key, expected)
        self._has_one_form = isinstance(expected, str | bytes | int | float | None)
        self._value = None if value is None else encode_value(codec, key, value)
        self._ends = ends

    async def alone(self, client: KvorumClient) -> bool:
        """One request, unless other bytes are stored and may mean the same."""
        stored = self._expected
        while not await client.compare_and_set(self._packed, stored, self._value, **self._ends):
            if self._has_one_form:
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
        if self._has_one_form or stored is None or self._expected is None:
            return False
        return bool(decode_value(self._codec, self._key, stored) == self._codec.decode(self._expected))
