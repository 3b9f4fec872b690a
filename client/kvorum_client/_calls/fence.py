"""
Keeps a write that was given up from landing on a later one.

After a timeout, a cancel or an interrupt, a write may still be on its way. So the next write or linearizable read first
has the cluster use up the identity of that write. The log refuses whichever of the two comes second.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvorum_client._base.retry import Deadline
from kvorum_client._calls.starts import LOCAL_LEVELS
from kvorum_client.errors import (
    InvalidRequestError,
    KvorumError,
    OutcomeUnknownError,
    PermissionDeniedError,
    UnavailableError,
)
from kvorum_idl.methods import CallKind
from kvorum_idl.values import FENCED_MAX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

Identity: TypeAlias = tuple[bytes, int]
"""The client id and the request id of a write."""

FENCES: Final = 9
"""The cluster version from which one request excludes many writes."""

FENCE_S: Final = 15.0
"""The least time that a fence has. It outlasts the calls that wait for it, or hasty ones would never get past it."""

_WEAKER_LEVELS: Final = LOCAL_LEVELS | {"leader"}
_UNDECIDED: Final = "this call was not sent, because an earlier write that was given up is still undecided"


def must_wait(kind: CallKind, fields: dict[str, object]) -> bool:
    """Whether a call is a write, or a read that may be linearizable."""
    if kind is CallKind.READ and fields.get("read_version") is None:
        return str(fields.get("consistency") or "").lower() not in _WEAKER_LEVELS
    return kind is CallKind.WRITE


class Fence:
    """The abandoned writes of one client. One request is under way at a time, and all waiting calls share it."""

    def __init__(
        self,
        write: Callable[[str, dict[str, object], Deadline], Awaitable[Any]],
        cluster_version: Callable[[], int | None],
        fault: Callable[[Deadline], str | None],
    ) -> None:
        """``write`` makes a call that may be repeated; ``fault`` says what was wrong with the cluster during a call."""
        self._write = write
        self._cluster_version = cluster_version
        self._fault = fault
        self.abandoned: dict[Identity, None] = {}
        """Writes that may still take effect, oldest first. Any thread may add to them."""
        self._under_way: asyncio.Task[KvorumError | None] | None = None
        self._ends_at = 0.0

    def note(self, client_id: bytes, request_id: int, problem: BaseException) -> None:
        """A write has ended with this exception."""
        if not (isinstance(problem, KvorumError) and problem.outcome_known):
            self.abandoned[client_id, request_id] = None

    async def wait(self, deadline: Deadline) -> None:
        """
        Return once every write that is abandoned now has taken effect, or never will.

        Raises:
            KvorumError: Why that could not be had; the waiting call has certainly had no effect.
        """
        newest = [*self.abandoned][-1:]
        while newest and newest[0] in self.abandoned:
            if self._under_way is None or self._under_way.done():
                own = Deadline(max(FENCE_S, deadline.remaining))
                self._ends_at = own.at
                self._under_way = asyncio.create_task(self._exclude(own), name="kvorum client fence")
            under_way, outlasts_it = self._under_way, deadline.at > self._ends_at
            await asyncio.wait((under_way,), timeout=max(0.0, deadline.remaining))
            if not under_way.done():
                raise UnavailableError("; ".join(filter(None, (self._fault(deadline), _UNDECIDED))))
            if under_way.cancelled():
                text = "the client is closed"
                raise UnavailableError(text)
            if (problem := under_way.result()) is not None and not outlasts_it:
                raise _for_waiter(problem) from problem

    async def _exclude(self, deadline: Deadline) -> KvorumError | None:
        """Exclude the oldest writes. The error is returned, since nobody may wait for it any more."""
        identities = [*self.abandoned][:FENCED_MAX]
        try:
            if (self._cluster_version() or 0) >= FENCES:
                packed = b"".join(client_id + request_id.to_bytes(8, "big") for client_id, request_id in identities)
                await self._write("fence", {"identities": packed}, deadline)
            else:
                await self._use_up_each(identities, deadline)
        except KvorumError as problem:
            # A user who may write nothing has nothing on its way, and must go on reading.
            if not (isinstance(problem, PermissionDeniedError) and problem.code == "PERMISSION_DENIED"):
                return problem
        for identity in identities:
            self.abandoned.pop(identity, None)
        return None

    async def _use_up_each(self, identities: list[Identity], deadline: Deadline) -> None:
        """An older cluster has no fence, so each identity is spent on an empty commit."""

        async def use_up(client_id: bytes, request_id: int) -> None:
            fields = {"read_version": 0, "operations": [], "read_conflict_keys": []}
            with contextlib.suppress(InvalidRequestError):  # the write came first
                await self._write("atomicCommit", fields | {"client_id": client_id, "request_id": request_id}, deadline)

        for outcome in await asyncio.gather(*(use_up(*each) for each in identities), return_exceptions=True):
            if outcome is not None:
                raise outcome

    def abort(self) -> list[asyncio.Future[Any]]:
        """End the request under way; gives what is done when it is gone."""
        return [self._under_way] if self._under_way is not None and self._under_way.cancel() else []


def _for_waiter(problem: KvorumError) -> KvorumError:
    """The error of a fence, as that of a call which has waited for it."""
    kind = UnavailableError if isinstance(problem, OutcomeUnknownError) else type(problem)
    return kind(f"{problem}; {_UNDECIDED}", code=problem.code, endpoint=problem.endpoint)
