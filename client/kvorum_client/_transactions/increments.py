"""The increments among the operations of a commit."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum_client._base.counters import _CounterError, incremented
from kvorum_client._calls.batches import look_up, operation
from kvorum_idl.values import INCREMENTS_MAX

if TYPE_CHECKING:
    from kvorum_client._calls.batches import Ask


def quieted(operations: list[Any]) -> list[Any]:
    """The same operations, but only as many increments ask for their sum as a reply can hold."""
    sent = operations.copy()
    places = [place for place, each in enumerate(operations) if each.type == "INCREMENT"]
    for place in places[INCREMENTS_MAX:]:
        each = sent[place]
        sent[place] = operation("INCREMENT_QUIET", each.key, each.value, each.column_family, ttl_ms=each.ttl_ms)
    return sent


async def first_failing(ask: Ask, operations: list[Any]) -> bytes | None:
    """The key of the first increment in the default family that would fail, if one still would."""
    own = [each for each in operations if not each.column_family]
    keys = [*dict.fromkeys(each.key for each in own if each.type == "INCREMENT")]
    found = await look_up(ask, keys, {"consistency": "read_index"})
    values = {key: each.value for key, each in zip(keys, found, strict=True)}
    for each in own:
        if each.type in ("set", "SET_KEEP_TTL", "delete"):
            values[each.key] = each.value
        elif each.type == "INCREMENT":
            try:
                values[each.key] = incremented(values[each.key], each.value)
            except _CounterError:
                return bytes(each.key)
    return None
