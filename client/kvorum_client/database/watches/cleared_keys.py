"""
Turns a watch's event for a large clear into a delete of each key, as a small clear has.

The keys are read at the version before the clear. They come in parts, so that a clear of any size fits into memory.
"""

from __future__ import annotations

import functools
import itertools
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._calls.watch import watch_request
from kvorum_client.errors import HistoryGoneError, TransactionTooOldError
from kvorum_client.results import WatchEvent, WatchRange

if TYPE_CHECKING:
    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.calls import Caller
    from kvorum_client._calls.watch import Watch

PART_KEYS: Final = 100_000
PART_BYTES: Final = 10 * 1024 * 1024
"""A commit is cut where its clears have deleted so many keys, or so many bytes of keys."""


class Listed(NamedTuple):
    """Stands for the reply of a watch. Its last events may be a part of the commit after ``resume_version``."""

    events: list[Any]
    resume_version: int
    has_more: bool
    history: str | None
    partly: bytes
    """The key at which that commit goes on; empty if it has not begun."""
    success: bool = True


def watch_keys(client: KvorumClient, begin: bytes, end: bytes, from_version: int | None) -> Watch:
    """A watch whose events each set or delete one key."""
    watch = client.watch(ranges=[WatchRange(begin, end)], from_version=from_version)
    watch.calls.list_clears = functools.partial(list_clears, client.caller, begin, end)
    return watch


async def list_clears(caller: Caller, begin: bytes, end: bytes, reply: Any, after: int, partly: bytes) -> Listed:
    """Revise the reply of a watch that has had all commits up to ``after``, and the next one up to ``partly``."""
    listed = Listed([], reply.resume_version, reply.has_more, reply.history, b"")
    if reply.resume_version <= after:  # a follower that lags
        return listed._replace(partly=partly)
    try:
        for version, events in itertools.groupby(reply.events, attrgetter("version")):
            if len(listed.events) >= PART_KEYS:
                listed = listed._replace(resume_version=version - 1, has_more=True)
                break
            changes, rest = await _list(caller, [*events], max(begin, partly) if version == after + 1 else begin, end)
            listed.events.extend(changes)
            if rest:
                listed = listed._replace(resume_version=version - 1, has_more=True, partly=rest)
                break
        if any(event.type == "clear" for event in reply.events):  # Safety: the keys must be of the reply's history.
            check = watch_request([WatchRange(begin, begin + b"\0")], reply.resume_version, 0, 1, reply.history)
            await caller.call("watch", check)
    except TransactionTooOldError as problem:
        msg = f"the keys of a clear have left the history: begin a new watch ({problem})"
        raise HistoryGoneError(msg, code=problem.code, endpoint=problem.endpoint) from problem
    return listed


async def _list(caller: Caller, commit: list[Any], begin: bytes, end: bytes) -> tuple[list[Any], bytes]:
    """One event for each key from ``begin`` on, in the order of the keys; and where they were cut, if they were."""
    clears = [event for event in commit if event.type == "clear"]
    keys, rest = await _deleted(caller, clears, begin, end)
    events = {key: WatchEvent(commit[0].version, "delete", "", key) for key in keys}
    events |= {event.key: event for event in commit if event.type != "clear" and begin <= event.key < (rest or end)}
    return [*map(events.get, sorted(events))], rest


async def _deleted(caller: Caller, clears: list[Any], begin: bytes, end: bytes) -> tuple[list[bytes], bytes]:
    """The keys that one commit's clears have deleted, and where they were cut."""
    keys, size = list[bytes](), 0
    for clear in clears:
        begin, stop = max(begin, clear.key), min(end, clear.value or end)
        while begin < stop:
            if len(keys) >= PART_KEYS or size >= PART_BYTES:
                return keys, begin
            # Safety: a plain read misses expired keys, whose own deletes will now never come.
            fields = {"begin_key": begin, "end_key": stop, "read_version": clear.version - 1, "with_expired": True}
            page = await caller.call("getKeys", fields)
            keys += page.keys
            begin, size = page.next_key if page.has_more else stop, size + sum(map(len, page.keys))
    return keys, b""
