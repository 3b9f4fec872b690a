"""Runs the copier and the keeper until a signal stops them."""

from __future__ import annotations

import threading
from concurrent.futures import FIRST_COMPLETED, Future, wait
from time import monotonic, sleep
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.archiver.copier import Copier
    from kvorum.archiver.keeper import Keeper
    from kvorum.archiver.supervisor import Supervisor

TURN_S: Final = 0.5
STOP_S: Final = 20.0
"""For the last piece; Kubernetes kills after 30 s."""


def run_until_stopped(copier: Copier, keeper: Keeper, supervisor: Supervisor, stop: threading.Event) -> str | None:
    """Returns why the last commits may not be restorable. Both work in threads: a store's call takes no signal."""

    def follow() -> str | None:
        supervisor.follow(copier, stop)
        end = monotonic() + STOP_S / 2 - supervisor.failed_s  # enough for an election
        copier.round(flush=True)
        while copier.failure is not None and copier.run is not None and monotonic() < end:
            sleep(TURN_S)
            copier.round(flush=True)
        if copier.failure is not None or copier.run is None:
            return copier.failure
        flaw = keeper.verdict(copier.run, 0.0 if wait(keeping, STOP_S / 4).not_done else STOP_S / 2)
        copier.report()
        return flaw

    def keep() -> None:
        while not stop.wait(TURN_S):
            if copier.run is not None:
                keeper.round(copier.run)

    keeping = [_in_thread(keep)]
    works = [_in_thread(follow), *keeping]
    while supervisor.goes_on(copier) and not wait(works, TURN_S, FIRST_COMPLETED).done:
        pass
    stop.set()
    began = monotonic()
    while wait(works, TURN_S).not_done and monotonic() < began + STOP_S:
        if supervisor.is_urged:
            break
    for work in filter(Future.done, works):
        work.result()
    supervisor.log_end(copier)
    return works[0].result() if works[0].done() else copier.failure or "the last piece took too long"


def _in_thread(work: Callable[[], str | None]) -> Future[str | None]:
    done: Future[str | None] = Future()

    def run() -> None:
        try:
            done.set_result(work())
        except BaseException as problem:  # noqa: BLE001 - raised in the main thread
            done.set_exception(problem)

    threading.Thread(target=run, name=f"kvorum-{work.__name__}", daemon=True).start()
    return done
