"""What the keys of the broker and the result back end are for, as ``kvorum space`` shows it."""

from __future__ import annotations

from typing import Final

from kvorum_client._base import usage
from kvorum_client.celery import _replies
from kvorum_client.celery.stored import SUBSPACE, Entry, entry_of
from kvorum_client.tuples import pack

_HOME_BYTES: Final = len(pack((SUBSPACE,)))
_OF_RESULTS: Final = pack((SUBSPACE, "result")), pack((SUBSPACE, "chord"))
_OF_DEAD: Final = pack((SUBSPACE, "aside"))


def _with_body(use: usage.Use, entry: Entry) -> usage.Use:
    return use._replace(bodies=tuple(pack((SUBSPACE, *key)) for key in entry.body_keys))


def _of_dead_letter(value: bytes) -> usage.Use:
    return _with_body(usage.DEAD, entry_of((), value))


def _of_reply(value: bytes) -> usage.Use:
    entry = entry_of((), value)
    return _with_body(usage.RESULTS, entry) if _replies.is_result(entry) else usage.QUEUES


def _use_of(key: bytes) -> usage.Use:
    if key.startswith(_OF_RESULTS):
        return usage.RESULTS
    if key.startswith(_OF_DEAD):
        return usage.Use(usage.DEAD.part, by_value=_of_dead_letter)
    if _replies.WAITING.match(key, _HOME_BYTES):
        return usage.Use(usage.RESULTS.part, by_value=_of_reply)
    return usage.QUEUES


HOME: Final = usage.Home(SUBSPACE, _use_of)
