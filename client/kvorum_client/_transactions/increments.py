"""The increments among the operations of a commit."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum_client._calls.batches import look_up, operation
from kvorum_idl.values import INCREMENTS_MAX, counter_of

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


async def first_without_counter(ask: Ask, operations: list[Any]) -> bytes | None:
    """The first incremented key of the default family that holds another value, if one still does."""
    keys = [*dict.fromkeys(each.key for each in operations if each.type == "INCREMENT" and not each.column_family)]
    found = zip(keys, await look_up(ask, keys, {"consistency": "read_index"}), strict=True)
    return next((key for key, each in found if each.value is not None and counter_of(each.value) is None), None)
