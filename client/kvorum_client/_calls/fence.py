"""
Keeps a write that was given up from landing on a later one.

After a timeout, a cancel or an interrupt, a write may still be on its way. So the next write or linearizable read first
has the cluster use up the identity of that write. The log refuses whichever of the two comes second.
"""

from __future__ import annotations

import asyncio
from operator import methodcaller
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base import times
from kvorum_client._base.retry import Deadline
from kvorum_client._calls.refusals import CODES, retold
from kvorum_client._calls.starts import LOCAL_LEVELS
from kvorum_client.errors import (
    ClientClosedError,
    KvorumError,
    OutcomeUnknownError,
    UnavailableError,
)
from kvorum_idl.methods import CallKind
from kvorum_idl.values import FENCED_MAX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client._monitor.leader import LeaderTracker

type Identity = tuple[bytes, int]
"""The client id and the request id of a write."""

FENCE_S: Final = times.DEAD_LINK_S + times.HANDSHAKE_LIMIT_S
"""The least time that a fence has. It outlasts the calls that wait for it, or hasty ones would never get past it."""

_CANCELLING: Final = methodcaller("cancelling")  # asyncio has two classes of tasks
_WRITERS_ASKED_MAX: Final = 128
"""Asking more tasks whether they were cancelled takes longer than a turn of the loop."""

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
        nodes: LeaderTracker,
        fault: Callable[[Deadline], str | None],
    ) -> None:
        """``write`` makes a call that may be repeated; ``fault`` says what was wrong with the cluster during a call."""
        self._write = write
        self._nodes = nodes
        self._fault = fault
        self.abandoned: dict[Identity, None] = {}
        """Writes that may still take effect, oldest first. Any thread may add to them."""
        self.writers: dict[asyncio.Task[Any], Identity] = {}
        """The tasks whose writes are on their way."""
        self._under_way: asyncio.Task[KvorumError | None] | None = None
        self._ends_at = 0.0

    def may_miss_a_cancel(self) -> bool:
        """A task that was cancelled notes its write only in the next turn of the loop."""
        return len(self.writers) > _WRITERS_ASKED_MAX or any(map(_CANCELLING, self.writers))

    def note(self, client_id: bytes, request_id: int, problem: BaseException) -> None:
        """A write has ended with this exception."""
        if not (isinstance(problem, KvorumError) and problem.outcome_known):
            self.abandoned[client_id, request_id] = None

    async def wait(self, kind: CallKind, deadline: Deadline) -> None:
        """
        Return once every write that is abandoned now has taken effect, or never will.

        Raises:
            KvorumError: Why that could not be had; the waiting call has certainly had no effect.
        """
        newest = [*self.abandoned][-1:]
        while newest and newest[0] in self.abandoned:
            under_way = self._begin(max(FENCE_S, deadline.remaining))
            if kind is CallKind.READ and self._only_reads():
                return
            if deadline.remaining <= 0:
                raise self._too_late(deadline)
            outlasts_it = deadline.at > self._ends_at
            await asyncio.wait((under_way,), timeout=min(times.SUSPECT_S, deadline.remaining))
            if under_way.cancelled():
                text = "the client is closed"
                raise ClientClosedError(text)
            if under_way.done() and not outlasts_it:
                _raise_for_waiter(under_way.result())

    def _too_late(self, deadline: Deadline) -> UnavailableError:
        """Names the addresses if nothing more is known: a wrong port must not look like a slow cluster."""
        cause = self._fault(deadline) or f"no answer in time from {', '.join(self._nodes.configured)}"
        return UnavailableError(f"{cause}; {_UNDECIDED}")

    def _begin(self, seconds: float) -> asyncio.Task[KvorumError | None]:
        """The request under way; a new one has this much time."""
        if self._under_way is None or self._under_way.done():
            deadline = Deadline(seconds)
            self._ends_at = deadline.at
            self._under_way = asyncio.create_task(self._exclude(deadline), name="kvorum client fence")
        return self._under_way

    def _only_reads(self) -> bool:
        """A single node with a full disk can take no fence, and promises to go on reading."""
        survey = self._nodes.survey
        return survey is not None and any(len(each.members) == 1 and each.sickness == "full" for each in survey.answers)

    async def _exclude(self, deadline: Deadline) -> KvorumError | None:
        """Exclude the oldest writes. The error is returned, since nobody may wait for it any more."""
        identities = [*self.abandoned][:FENCED_MAX]
        packed = b"".join(client_id + request_id.to_bytes(8, "big") for client_id, request_id in identities)
        try:
            await self._write("fence", {"identities": packed}, deadline)
        except KvorumError as problem:
            # Whoever may write nothing has nothing on its way, and must go on reading.
            if problem.code not in CODES or problem._passing:  # noqa: SLF001 - of this package
                return problem
        for identity in identities:
            self.abandoned.pop(identity, None)
        return None

    def abort(self) -> list[asyncio.Future[Any]]:
        """End the request under way; gives what is done when it is gone."""
        return [self._under_way] if self._under_way is not None and self._under_way.cancel() else []


def _raise_for_waiter(problem: KvorumError | None) -> None:
    """Raise the error of a fence, if any, as that of a call which has waited for it."""
    if problem is not None:
        kind = UnavailableError if isinstance(problem, OutcomeUnknownError) else type(problem)
        raise retold(problem, f"{problem}; {_UNDECIDED}", kind) from problem
