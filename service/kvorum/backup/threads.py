"""Requests to a store in daemon threads: one that is not answered cannot keep the process from ending."""

from __future__ import annotations

import threading
from collections import deque
from concurrent.futures import Future, wait
from functools import partial
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable


AHEAD: Final = 16
AHEAD_BYTES: Final = 16 << 20
_END_S: Final = 2.0
"""For requests that nobody needs any more: obstore aborts a process that ends while one of them returns."""


def in_thread[R](call: Callable[[], R]) -> Future[R]:
    """Begin the call."""
    outcome: Future[R] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(call())
        except BaseException as problem:  # noqa: BLE001 - raised in whoever waits
            outcome.set_exception(problem)

    threading.Thread(target=run, name="kvorum-store", daemon=True).start()
    return outcome


def ahead[T, R](
    call: Callable[[T], R], items: Iterable[T], size: Callable[[T], int] = lambda _: 0
) -> Generator[tuple[T, Future[R]]]:
    """Each item with its call, in order. The more of them were taken, the more calls are begun in advance."""
    begun: deque[tuple[T, Future[R]]] = deque()
    taken = 0
    try:
        for item in items:
            begun.append((item, in_thread(partial(call, item))))
            while len(begun) > min(taken, AHEAD) or sum(size(each) for each, _ in begun) > AHEAD_BYTES:
                taken += 1
                yield begun.popleft()
        while begun:
            yield begun.popleft()
    finally:
        wait([outcome for _, outcome in begun], _END_S)
