"""What a child tells its parent of each job beside the outcome: the task's own time, and what outlasts the job."""

from __future__ import annotations

import contextlib
import os
import threading
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.tasks._attempt import progress, soft_timeout, stopwatch
from kvorum_client.tasks._processes.leftovers import Started
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._stored.records import Claim

STALL_S: Final = 0.1
"""A step of an async job that takes longer does not count against the timeouts of the other jobs."""


class Reports:
    """``send`` writes a message to the parent; ``note`` is the integer that outlasts a crash."""

    def __init__(self, app: Tasks, send: Callable[[int, object], None], note: memoryview) -> None:
        self._app, self._send, self._note = app, send, note
        self._pid, self._lock = os.getpid(), threading.Lock()
        self._started: dict[int, Started] = {}

    def tell(self, number: int, news: object) -> None:
        """From any thread, but not from a fork that a task has made."""
        if os.getpid() == self._pid:
            with self._lock, contextlib.suppress(OSError):  # the child ends with its line
                self._send(number, news)

    def begin(self, claim: Claim) -> None:
        """Call it in the context in which the job will run."""
        number, task = claim.record["claim"], self._app.tasks.get(claim.record["task"])
        with contextlib.suppress(Exception):  # the attempt looks again, and fails
            task = task or self._app.find(claim.record["task"])
        timeout = task and stopwatch.options_for(task.options, claim.record).timeout
        stopwatch.report.set(partial(self.tell, number) if timeout else None)
        progress.announce.set(partial(self.tell, number))
        if task and task.options.limit:
            self._started[number] = Started()

    def end(self, number: int, *, stopped: bool) -> None:
        """Call it before the outcome is told."""
        if (started := self._started.pop(number, None)) is not None:
            started.report(partial(self.tell, number), stopped=stopped)

    def step(self, number: int, callback: Callable[..., object], *arguments: Any) -> None:
        """Run a step of an async job. The note has the job's number meanwhile, and its negative afterwards."""
        self._note[0], began = number, monotonic()
        callback(*arguments)
        if (took_s := monotonic() - began) > STALL_S:
            soft_timeout.credit_others(took_s)
            self.tell(number, took_s)
        self._note[0] = -number
