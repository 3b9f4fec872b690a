"""
An asyncio event loop on virtual time.

When nothing is ready, time jumps to the next timer. A seed decides the order of timers that are due at the same time;
`call_soon` keeps its order, as asyncio promises. The loop refuses everything that isn't simulated: sockets, threads,
executors, signals.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import random
import struct
from asyncio import events
from contextvars import copy_context
from heapq import heappop, heappush
from threading import get_ident
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVarTuple

from kvorum.core.errors import LocalError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine
    from contextvars import Context

Ts = TypeVarTuple("Ts")

STEPS_MAX: Final = 50_000_000
"""Callbacks in one run; more means that it never ends."""

STEPS_AT_ONE_TIME_MAX: Final = 1_000_000
"""Callbacks at one moment of virtual time; more means that they call each other forever."""

ABANDON_TURNS_MAX: Final = 50
"""How often `abandon` cancels the tasks that are left; each may need several turns to end."""

START_S_MAX: Final = 400 * 86_400

_TURN: Final = struct.Struct(">dI")


def seeded_start(seed: int | str) -> float:
    """The uptime of a machine, in whole seconds from one to over a year. Each order of magnitude is equally likely."""
    return float(round(START_S_MAX ** random.Random(f"start {seed}").random()))


def with_room[*Ts, T](function: Callable[[*Ts], T], *args: *Ts) -> T:
    """
    Call a function with half a megabyte of Python's stack free.

    CPython grows that stack in chunks of 16 KB, and frees each at once. Code that happens to run at the end of a chunk
    maps and unmaps memory for every call, and takes twice as long. A frame that is declared large gets a large chunk.
    """
    return function(*args)


with_room.__code__ = with_room.__code__.replace(co_stacksize=2**16)


class SimulationError(Exception):
    """The run can't continue; the text says why."""


class DeadlockError(SimulationError):
    """Nothing is ready and no timer is set, but the run hasn't ended."""


class RunawayError(SimulationError):
    """Too many steps."""


if TYPE_CHECKING:
    # A type checker doesn't see the methods that are added at the end of this module.
    BareLoop = asyncio.BaseEventLoop
    _BareHandle = asyncio.TimerHandle
else:
    BareLoop = asyncio.AbstractEventLoop
    _BareHandle = object


class _Handle(_BareHandle):
    """A callback that is scheduled. The handles of asyncio cost a tenth of a history; a constructor costs too."""

    __slots__ = ("args", "at", "callback", "context")

    at: float
    callback: Callable[..., object] | None
    args: tuple[object, ...]
    context: Context

    def when(self) -> float:
        return self.at

    def cancel(self) -> None:
        self.callback, self.args = None, ()

    def cancelled(self) -> bool:
        return self.callback is None


class VirtualLoop(BareLoop):
    """
    An event loop on virtual time.

    Args:
        seed: Decides where the time starts, and the order of timers that are due at the same time.
        shuffle: False: run them in the order in which they were set.
    """

    def __init__(self, seed: int = 0, *, shuffle: bool = True) -> None:
        self.start = self.now = seeded_start(seed)
        """`time` returns `now`."""
        self.current: asyncio.Handle | None = None
        """The handle of the callback that runs."""
        self._ready: list[_Handle] = []
        self._timers: list[tuple[float, float, int, _Handle]] = []
        self._chance = random.Random(f"loop {seed}")
        self._shuffle = shuffle
        self._numbers = 0
        self._steps = 0
        self._steps_before = 0
        """Those of earlier moments."""
        self._trace = hashlib.blake2b(digest_size=16)
        self._failure: BaseException | None = None
        self._thread: int | None = get_ident()
        """The only thread that may use the loop; None once it is closed."""
        self._running = self._abandoned = False
        self._handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None = None

    # --- what a simulated world adds ---

    @property
    def steps(self) -> int:
        """Number of callbacks that have run."""
        return self._steps

    def trace(self, label: str) -> None:
        """Add an event to the trace hash."""
        self._trace.update(_TURN.pack(self.now, len(label)) + label.encode())

    def trace_hash(self) -> str:
        """A hash over the time and size of every turn and over all traced events. Equal runs have equal hashes."""
        return self._trace.copy().hexdigest()

    def move_to_this_thread(self) -> None:
        """Let only the calling thread use the loop; see `blocking.threads`."""
        self._thread = get_ident()

    def fail(self, error: BaseException) -> None:
        """End the run with this error after the current callback."""
        if self._failure is None:
            self._failure = error

    # --- running ---

    def run_until_complete[T](self, future: Awaitable[T]) -> T:
        """
        Run until the future is done.

        Raises:
            SimulationError: It can't finish, or takes too many steps.
        """
        self._check_open()
        story = asyncio.ensure_future(future, loop=self)
        assert not self._running, "the loop is running already"
        self._running, self._abandoned = True, False
        events._set_running_loop(self)  # noqa: SLF001 - documented for loops
        try:
            with_room(self._run, story)
        finally:
            events._set_running_loop(None)  # noqa: SLF001
            self._running = False
            if not story.done():
                story.cancel()
        return story.result()

    def _run(self, story: asyncio.Future[Any]) -> None:
        """Take turns, each of which runs everything that is ready. If nothing is, jump to the next timer first."""
        done, trace = story.done, self._trace.update
        while not done():
            ready = self._ready
            if ready:
                self._ready = []
            else:
                ready = self._jump(story)
            trace(_TURN.pack(self.now, len(ready)))
            self._take_turn(ready, done)
            at_once = self._steps - self._steps_before
            if self._steps > STEPS_MAX or at_once > STEPS_AT_ONE_TIME_MAX:
                msg = f"{self._steps} steps, {at_once} of them at {self.now - self.start:.6f} s: the run runs away"
                raise RunawayError(msg)
            if self._failure is not None:
                raise self._failure

    def _take_turn(self, ready: list[_Handle], done: Callable[[], bool]) -> None:
        """Run these callbacks, until the run fails or is done."""
        handles = iter(ready)
        for handle in handles:
            if handle.callback is None:
                continue
            self._steps += 1
            self.current = handle
            try:
                handle.context.run(handle.callback, *handle.args)
            except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - as asyncio does
                self.call_exception_handler({"message": "Exception in a callback", "exception": error})
            if self._failure is not None or done():
                self._ready[:0] = handles  # the rest stays ready for a later run on the same loop
                break

    def _jump(self, story: asyncio.Future[Any]) -> list[_Handle]:
        """Move the time to the next timer; returns all that are due then."""
        timers = self._timers
        while timers:
            when, _, _, handle = heappop(timers)
            if handle.callback is not None:
                break
        else:
            msg = f"nothing is ready and no timer is set at {self.now - self.start:.6f} s, but {story!r} is not done"
            raise DeadlockError(msg)
        if when > self.now:
            self.now = when
            self._steps_before = self._steps
        due = [handle]
        while timers and timers[0][0] <= when:
            handle = heappop(timers)[3]
            if handle.callback is not None:
                due.append(handle)
        return due

    def abandon(self) -> None:
        """Cancel all tasks after a run and let them end. This doesn't change the trace hash."""
        assert not self._running
        trace = self._trace.copy()
        self._handler = lambda _loop, _context: None
        events._set_running_loop(self)  # noqa: SLF001
        try:
            for _ in range(ABANDON_TURNS_MAX):
                tasks = asyncio.all_tasks(self)
                for task in tasks:
                    task.cancel()
                ready, self._ready = self._ready, []
                for handle in ready:
                    if handle.callback is not None:
                        with contextlib.suppress(Exception, asyncio.CancelledError):
                            handle.context.run(handle.callback, *handle.args)
                if not tasks:
                    break
        finally:
            self._trace, self._abandoned = trace, True
            events._set_running_loop(None)  # noqa: SLF001

    def is_running(self) -> bool:
        """Whether `run_until_complete` is running."""
        return self._running

    def is_closed(self) -> bool:
        """Whether `close` was called."""
        return self._thread is None

    def close(self) -> None:
        """Forget everything that is scheduled."""
        assert not self._running
        self._thread = None
        self._ready.clear()
        self._timers.clear()

    async def shutdown_asyncgens(self) -> None:
        """Nothing to do: asynchronous generators are not tracked."""

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Nothing to do: there is no executor."""

    def _check_open(self) -> None:
        if self._thread is None:
            msg = "the loop is closed"
            raise RuntimeError(msg)
        if get_ident() != self._thread:
            self._refuse("a second thread")

    # --- scheduling ---

    def time(self) -> float:
        """Virtual seconds."""
        return self.now

    def call_soon(
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        """Run a callback now, after those that are already ready."""
        if self._thread != get_ident():
            self._check_open()
        handle = _Handle()  # type: ignore[call-arg]
        handle.callback, handle.args = callback, args
        handle.context = copy_context() if context is None else context
        self._ready.append(handle)
        return handle

    def call_soon_threadsafe(
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        """Like `call_soon`; fails in another thread. After `abandon`, finalizers call it in any, and in vain."""
        if self._abandoned:
            return asyncio.Handle(callback, args, self, context)
        return self.call_soon(callback, *args, context=context)

    def call_later(
        self, delay: float, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """Run a callback after ``delay`` seconds."""
        return self.schedule(self.now + delay, callback, args, context)

    def call_at(
        self, when: float, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """Run a callback at a given time, or now if that has passed."""
        return self.schedule(when, callback, args, context)

    def schedule(
        self, when: float, callback: Callable[..., object], args: tuple[object, ...], context: Context | None
    ) -> asyncio.TimerHandle:
        """Like `call_at`, without the cost of packing arguments once more."""
        if self._thread != get_ident():
            self._check_open()
        handle = _Handle()  # type: ignore[call-arg]
        handle.at, handle.callback, handle.args = when, callback, args
        handle.context = copy_context() if context is None else context
        self._numbers += 1
        order = self._chance.random() if self._shuffle else 0.0
        heappush(self._timers, (when if when > self.now else self.now, order, self._numbers, handle))  # noqa: FURB136
        return handle

    # --- futures and tasks ---

    def create_future(self) -> asyncio.Future[Any]:
        """A future of this loop."""
        return asyncio.Future(loop=self)

    def create_task[T](  # type: ignore[override]
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: str | None = None,
        context: Context | None = None,
    ) -> asyncio.Task[T]:
        """A task of this loop."""
        self._check_open()
        return asyncio.Task(coro, loop=self, name=name, context=context)

    def get_task_factory(self) -> None:
        """None: there is one kind of task."""

    def get_debug(self) -> bool:
        """Off: asyncio's debug mode looks at the real clock."""
        return False

    # --- errors ---

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """End the run: an exception that nobody caught is a defect."""
        error = context.get("exception")
        if error is None:
            error = SimulationError(context.get("message", "unknown failure"))
        error.add_note(f"at {self.now - self.start:.6f} s of the simulation: {context.get('message')}")
        self.fail(error)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Call the handler that was set, or `default_exception_handler`."""
        if self._handler is None:
            self.default_exception_handler(context)
        else:
            self._handler(self, context)

    def set_exception_handler(
        self, handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None
    ) -> None:
        """Handle uncaught exceptions in another way."""
        self._handler = handler

    def get_exception_handler(self) -> Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None:
        """The handler set, or None."""
        return self._handler

    # --- the outside world: refused ---

    def _refuse(self, what: str) -> NoReturn:
        msg = f"the simulation has no {what}; hand the code a simulated one through its port"
        raise LocalError(msg)


def _refusal(what: str) -> Callable[..., NoReturn]:
    def refuse(self: VirtualLoop, *_: object, **__: object) -> NoReturn:
        self._refuse(what)

    return refuse


for _name, _what in {
    "run_in_executor": "executor",
    "set_default_executor": "executor",
    "create_connection": "sockets",
    "create_server": "sockets",
    "create_unix_connection": "sockets",
    "create_unix_server": "sockets",
    "create_datagram_endpoint": "sockets",
    "getaddrinfo": "name resolution",
    "add_reader": "file descriptors",
    "add_writer": "file descriptors",
    "subprocess_exec": "processes",
    "subprocess_shell": "processes",
    "add_signal_handler": "signals",
    "run_forever": "end of time: give run_until_complete a story",
    "stop": "end but that of its story",
}.items():
    setattr(VirtualLoop, _name, _refusal(_what))
