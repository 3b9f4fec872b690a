"""
The outcome of each client's latest write, so that a repeated or late write does nothing.

A client id has one write under way at a time, and numbers its writes. The memory of outcomes is bounded, so it begins a
new *epoch* now and then, and forgets the epoch before the last. A write names the epoch that its client knows. If that
one is forgotten, or is of another leadership, the write is not done. So no write outlives the memory of its outcome.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.cache.requests import IDENTITY_BYTES, Reply
from kvorum.core.errors import ErrorCode, Refusal
from kvorum_idl.values import CLIENT_ID_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.cache.requests import Request

CLIENTS_MAX: Final = 10_000
"""An epoch may end when so many client ids have written in it. Two full epochs take about 7 MB."""

_GIVEN_UP: Final = Refusal(ErrorCode.INVALID_ARGUMENT, "the client has given this write up; use a higher request_id")


class Outcomes:
    """The outcome of each client's latest cache write, remembered within one leadership."""

    def __init__(self, new_epoch: Callable[[], int], may_end: Callable[[], bool] = lambda: True) -> None:
        """``new_epoch`` gives a number above 0 that no node has given before. An epoch lasts until ``may_end``."""
        self._may_end = may_end
        self._new_epoch = new_epoch
        self._epoch = self._former_epoch = new_epoch()
        self._recent: dict[bytes, tuple[bytes, Reply | Refusal]] = {}
        """By client id: the identity of its latest write, and what became of that."""
        self._former: dict[bytes, tuple[bytes, Reply | Refusal]] = {}

    def known(self, request: Request) -> Reply | Refusal | None:
        """The answer to a write that must not be done now; None if it is to be done, and then noted."""
        identity = request.identity
        if not identity:
            return None
        latest = self._latest(identity)
        if latest is not None and latest[0] >= identity:
            return latest[1] if latest[0] == identity else _GIVEN_UP
        if request.epoch not in (self._epoch, self._former_epoch):
            return Reply(new_epoch=self._epoch)
        return None

    def note(self, request: Request, outcome: Reply | Refusal) -> None:
        """A write was done. The writes that its client has given up never will be."""
        for start in range(0, len(request.abandoned), IDENTITY_BYTES):
            self._keep(request.abandoned[start : start + IDENTITY_BYTES], _GIVEN_UP)
        if request.identity:
            self._keep(request.identity, outcome)

    def _latest(self, identity: bytes) -> tuple[bytes, Reply | Refusal] | None:
        client_id = identity[:CLIENT_ID_BYTES]
        return self._recent.get(client_id) or self._former.get(client_id)

    def _keep(self, identity: bytes, outcome: Reply | Refusal) -> None:
        latest = self._latest(identity)
        if latest is not None and latest[0] >= identity:
            return
        if len(self._recent) >= CLIENTS_MAX and self._may_end():
            self._former, self._recent = self._recent, {}
            self._former_epoch, self._epoch = self._epoch, self._new_epoch()
        self._recent[identity[:CLIENT_ID_BYTES]] = identity, outcome
