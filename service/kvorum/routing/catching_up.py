"""
Has requests wait while this node may not know what their clients are allowed to do.

A node judges requests by the rights that it has applied. After a start, or some time without a leader, it may have
missed that the cluster was closed, or that somebody lost a right. So it first applies all that was committed when the
request came. After that, what it hears from the leader keeps it up to date.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import WAITING_PROPOSAL_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Index
    from kvorum.core.ports import PendingWrite
    from kvorum.statemachine.rows.access import AccessRecords

_RIGHTS_CHANGED: Final = Refusal(
    ErrorCode.UNAVAILABLE,
    "rights may have changed while this node caught up with the cluster; nothing was done, ask again",
)

_FULL: Final = Refusal(ErrorCode.OVERLOADED, "too many writes wait until this node has caught up; back off and retry")

JUDGEMENT_S: Final = 0.02
"""How long one judgement serves all writes: a tick."""


@dataclass(slots=True)
class _Waiting:
    """Somebody who waits until this node has caught up; see `core.ports.PendingRead`."""

    ready: Callable[[], None]
    refused: Callable[[Refusal], None]

    def serve(self) -> None:
        """Tell the waiter that this node has caught up."""
        self.ready()


@dataclass(slots=True, eq=False)
class _HeldWrite:
    body: bytes
    pending: PendingWrite
    received: float
    deadline: float
    judged_at: Index
    """Version of the rights by which it was allowed."""


class CatchingUp:
    """Whether this node has caught up, and who waits for it."""

    def __init__(
        self,
        consensus: Consensus,
        rights: Callable[[], AccessRecords],
        write: Callable[[bytes, PendingWrite, float, float], None],
    ) -> None:
        """``write`` takes a write that need not wait any more."""
        self._standing = consensus.standing
        self._contacts = consensus.contacts
        self._reads = consensus.reads
        self._rights = rights
        self._write = write
        self._held: dict[_HeldWrite, None] = {}
        """In the order in which they came."""
        self._held_bytes = 0
        self._current_until = 0.0

    @property
    def is_over(self) -> bool:
        """Whether this node knows all that was committed before it last lost its leader."""
        return self._contacts.caught_up or self._standing.may_serve or self._standing.only_reads

    def wait(
        self, received: float, deadline: float, ready: Callable[[], None], refused: Callable[[Refusal], None]
    ) -> None:
        """Call ``ready`` once this node has applied all that is committed now, or ``refused``."""

        def caught_up() -> None:
            self._contacts.caught_up = True
            ready()

        self._reads.ask(_Waiting(caught_up, refused), received, deadline)

    def write(self, body: bytes, pending: PendingWrite, received: float, deadline: float) -> None:
        """Take a write; those that had to wait keep their order."""
        if not self._held and (received < self._current_until or self._is_current(received)):
            self._write(body, pending, received, deadline)
            return
        if self._held_bytes > WAITING_PROPOSAL_BYTES_MAX:
            pending.decided(0, _FULL)
            return
        held = _HeldWrite(body, pending, received, deadline, self._rights().version)
        self._held[held] = None
        self._held_bytes += len(body)
        self.wait(received, deadline, self._release, lambda refusal: self._refuse(held, refusal))

    def _is_current(self, now: float) -> bool:
        """Whether this node would have heard of a change; a paused leader may have been replaced."""
        standing, contacts = self._standing, self._contacts
        if standing.may_serve:
            age = contacts.quorum_age_s(standing.members, now) if standing.has_peers else 0.0
        elif contacts.caught_up:
            age = now - contacts.leader_heard
        else:
            return False
        if age >= contacts.silent_s:
            return False
        self._current_until = now + JUDGEMENT_S
        return True

    def _release(self) -> None:
        waiting, self._held, self._held_bytes = self._held, {}, 0
        rights = self._rights()
        for held in waiting:
            if rights.closed and rights.version != held.judged_at:
                held.pending.decided(0, _RIGHTS_CHANGED)
            else:
                self._write(held.body, held.pending, held.received, held.deadline)

    def _refuse(self, held: _HeldWrite, refusal: Refusal) -> None:
        if held in self._held:
            del self._held[held]
            self._held_bytes -= len(held.body)
            # Nothing was proposed, so the outcome is known, whatever the reason.
            held.pending.decided(0, refusal._replace(code=ErrorCode.UNAVAILABLE))
