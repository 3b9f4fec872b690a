"""What the keys of the broker and the result back end are for, as ``kvorum space`` shows it."""

from __future__ import annotations

from typing import Final

from kvorum_client._toolkit import usage
from kvorum_client.celery._stored import SUBSPACE, entry_of
from kvorum_client.tuples import pack

_OF_RESULTS: Final = pack((SUBSPACE, "result")), pack((SUBSPACE, "chord"))
_OF_DEAD: Final = pack((SUBSPACE, "aside"))


def _body_of(entry: bytes) -> bytes:
    return pack((SUBSPACE, "body", entry_of((), entry).id))


def _use_of(key: bytes) -> usage.Use:
    if key.startswith(_OF_RESULTS):
        return usage.RESULTS
    if key.startswith(_OF_DEAD):
        return usage.Use(usage.DEAD.part, body_in_value=_body_of)
    return usage.QUEUES


HOME: Final = usage.Home(SUBSPACE, _use_of)
