"""What a worker's parent knows of one child: the jobs that it has sent there, and what it has heard of them."""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
from collections import deque
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client.tasks._processes.child import ASYNC, PING, Messages
from kvorum_client.tasks._stored.records import Outcome
from kvorum_client.tasks._stored.steps import RETURNED
from kvorum_client.toolkit import monotonic
from kvorum_idl.clock import monotonic as shared_clock

if TYPE_CHECKING:
    from kvorum_client.tasks._attempt.stopwatch import Stopwatch
    from kvorum_client.tasks._stored.records import Claim, Record, Stack

BEGIN_S: Final = 2.0
"""How long an async job waits for a blocked loop, before it moves to another child."""
MOVED: Final = Outcome("returned")
"""A job has not begun in its child, and never will. Only its identity tells it from `RETURNED`."""


class Answer(asyncio.Future[Outcome | None]):
    """A job's outcome; None if the child ends before the job does."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop=loop)
        self.shielded: asyncio.Future[Outcome | None] = loop.create_future()
        """For a caller that may be cancelled. `asyncio.shield` would cost each job a turn of the loop."""

    def set_result(self, result: Outcome | None) -> None:
        """Set the result of this future, and of `shielded` unless that is done."""
        super().set_result(result)
        if not self.shielded.done():
            self.shielded.set_result(result)


class Link:
    """The parent's end of one child."""

    def __init__(
        self, number: int, line: socket.socket, theirs: socket.socket, kind: bytes, *, is_shared: bool
    ) -> None:
        self.number, self.kind, self.is_shared, self.pid = number, kind, is_shared, 0
        self._loop, self._line, self._messages = asyncio.get_running_loop(), line, Messages(line)
        self._unsent = bytearray()
        self.jobs: dict[int, Answer] = {}
        """By the number of their claim."""
        self.claims: dict[int, Claim] = {}
        self.begun: set[int] = set()
        """The jobs that have begun here. Of a blocking one, the note usually tells instead."""
        self.moved: set[int] = set()
        """The jobs that were taken back, until the child has declined them. Meanwhile it counts as blocked."""
        self._offers: dict[int, asyncio.TimerHandle] = {}
        self._heard_at = math.inf
        self.stopping: dict[int, float] = {}
        """When the patience with each cancelled job ends."""
        self.noted = asyncio.Event()
        """The fork server has told the note."""
        self.failed_start: Outcome | None = None
        self.stopwatches: dict[int, Stopwatch] = {}
        self.leftovers: dict[int, asyncio.Future[None]] = {}
        self._pong: asyncio.Future[None] | None = None
        self.up_at = 0.0
        """When it answered its first ping, and so was past its start."""
        self.how, self.last = "", 0
        """How it has ended, and its note."""
        self.suspects: set[asyncio.Timeout] | None = set()
        """After its end: the waits of its jobs for children of their own. None once the culprit is known."""
        self.heirs: deque[Link | None] = deque([None, None])
        """The two children that its other jobs share then."""
        self.given = 0
        """How many jobs it has got."""
        self.spent = False
        """It is to be replaced."""
        self.killed = False
        self.stopped = 0
        """The claim whose job it was killed to stop."""
        self.stack: Stack = ()
        """Where its task stood at its end."""
        self.theirs = theirs
        """The other end, until the fork server has it: on macOS, one that is closed on its way may arrive dead."""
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

    def offer(self, number: int) -> None:
        """Send one of `claims`. Beside other jobs, it must begin within `BEGIN_S`."""
        begin_by = shared_clock() + BEGIN_S if len(self.jobs) > 1 else math.inf
        self.send(Messages.pack(number, (self.claims[number], begin_by)))
        if begin_by < math.inf:
            self._offers[number] = self._loop.call_later(BEGIN_S, self._move_if_blocked, number, begin_by)

    def _move_if_blocked(self, number: int, begin_by: float) -> None:
        now, offer = shared_clock(), self._offers[number]
        while self._read():
            pass
        if offer.cancelled():
            return
        if now < max(begin_by, self._heard_at + BEGIN_S):  # the child is starting, or only busy
            self._offers[number] = self._loop.call_later(BEGIN_S / 4, self._move_if_blocked, number, begin_by)
        else:
            del self._offers[number]
            self.moved.add(number)
            self.given -= 1
            self.jobs.pop(number).set_result(MOVED)

    def _hear_of_offer(self, number: int, news: str) -> None:
        """A job that comes too late is "begun" and at once "late", and "declined" once the child has dropped it."""
        if number in self.moved:
            if news == "declined":
                self.moved.remove(number)
            return
        if (offer := self._offers.pop(number, None)) is not None:
            offer.cancel()
        self.begun.add(number) if news == "begun" else self.begun.discard(number)
        if news == "declined":
            self.jobs.pop(number).set_result(RETURNED) if number in self.stopping else self.offer(number)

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
            for number, news in self._messages.read():
                self._heard_at = shared_clock()
                if isinstance(news, Outcome) and number == PING:
                    self.failed_start = news
                elif isinstance(news, Outcome):
                    self.jobs.pop(number).set_result(news)
                elif isinstance(news, str) and news in {"begun", "late", "declined"}:
                    self._hear_of_offer(number, news)
                else:
                    self._hear(number, news)
        except BlockingIOError:
            return False
        except EOFError:
            self._loop.remove_reader(self._line)
            return False
        return True

    def _hear(self, number: int, news: Any) -> None:
        if number == PING and self._pong is not None:
            self.up_at = self.up_at or monotonic()
            self._pong.set_result(None)
        elif isinstance(news, float):
            self._credit_others(number, news)
        elif news == "left":
            self.leftovers[number] = self._loop.create_future()
        elif isinstance(news, dict):
            if number in self.claims:
                self.claims[number].record.update(cast("Record", news))  # the engine ends the job from this record
        elif news == "clear":
            self.leftovers.pop(number).set_result(None)
        elif number in self.stopwatches:
            self.stopwatches[number].mark(news)

    def _credit_others(self, number: int, seconds: float) -> None:
        """This job has blocked the loop for so long."""
        for other in self.stopwatches.keys() - {number}:
            self.stopwatches[other].credit(seconds)
        for other in self.stopping.keys() - {number}:
            self.stopping[other] += seconds

    def ping(self) -> asyncio.Future[None]:
        """Done once the child's loop has turned, and all that it said before has been heard."""
        if self._pong is None or self._pong.done():
            self._pong = self._loop.create_future()
            self.send(Messages.pack(PING, None))
        return self._pong

    def dismiss(self) -> None:
        """Have it exit."""
        with contextlib.suppress(OSError):
            self._line.shutdown(socket.SHUT_WR)

    def ended(self, how: str) -> None:
        """Tell all who wait for it."""
        while self._read():
            pass
        self._loop.remove_reader(self._line)
        self._loop.remove_writer(self._line)
        self._line.close()
        self.how = how
        self.noted.set()
        for offer in self._offers.values():
            offer.cancel()
        for job in self.jobs.values():
            job.set_result(None)
        for left in self.leftovers.values():
            left.set_result(None)
        self.jobs.clear()
        self.leftovers.clear()
        self.gone.set()

    def is_ended_by(self, number: int) -> bool:
        """Whether this job is sure to have caused its end. Between two jobs, the note names the earlier one."""
        return not self.killed and (self.given == 1 or (not self.is_shared and abs(self.last) == number))

    def crash(self) -> Outcome:
        """That of the job which is charged with its end."""
        error = f"the task's process {self.how}"
        return self.failed_start or Outcome("failed", error=error, alone=self.kind == ASYNC, stack=self.stack)

    def has_begun(self, number: int) -> bool:
        """Whether a job that has ended here, or with this child, had begun."""
        return number in self.begun or (self.kind != ASYNC and self.last == number)

    def name_of(self, number: int) -> str:
        """A job, for people."""
        return "job {id} of {task}".format_map(self.claims[number].record)

    def why_killed(self) -> str:
        """Say which job the child was killed to stop, and which other job held its loop, by the child's note."""
        aim = f" to stop {self.name_of(self.stopped)}" if self.stopped in self.claims else ""
        holds = self.last in self.claims and self.last != self.stopped
        return f"was killed{aim}" + (f" while {self.name_of(self.last)} held its loop" if holds else "")

    def acquit(self) -> None:
        """The job that has ended it is known, so the others need no children of their own."""
        waits, self.suspects = self.suspects, None
        for wait in waits or ():
            if not wait.expired():
                wait.reschedule(0)
