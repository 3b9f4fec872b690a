"""Carries out the leader's orders for a scan on this node."""

from __future__ import annotations

from contextlib import closing, contextmanager
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.errors import KvorumError
from kvorum.integrity.scan_note import Answer, Order, Step
from kvorum.integrity.scan_walk import Walk
from kvorum.statemachine.upkeep.pieces import END

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Coroutine, Iterator

    from structlog.typing import FilteringBoundLogger

    from kvorum.core.ports import OwnedView
    from kvorum.integrity.scan_ports import Files, Host, Store
    from kvorum.integrity.scan_state import Round
    from kvorum.statemachine.upkeep.pieces import Piece

STALLED_S: Final = 60.0
"""A node that waits so long for an index or for one read lets the other nodes go on without it."""

MISSES_MAX: Final = 10
"""So does a node that misses the index of so many pieces in a row: the leader would repeat one piece for ever."""

RETRY_PARTS: Final = 8
"""A node that has stalled or failed stays out for one such part of the interval."""


class _GaveWayError(KvorumError):
    """The node cannot afford the scan now."""


class Reader:
    """
    Does one step at a time, so no work piles up.

    Invariant: `answer` belongs to `order` and to `replica`. Each order gets an answer, unless `can_read` turns false
    or another order follows. So the leader needs no time limit.
    """

    def __init__(
        self,
        interval_s: float,
        store: Store,
        files: Files,
        host: Host,
        *,
        clock: Callable[[], float],
        logger: FilteringBoundLogger,
    ) -> None:
        self._retry_s = interval_s / RETRY_PARTS
        self._store = store
        self._files = files
        self._host = host
        self._clock = clock
        self._logger = logger
        self.on_idle: Callable[[], None] = lambda: None
        """Called when a step has ended in the background."""
        self.replica = store.replica()
        self.can_read = False
        self.order: Order | None = None
        self.answer: Answer | None = None
        self._walk = Walk(files, host, self._woke)
        self._walk_for: Round | None = None
        self._prepared: Order | None = None
        self._read: tuple[Order, Piece] | None = None
        self._task: asyncio.Task[None] | None = None
        self._cancel_wait: Callable[[], None] | None = None
        self._moved_at = clock()
        self._misses = 0
        self._excuse, self._excused_until = "", -inf
        self._logged: tuple[Round, str] | None = None

    @property
    def progress(self) -> float | None:
        """The share of the store that lies behind; None unless this node takes part in a scan."""
        return self._walk.share_before(self.order.begin) if self.order and self.can_read else None

    def has_walked(self, scan: Round | None) -> bool:
        """Whether this process has last read its present store for this round."""
        return scan is not None and scan == self._walk_for

    def look(self, unfinished: Round | None) -> None:
        """Update `replica` and `can_read`."""
        if self._task is None and (replica := self._store.replica()) != self.replica:
            self.follow(None)
            self.replica, self._walk_for = replica, None
        if self._is_busy and self._clock() - self._moved_at > STALLED_S:
            self._stay_out("its disk does not answer, or it lags behind")
        obstacle = self._obstacle()
        if obstacle and unfinished and self._logged != (unfinished, obstacle):
            self._logged = unfinished, obstacle
            event = "this node gives a scan up" if self._walk_for == unfinished else "this node leaves a scan out"
            self._logger.info(event, reason=obstacle)
        self.can_read = obstacle is None

    def follow(self, order: Order | None) -> None:
        """Begin the step of an order, unless that is done or the last step still runs."""
        if order != self.order:
            self.order, self.answer = order, None
            self._stop_waiting()
        if order is None:
            self._prepared = self._read = None
        elif self.can_read and self.answer is None and not self._is_busy:
            self._moved_at = self._clock()
            if order.step == Step.PREPARE:
                self._start(order, self._prepare(order))
            elif order.step == Step.READ:
                self._wait_for_index(order)
            else:
                self.answer = self._hash(order)

    def peer_answered(self, order: Order, answer: Answer) -> None:
        """A piece ends where the first node has stopped."""
        if order == self.order and order.step == Step.READ and answer.key:
            self._walk.end_piece_at(answer.key)

    async def ended(self) -> None:
        """Wait for the step of a node that stops: the files must stay open until then."""
        self.follow(None)
        if self._task is not None:
            await self._task

    # --- the steps ---

    async def _prepare(self, order: Order) -> Answer:
        self._prepared = self._read = None
        if self._walk_for != order.scan:
            self._walk, self._walk_for = Walk(self._files, self._host, self._woke), order.scan
        await self._walk.prepare(order.begin)
        self._prepared = order
        return Answer()

    def _wait_for_index(self, order: Order) -> None:
        is_prepared = self._prepared == Order(order.scan, order.serial, Step.PREPARE, order.begin)
        if not is_prepared:
            self.answer = Answer()
        elif self._store.applied_index() < order.applied_index:
            self._cancel_wait = self._store.stop_at(order.applied_index, partial(self._take_view, order))
        else:
            self._take_view(order)

    def _take_view(self, order: Order) -> None:
        """The applier may be the caller, so everything else happens in a task."""
        self._cancel_wait, view = None, None
        if self._store.applied_index() == order.applied_index:
            with self._failure_noted():
                view = self._store.view()
        self._start(order, self._read_piece(order, view))

    async def _read_piece(self, order: Order, view: OwnedView | None) -> Answer:
        if view is None:
            self._misses += 1
            if self._misses >= MISSES_MAX:
                self._stay_out("the leader's orders come too late")
            return Answer()
        self._misses = 0
        with closing(view):
            piece = await self._walk.read(view, order.begin)
        self._read = order, piece
        return Answer(piece.reached)

    def _hash(self, order: Order) -> Answer:
        if self._read is None:
            return Answer()
        read_for, piece = self._read
        if read_for != order._replace(step=Step.READ, end=b"") or piece.reached < order.end:
            return Answer()
        if order.end == END:
            seconds = self._host.stopwatch() - self._walk.began_at
            self._logger.info("this node has scanned its data", seconds=round(seconds, 1))
        return Answer(self._walk.tails.skip(order.end), piece.hash_before(order.end))

    # --- running a step ---

    @property
    def _is_busy(self) -> bool:
        return self._task is not None or self._cancel_wait is not None

    def _stop_waiting(self) -> None:
        if self._cancel_wait is not None:
            self._cancel_wait()
            self._cancel_wait = None

    def _start(self, order: Order, step: Coroutine[Any, Any, Answer]) -> None:
        self._task = self._host.create_task(self._run(order, step))

    async def _run(self, order: Order, step: Coroutine[Any, Any, Answer]) -> None:
        answer = Answer()
        with self._failure_noted():
            answer = await step
        if order == self.order:
            self.answer = answer
        self._task = None
        self.on_idle()

    @contextmanager
    def _failure_noted(self) -> Iterator[None]:
        try:
            yield
        except _GaveWayError:
            pass
        except Exception as error:  # a scan ends no process
            is_replaced = self._store.replica() != self.replica
            if not is_replaced and not self._store.report_if_damage(error):
                self._logger.warning("the scan of this node has failed", exc_info=error)
                self._stay_out("its last attempt has failed")

    def _stay_out(self, excuse: str) -> None:
        self._excuse, self._excused_until = excuse, self._clock() + self._retry_s

    def _obstacle(self) -> str | None:
        if self._store.replica() != self.replica:
            return "a snapshot has replaced its store"
        return self._excuse if self._clock() < self._excused_until else self._store.obstacle()

    def _woke(self) -> None:
        self._moved_at = self._clock()
        if obstacle := self._obstacle():
            raise _GaveWayError(obstacle)
