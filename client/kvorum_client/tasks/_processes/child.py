"""The life of a worker's child: one blocking job after the other, or many async ones at a time."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pickle
import sys
import threading
from contextvars import ContextVar, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base import log_thread
from kvorum_client.database import Database, connect_async
from kvorum_client.tasks._api.hooks import StartHookError
from kvorum_client.tasks._attempt import stacks
from kvorum_client.tasks._attempt.running import arun_job, failure, run_job
from kvorum_client.tasks._logging import failures, scopes
from kvorum_client.tasks._logging.failures import log_failure
from kvorum_client.tasks._processes.reports import Reports
from kvorum_client.tasks._stored import steps
from kvorum_client.toolkit import Bridge
from kvorum_idl.clock import monotonic as shared_clock
from kvorum_idl.clock import steady

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator
    from contextvars import Context

    from kvorum_client.database import AsyncDatabase
    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._stored.records import Claim, Outcome

BLOCKING, ASYNC = b"b", b"a"
"""
The first byte to a child. Then it gets jobs by the number of their claim, and answers with their outcomes.

A job comes as its claim, and the `shared_clock` time by which an async job must begin. None cancels the job.
"""
PING: Final = 0
"""The number of a message that a child answers as soon as it is free."""

_number: Final[ContextVar[int]] = ContextVar("number of the claim")


class Messages:
    """Pairs of a number and a value on a socket between a worker and its child."""

    def __init__(self, line: socket.socket) -> None:
        self._line, self._got = line, bytearray()

    @staticmethod
    def pack(number: int, value: object) -> bytes:
        """The bytes of one."""
        body = pickle.dumps((number, value))
        return len(body).to_bytes(4) + body

    def read(self) -> list[tuple[int, Any]]:
        """Receive once, and return those that are whole; raises EOFError."""
        try:
            chunk = self._line.recv(65_536)
        except ConnectionError:
            chunk = b""
        if not chunk:
            raise EOFError
        self._got += chunk
        whole = []
        while len(self._got) >= (end := 4 + int.from_bytes(self._got[:4])):
            whole.append(pickle.loads(self._got[4:end]))  # noqa: S301 - from a process of this worker
            del self._got[:end]
        return whole


def serve(app: Tasks, line: socket.socket, note: memoryview) -> None:
    """
    Run jobs until the worker closes the line. The ``note`` has the number of the claim that ran last.

    Every child passes here with its program loaded, and the caller then runs the program's exit handlers.
    """
    with contextlib.suppress(AttributeError, ValueError):
        sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    line.setblocking(True)
    failures.served = app
    child, source = _Child(app, line, note), app.connection.source
    kind = b""
    with contextlib.suppress(ConnectionError):
        kind = line.recv(1)
    hooks = app.hooks.process(guarded=True) if kind else contextlib.nullcontext()
    patience = log_thread.patient(log_thread.FLUSH_S)  # long, since the next job may kill this process
    with patience, child.telling_failed_start(), hooks, contextlib.suppress(EOFError, ConnectionError):
        if kind != ASYNC:
            child.run_blocking()
        elif isinstance(source, Database):  # its transactions belong to the client's loop
            Bridge(source).call(child.run_async(source.db))
        else:
            runner = asyncio.Runner(loop_factory=lambda: steady(asyncio.SelectorEventLoop()))
            runner.run(child.run_connected(app.connection.url))
            runner.close()  # not after an exception: the other jobs would be cancelled, and charged with that
    if trace := sys.modules.get("opentelemetry.trace"):
        getattr(trace.get_tracer_provider(), "force_flush", bool)()


class _Child:
    def __init__(self, app: Tasks, line: socket.socket, note: memoryview) -> None:
        self._app, self._line, self._note = app, line, note
        self._reports = Reports(app, lambda number, news: line.sendall(Messages.pack(number, news)), note)
        self._messages, self._pid = Messages(line), os.getpid()
        self._tasks: dict[int, asyncio.Task[Outcome | None]] = {}
        self._cancelled: set[int] = set()
        self._has_events = False

    @contextlib.contextmanager
    def telling_failed_start(self) -> Iterator[None]:
        """The job that waits for this child fails with the exception of the start hook."""
        try:
            yield
        except StartHookError as problem:
            outcome = failure(cause := problem.__cause__ or problem)
            error = f"an on_process_start hook has failed:\n{outcome.error}"
            self._reports.tell(PING, outcome._replace(error=error, stack=stacks.of_exception(cause)))
            raise

    def _failed(self, claim: Claim, outcome: Outcome, problem: BaseException) -> Outcome:
        """Only this process has the exception. But if the parent has stopped the job, its reason counts."""
        if os.getpid() != self._pid:
            return outcome
        scopes.mark_span(outcome, problem)
        if _number.get(None) in self._cancelled:
            return outcome._replace(stack=stacks.of_exception(problem))
        self._has_events = steps.pause_s(claim.record, outcome) is None
        return log_failure(claim.record, outcome, problem)

    def _answer(self, number: int, outcome: Outcome, *, stopped: bool = False) -> None:
        if os.getpid() != self._pid:  # a fork of the task has returned from it
            os._exit(outcome.kind == "failed")
        self._reports.end(number, stopped=stopped)
        self._reports.tell(number, outcome)

    def run_blocking(self) -> None:
        while True:
            for number, job in self._messages.read():
                if number == PING:
                    self._reports.tell(PING, None)
                else:
                    copy_context().run(self._run_blocking, number, job[0])
                if self._has_events:  # the next job may kill this process
                    self._has_events = False
                    scopes.flush_sentry()

    def _run_blocking(self, number: int, claim: Claim) -> None:
        self._reports.begin(claim)
        self._note[0] = number
        with scopes.sentry_scope(claim.record, timed=True), scopes.span(claim.record):
            try:
                outcome = run_job(self._app, claim, partial(self._failed, claim))
            except (Exception, KeyboardInterrupt) as problem:  # noqa: BLE001 - it costs an attempt
                outcome = self._failed(claim, failure(problem), problem)
        self._answer(number, outcome)

    async def run_connected(self, url: str | None) -> None:
        db = connect_async(url)
        await self.run_async(db)
        await db.close()

    async def run_async(self, db: AsyncDatabase) -> None:
        loop, closed = asyncio.get_running_loop(), asyncio.Event()
        self._note_steps(loop)
        if (thread := threading.current_thread()) is not threading.main_thread():
            threading.Thread(target=_end_with, args=[thread], daemon=True).start()

        def read() -> None:
            try:
                for number, job in self._messages.read():
                    if number == PING:
                        self._reports.tell(PING, None)
                    elif job is not None:
                        (context := copy_context()).run(_number.set, number)  # so that its first step is noted too
                        self._tasks[number] = loop.create_task(self._run(db, *job), context=context)
                        self._tasks[number].add_done_callback(partial(self._ran, number))
                    elif number in self._tasks:
                        self._cancelled.add(number)
                        self._tasks[number].cancel()
            except EOFError:
                closed.set()

        async with self._app.hooks.loop(guarded=True):
            loop.add_reader(self._line, read)
            await closed.wait()
            loop.remove_reader(self._line)

    async def _run(self, db: AsyncDatabase, claim: Claim, begin_by: float) -> Outcome | None:
        """None if it is too late. The parent hears of the job first, so silence until that time means no start."""
        self._reports.tell(number := claim.record["claim"], "begun")
        if shared_clock() >= begin_by:
            self._reports.tell(number, "late")
            return None
        self._reports.begin(claim)
        with scopes.sentry_scope(claim.record, timed=True), scopes.span(claim.record):
            try:
                return await arun_job(
                    self._app, claim, db, partial(self._failed, claim), lambda: number in self._cancelled
                )
            except (Exception, KeyboardInterrupt, asyncio.CancelledError) as problem:  # noqa: BLE001 - it costs an attempt
                return self._failed(claim, failure(problem), problem)

    def _ran(self, number: int, task: asyncio.Task[Outcome | None]) -> None:
        del self._tasks[number]
        self._cancelled.discard(number)
        if task.cancelled() or (outcome := task.result()) is None:
            self._reports.tell(number, "declined")
        else:
            self._answer(number, outcome, stopped=task.cancelling() > 0)

    def _note_steps(self, loop: asyncio.AbstractEventLoop) -> None:
        """Note whose step the loop runs: that job is the first suspect after a crash, and the cause of a block."""
        call_soon, step = loop.call_soon, self._reports.step

        def noting(callback: Callable[..., object], *arguments: Any, context: Context | None = None) -> asyncio.Handle:
            if context is not None and _number in context:
                return call_soon(step, context[_number], callback, *arguments, context=context)
            return call_soon(callback, *arguments, context=context)

        vars(loop)["call_soon"] = noting


def _end_with(thread: threading.Thread) -> None:
    """A task can end the loop of the client, as by SystemExit in a subtask; the other jobs would then wait for ever."""
    thread.join()
    os._exit(1)
