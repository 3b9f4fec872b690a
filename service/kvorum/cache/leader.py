"""
The leader's side of the cache: why it may miss, but never lies (cache/DESIGN.md).

- Entries belong to one leadership, which begins without any. So none outlives a write that another leader has done.
- A write is answered after a quorum has confirmed the leadership. So no other leader can hold an older value.
  For a set or a delete, the client may ask that quorum itself.
- A read is answered if a quorum has confirmed the leadership since it came, or for a plain read a moment before.
"""

from __future__ import annotations

import math
from itertools import count
from typing import TYPE_CHECKING, Final

from kvorum.cache.outcomes import Outcomes
from kvorum.cache.requests import FIRST_WRITE, Kind, Reply
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.machine import Role
from kvorum_idl.cache import EPOCH_S_MIN, EPOCHS_APART

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence

    from kvorum.cache.caches import Caches
    from kvorum.cache.requests import Pending, Request
    from kvorum.cluster.witnesses import Witnesses
    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.consensus import Consensus

STALE_S: Final = 0.25
"""A plain read relies on a confirmation that began less than this long ago. The guarantees name this time."""

LARGE_BYTES: Final = 64 * 1024
"""Many replies of this size in one turn would stall the loop."""

HUGE_BYTES: Final = 256 * 1024
"""A write of this size takes milliseconds to receive."""

PACED_S: Final = 1.0
"""For so long after a large reply, reads of a few keys take turns too."""

KEYS_AT_ONCE: Final = 8
"""Work on so few keys needs no turn of its own."""

_LONG: Final = (Kind.KEYS, Kind.CLEAR)
"""The work of these does not depend on the request's keys."""

_WITNESSED: Final = (Kind.SET, Kind.DELETE)
"""These do the same whatever the cache holds. A deposed leader may hold writes that nobody has acknowledged."""

_LEADER_CHANGED: Final = Refusal(ErrorCode.UNAVAILABLE, "the leader has changed, and its cache is empty; retry")
_NO_TIME: Final = Refusal(ErrorCode.OVERLOADED, "the cache had no time for this request; back off and retry")
_UNCONFIRMED: Final = Refusal(ErrorCode.TIMEOUT, "no quorum has confirmed this write to the cache in time; retry")


class Leader:
    """The server of cache requests on the leader. Every node has one, which is empty while the node does not lead."""

    def __init__(
        self, consensus: Consensus, dependencies: Dependencies, caches: Caches, witnesses: Witnesses | None
    ) -> None:
        self.caches = caches
        self._witnesses = witnesses
        self._standing = consensus.standing
        self._reads = consensus.reads
        self._clock = consensus.clock
        self._wall_ms = dependencies.wall_ms
        self._scheduler = dependencies.scheduler
        self._epoch = consensus.nonce >> 2
        """Epochs count on from a random number, so those of two processes differ."""
        self._term = 0
        """The leadership that the entries belong to; 0 if there is none."""
        self._epoch_began = 0.0
        self._outcomes = Outcomes(self._new_epoch, self._epoch_may_end)
        self._confirmed_at = -math.inf
        """When the latest round began that has confirmed this leadership."""
        self._paced_until = -math.inf
        self._is_freeing = False

    def _new_epoch(self) -> int:
        self._epoch += 1
        self._epoch_began = self._clock()
        return self._epoch

    def _epoch_may_end(self) -> bool:
        return self._clock() - self._epoch_began >= EPOCH_S_MIN

    # --- leadership ---

    def leads(self) -> bool:
        """Whether this node serves the cache, as far as it knows. A single node does so on a full disk too."""
        standing = self._standing
        if standing.is_leader and standing.term == self._term:
            return True  # it has served in this term already
        if not (standing.may_serve or standing.only_reads):
            return False
        if standing.term != self._term:
            self._forget()
            self._term = standing.term
        return True

    def _leads_in(self, term: int) -> bool:
        return self.leads() and self._term == term

    def _forget(self) -> None:
        self.caches.forget()
        self._epoch += EPOCHS_APART
        self._outcomes = Outcomes(self._new_epoch, self._epoch_may_end)
        self._term, self._confirmed_at = 0, -math.inf

    def tick(self) -> None:
        """Give memory back: of a leadership that has ended, of what was cleared, and of expired entries."""
        machine = self._standing.machine
        if self._term and (machine is None or machine.role != Role.LEADER or machine.term != self._term):
            self._forget()
        if self.caches.by_name:
            self.caches.sweep(self._wall_ms())
        if not self._is_freeing and self.caches.free_discarded():
            self._is_freeing = True
            self._scheduler.add(_Job(self._free_discarded(), self._scheduler.add))

    def _free_discarded(self) -> Iterator[None]:
        while self.caches.free_discarded():
            yield
        self._is_freeing = False

    # --- requests ---

    def get_at_once(self, name: bytes, keys: Sequence[bytes]) -> Sequence[bytes | None] | None:
        """The values for a plain read; None if the read needs more than a look."""
        standing, now = self._standing, self._clock()
        if not (standing.is_leader and standing.term == self._term and self._is_fresh(now)) or now < self._paced_until:
            return None
        if len(keys) > KEYS_AT_ONCE:
            return None
        values = self.caches.get(name, keys, self._wall_ms())
        self._pace_after(values)
        return values

    def _pace_after(self, values: Sequence[bytes | None]) -> None:
        size = 0
        for value in values:
            size += len(value or b"")
        if size >= LARGE_BYTES:
            self._paced_until = self._clock() + PACED_S

    def _is_fresh(self, now: float) -> bool:
        return now - self._confirmed_at < STALE_S

    def serve(self, request: Request, pending: Pending, deadline: float) -> None:
        """Take a request, while `leads` is true."""
        if request.kind >= FIRST_WRITE:
            self._run(self._write(request, pending, deadline, self._term), request)
        elif request.is_strict or not self._is_fresh(self._clock()):
            self._confirm(lambda: self._read(request, pending), pending.refused, deadline)
        else:
            self._read(request, pending)

    def _run(self, steps: Iterator[None], request: Request) -> None:
        """Begin work on a few small values at once. All other work shares the time of long reads."""
        job = _Job(steps, self._scheduler.add)
        if sum(map(len, request.values)) >= HUGE_BYTES:
            self._scheduler.add(job)  # if a reply left now, a follower's next value could arrive in this same turn
        elif request.kind not in _LONG and len(request.keys) <= KEYS_AT_ONCE and self._clock() >= self._paced_until:
            job.proceed()
        else:
            self._scheduler.begin(job)

    def _read(self, request: Request, pending: Pending) -> None:
        self._run(self._read_in_turn(request, pending, self._term), request)

    def _read_in_turn(self, request: Request, pending: Pending, term: int) -> Iterator[None]:
        if self._leads_in(term):
            pending.replied(self._look_up(request))
        else:
            pending.refused(_LEADER_CHANGED)
        yield from ()

    def _look_up(self, request: Request) -> Reply:
        reply = self.caches.read(request, self._wall_ms())
        self._pace_after(reply.values[:KEYS_AT_ONCE])
        return reply

    def _write(self, request: Request, pending: Pending, deadline: float, term: int) -> Iterator[None]:
        """Wait for room, write, and make room again. So the limits are never exceeded by more than one request."""
        if request.kind not in (Kind.DELETE, Kind.CLEAR):
            while not self.caches.make_room(request.cache, self._wall_ms())[0] and self._clock() < deadline:
                yield
        if self._clock() >= deadline or not self._leads_in(term):
            pending.refused(_NO_TIME if self._leads_in(term) else _LEADER_CHANGED)
            return
        outcome = self._outcomes.known(request)
        if outcome is None:
            outcome = self.caches.write(request, self._wall_ms())
            self._outcomes.note(request, outcome)
        evicted = yield from self._evict(request.cache, deadline)
        if self._is_witnessed(request, term):
            _answer(pending, outcome, evicted)
        else:
            self._acknowledge(outcome, evicted, pending, deadline, term)

    def _is_witnessed(self, request: Request, term: int) -> bool:
        """Safety: this renews no confirmation for plain reads, because only the client hears the witnesses."""
        if not request.witnesses or request.kind not in _WITNESSED or self._witnesses is None:
            return False
        return self._leads_in(term) and self._witnesses.spare_the_round(request.witnesses, self._clock())

    def _evict(self, name: bytes, deadline: float) -> Generator[None, None, int]:
        """Gives how many entries this cache has lost. Two steps do for most writes, and need no turn of their own."""
        total = 0
        for step in count():
            has_room, evicted = self.caches.make_room(name, self._wall_ms())
            total += evicted
            if has_room or self._clock() >= deadline:
                break
            if step:
                yield
        return total

    def _acknowledge(
        self, outcome: Reply | Refusal, evicted: int, pending: Pending, deadline: float, term: int
    ) -> None:
        def confirmed() -> None:
            _answer(pending, outcome, evicted)

        if self._leads_in(term):
            self._confirm(confirmed, lambda _: pending.refused(_UNCONFIRMED), deadline)
        else:
            pending.refused(_UNCONFIRMED)

    def _confirm(self, confirmed: Callable[[], None], refused: Callable[[Refusal], None], deadline: float) -> None:
        """Have a quorum confirm that this leadership has lasted until now. Reads of the store share the round."""
        term, now = self._term, self._clock()

        def answered() -> None:
            # Safety: the round may have confirmed the next leader, whose entries are others.
            if self._leads_in(term):
                self._confirmed_at = max(self._confirmed_at, now)
                confirmed()
            else:
                refused(_LEADER_CHANGED)

        if self._standing.has_peers:
            self._reads.ask(Waiting(answered, refused), now, deadline)
        else:
            answered()


def _answer(pending: Pending, outcome: Reply | Refusal, evicted: int) -> None:
    if isinstance(outcome, Refusal):
        pending.refused(outcome)
    else:
        pending.replied(outcome._replace(evicted=evicted) if evicted else outcome)


class Waiting:
    """Two functions as a `core.ports.PendingRead`."""

    __slots__ = ("refused", "serve")

    def __init__(self, serve: Callable[[], None], refused: Callable[[Refusal], None]) -> None:
        self.serve = serve
        self.refused = refused


class _Job:
    """Steps as a `consensus.loop.scheduler.Job`."""

    __slots__ = ("_again", "_steps", "used_s")

    def __init__(self, steps: Iterator[None], again: Callable[[_Job], None]) -> None:
        self._steps = steps
        self._again = again
        self.used_s = 0.0

    def proceed(self) -> None:
        """Take the next step."""
        for _ in self._steps:
            self._again(self)
            return
