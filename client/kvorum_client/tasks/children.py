"""The executor of `kvorum worker`: it hands each job to a child process, and ends the child to stop the job."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import signal
import socket
from typing import TYPE_CHECKING, Final

from kvorum_client.tasks import forker
from kvorum_client.tasks.child import ASYNC, BLOCKING, Messages
from kvorum_client.tasks.records import Outcome
from kvorum_client.tasks.steps import RETURNED
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from kvorum_client.tasks.app import Tasks
    from kvorum_client.tasks.records import Claim

CANCEL_S: Final = 2.0
"""How long an async task may take to end after its cancellation."""
EXIT_S: Final = 2.0
"""How long a child without jobs may take to exit."""
ENDS: Final = ("done", "committed")

log: Final = logging.getLogger("kvorum")


class _Child:
    """The parent's end of one."""

    def __init__(self, number: int, line: socket.socket, kind: bytes) -> None:
        self.number, self.kind, self.pid = number, kind, 0
        self._loop, self._line, self._messages = asyncio.get_running_loop(), line, Messages(line)
        self._unsent = bytearray()
        self.jobs: dict[int, asyncio.Future[Outcome]] = {}
        self.given = 0
        """How many jobs it has got."""
        self.spent = False
        """It is to be replaced."""
        self.killed = False
        self.gone = asyncio.Event()
        line.setblocking(False)
        self._loop.add_reader(line, self._read)
        self.send(kind)

    def send(self, message: bytes) -> None:
        """Never waits: the child may be stopped, or busy."""
        waits = bool(self._unsent)
        self._unsent += message
        if not waits and not self._write():
            self._loop.add_writer(self._line, lambda: self._write() and self._loop.remove_writer(self._line))

    def _write(self) -> bool:
        try:
            del self._unsent[: self._line.send(self._unsent)]
        except BlockingIOError:
            pass
        except OSError:  # the fork server reports its end
            self._unsent.clear()
        return not self._unsent

    def _read(self) -> bool:
        try:
            for number, outcome in self._messages.read():
                self.jobs.pop(number).set_result(outcome)
        except BlockingIOError:
            return False
        except EOFError:
            self._loop.remove_reader(self._line)
            return False
        return True

    def dismiss(self) -> None:
        """Have it exit."""
        with contextlib.suppress(OSError):
            self._line.shutdown(socket.SHUT_WR)

    def ended(self, how: str, last: int | None) -> None:
        """Charge its end to one of its jobs at most, and give the others back; ``last`` is its note."""
        while self._read():
            pass
        self._loop.remove_reader(self._line)
        self._loop.remove_writer(self._line)
        self._line.close()
        was_idle = self.kind == BLOCKING and self.given > 1 and last is not None
        guilty = last if last in self.jobs or was_idle else next(iter(self.jobs), None)
        for number, job in self.jobs.items():
            is_charged = number == guilty and not self.killed
            job.set_result(Outcome("failed", error=f"the task's process {how}") if is_charged else RETURNED)
        self.jobs.clear()
        self.gone.set()


class Children:
    """
    An `Executor`. Children are forked when they are needed: one for each blocking job, and one for all async jobs.

    Args:
        app: Says which tasks are async.
        server: The socket of the `forker`.
        slots: How many blocking jobs may run at once.
        max_jobs: After so many a child is replaced; 0: never.
        margin_s: How long a job with a limit may take to stop.
    """

    def __init__(self, app: Tasks, server: socket.socket, slots: int, max_jobs: int, margin_s: float) -> None:
        self._app, self._server, self.slots, self._max_jobs, self._margin_s = app, server, slots, max_jobs, margin_s
        self._loop, self._numbers = asyncio.get_running_loop(), itertools.count()
        self._all: dict[int, _Child] = {}
        self._idle: list[_Child] = []
        self._shared: _Child | None = None
        self.broken = self._loop.create_future()
        """Done when the fork server has died, and all children with it."""
        self._loop.add_reader(server, self._hear)

    async def run(self, claim: Claim) -> Outcome:
        """See `Executor.run`."""
        if self.broken.done():
            return RETURNED
        record, began = claim.record, monotonic()
        task, number = self._app.find(record["task"]), record["claim"]
        child = (
            self._for_async() if task and task.is_async else self._idle.pop() if self._idle else self._fork(BLOCKING)
        )
        child.given += 1
        child.spent |= child.given == self._max_jobs
        job = child.jobs[number] = asyncio.Future[Outcome]()
        child.send(Messages.pack(number, claim))
        try:
            outcome = await asyncio.shield(job)
        except asyncio.CancelledError:
            await self._stop(child, number, min(self._margin_s, CANCEL_S) if task and task.options.limit else CANCEL_S)
            if (outcome := job.result()).kind not in ENDS:
                raise
        finally:
            self._release(child)
        if outcome.kind in ENDS:
            log.info("job %s of %s has ended after %.3f s", record["id"], record["task"], monotonic() - began)
        return outcome

    def _for_async(self) -> _Child:
        """A spent child goes on taking jobs while the one before it still has some, so there are two at most."""
        child = self._shared
        if child is None or (child.spent and sum(c.kind == ASYNC and bool(c.jobs) for c in self._all.values()) < 2):
            child = self._shared = self._fork(ASYNC)
        return child

    def _fork(self, kind: bytes) -> _Child:
        ours, theirs = socket.socketpair()
        child = _Child(next(self._numbers), ours, kind)
        self._all[child.number] = child
        with theirs, contextlib.suppress(ConnectionError):  # `_hear` learns of that
            socket.send_fds(self._server, [forker.ORDER.pack(child.number)], [theirs.fileno()])
        return child

    async def _stop(self, child: _Child, number: int, patience_s: float) -> None:
        """What an async task has started ends with its child, once the other jobs there have ended."""
        child.spent = True
        if child.kind == ASYNC and (job := child.jobs.get(number)):
            child.send(Messages.pack(number, None))
            await asyncio.wait([job], timeout=patience_s)
        if number in child.jobs or not child.jobs:
            self._kill(child)
            await child.gone.wait()

    def _kill(self, child: _Child) -> None:
        self._retire(child)
        if not child.killed and not child.gone.is_set():
            child.killed = True
            with contextlib.suppress(ConnectionError):
                self._server.sendall(forker.ORDER.pack(child.number))

    def _retire(self, child: _Child) -> None:
        child.spent = True
        if child is self._shared:
            self._shared = None
        elif child in self._idle:
            self._idle.remove(child)

    def _release(self, child: _Child) -> None:
        if child.spent and not child.jobs:
            self._dismiss(child)
        elif child.kind == BLOCKING and not child.spent:
            self._idle.append(child)

    def _dismiss(self, child: _Child) -> None:
        self._retire(child)
        child.dismiss()
        self._loop.call_later(EXIT_S, self._kill, child)

    def _hear(self) -> None:
        report = b""
        with contextlib.suppress(ConnectionError):
            report = self._server.recv(forker.REPORT.size, socket.MSG_WAITALL)
        if not report:
            self._loop.remove_reader(self._server)
            self.broken.set_result(None)
            for child in [*self._all.values()]:
                if child.pid:
                    forker.kill_group(child.pid)
                self._ended(child, "has ended with the worker's fork server", None)
            return
        has_ended, number, value, last = forker.REPORT.unpack(report)
        if not has_ended:
            self._all[number].pid = value
        elif value >= 0:
            self._ended(self._all[number], f"has exited with code {value}", last)
        else:
            name = next((each.name for each in signal.Signals if each == -value), f"signal {-value}")
            hint = ", perhaps for lack of memory" * (-value == signal.SIGKILL)
            self._ended(self._all[number], f"was killed by {name}{hint}", last)

    def _ended(self, child: _Child, how: str, last: int | None) -> None:
        self._retire(self._all.pop(child.number))
        child.ended(how, last)

    async def close(self) -> None:
        """Have all children exit."""
        children = [*self._all.values()]
        for child in children:
            self._dismiss(child)
        for child in children:
            await child.gone.wait()
        self._loop.remove_reader(self._server)
