"""A worker as a program: its start, its signals and its probes. `work` runs one."""

from __future__ import annotations

import argparse
import asyncio
import atexit
import contextlib
import logging
import os
import re
import signal
import socket
import sys
import traceback
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base import log_thread
from kvorum_client._connections.own_name import name_program
from kvorum_client._former import keep_former_paths
from kvorum_client._jobs.rules import must_be_name
from kvorum_client.database import KvorumError
from kvorum_client.database.opening.embedded import load_service
from kvorum_client.database.opening.url import parse
from kvorum_client.tasks._api.settings import Settings, UsageError, add_arguments, flags, queues_of, without_effect
from kvorum_client.tasks._logging import ending, failures, logs
from kvorum_client.tasks._parent.engine import MARGIN, QUEUES_MAX, Engine
from kvorum_client.tasks._processes import forker, spawn
from kvorum_client.tasks._processes.children import Children
from kvorum_client.tasks._processes.inherited import flush_files
from kvorum_client.tasks._processes.program import TARGET, Program, load
from kvorum_client.toolkit import Bridge, check_url

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from kvorum_client.database import AsyncDatabase
    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._processes.program import Loader

__all__ = ["TARGET", "Settings", "UsageError", "add_arguments", "command", "flags", "load", "main", "work"]

keep_former_paths()

ABOUT: Final = "Run the tasks and schedules of a program until SIGTERM."
PROBE_S: Final = 5.0
_HUNG_S: Final = 300.0
"""A parent whose loop is blocked for so long ends. Its lease would keep its jobs from other workers for ever."""

log: Final = logging.getLogger("kvorum")

# The kernel drops a signal to process 1 unless that has a handler, and the program's import may take long.
if os.getpid() == 1 and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
    with contextlib.suppress(ValueError):  # not the main thread
        signal.signal(signal.SIGTERM, lambda *_: os._exit(0))


def command(target: str, options: Mapping[str, Any]) -> int:
    """Be ``kvorum worker``; returns the exit code, or raises what the client does."""
    name_program(f"kvorum worker {target}")  # `load` refuses all but a module and a name, before anything connects
    try:
        settings, program = Settings.of(options), Program.named(target)  # before the import changes this process
        logs.name_jobs()
        atexit.register(flush_files)
        with ending.of_command(), contextlib.ExitStack() as undo:
            ending.announce(signal.SIGTERM, undo)
            try:
                app = load(target)
            except UsageError:
                raise
            except Exception:  # noqa: BLE001 - the program's own
                sys.stderr.write(f"{traceback.format_exc()}kvorum: {target} cannot be imported\n")
                return 1
            _work(app, settings, program)
    except UsageError as problem:
        sys.stderr.write(f"kvorum: {problem}\n")
        return 2
    return 0


def main(arguments: Sequence[str]) -> int:
    """The same command where only the client is installed."""
    parser = argparse.ArgumentParser("kvorum worker", description=ABOUT)
    parser.add_argument("app", help=TARGET)
    add_arguments(parser)
    options = parser.parse_args(arguments)
    try:
        return command(options.app, vars(options))
    except KvorumError as problem:
        sys.stderr.write(f"kvorum: {problem}\n")
        return 1


def work(app: Tasks, settings: Settings, *, load: Loader | None = None) -> None:
    """
    Run a worker in this process until SIGTERM or SIGINT.

    Call this in the main thread. Children are forks of this process. If the program has left threads or open
    connections, they must be spawned instead, which needs ``load``.

    Process 1 of a container ignores SIGTERM until this module is imported. So import it before your slow imports.

    Args:
        app: The application whose tasks to run.
        settings: The worker's options.
        load: How a spawned child process loads the app: ``"module:name"``, or a function that sets up the program and
            returns the app. The function must be defined at module level; `functools.partial` may bind its arguments.

    Raises:
        UsageError: The settings or the app's database are not suitable for a worker, or ``load`` is needed.
        KvorumError: A permanent error occurred, such as a missing permission.
    """
    _work(app, settings, None if load is None else Program.named(load))


def _work(app: Tasks, settings: Settings, program: Program | None) -> None:
    if spawn.is_child:
        msg = 'the import of the program starts a worker: call work below if __name__ == "__main__"'
        raise UsageError(msg)
    queues = _checked(app, settings)
    failures.served = app
    worker = _Worker(app, settings, queues)
    with contextlib.ExitStack() as undo:
        undo.callback(setattr, failures, "served", None)
        for number in forker.STOPS:
            undo.callback(signal.signal, number, signal.signal(number, worker.on_signal))
        server = undo.enter_context(spawn.fork_server(app, settings, program, worker.is_stopped))
        undo.enter_context(ending.of_work())
        for text in without_effect(app, settings, queues):
            log.warning("%s", text)
        probes = undo.enter_context(_listen(settings.health)) if settings.health else None
        bridge = Bridge(app.db)
        standby, watching = bridge.thread.standby, contextlib.AsyncExitStack()
        undo.callback(lambda: standby.call(watching.aclose()))
        standby.call(worker.watch(bridge.thread.loop, probes, watching))
        bridge.call(worker.run(bridge.db, server))


def _checked(app: Tasks, settings: Settings) -> list[str]:
    """The queues to take."""
    queues = [name for each in settings.queue for name in each.split(",")] or queues_of(app) or ["default"]
    source = app.connection.source
    try:
        if source is None or isinstance(source, str):
            _prepare_url(app, source)
        else:
            _ = app.db
        if len(queues := [*dict.fromkeys(map(must_be_name, queues))]) > QUEUES_MAX:
            msg = f"a worker takes up to {QUEUES_MAX} queues, not {len(queues)}"
            raise ValueError(msg)
    except (TypeError, ValueError) as problem:
        raise UsageError(str(problem)) from None
    return queues


def _prepare_url(app: Tasks, source: str | None) -> None:
    """Refuse a URL that the processes of a worker cannot share."""
    check_url(source)
    url = (source or os.environ["KVORUM_URL"]).lower()
    if re.search(r"^\W*memory:|[?&]exclusive=(true|1)", url):
        msg = "a worker's processes cannot share memory: or an exclusive directory; use file: or kvorum://"
        raise ValueError(msg)
    if re.match(r"\W*file:", url):
        _import_server(url)
    _ = app.connection.url


def _import_server(url: str) -> None:
    try:
        load_service(parse(url).directory)
    except ModuleNotFoundError as problem:
        raise ValueError(str(problem)) from None


def _listen(address: str) -> socket.socket:
    host, _, port = address.rpartition(":")
    both = not host and socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if both or ":" in host else socket.AF_INET
    try:
        return socket.create_server((host.strip("[]"), int(port)), family=family, dualstack_ipv6=both)
    except (OSError, OverflowError, ValueError) as problem:
        msg = f"--health {address}: cannot listen there: {problem}"
        raise UsageError(msg) from None


class _Worker:
    def __init__(self, app: Tasks, settings: Settings, queues: list[str]) -> None:
        self._app, self._settings, self._queues = app, settings, queues
        self._grace: float | None = None
        """Set by a signal."""
        self._signal = ""
        self._tell: Callable[[], object] = lambda: None
        self._engine: Engine | None = None
        self._silent_s = 0.0

    def is_stopped(self) -> bool:
        return self._grace is not None

    def on_signal(self, number: int, _frame: object) -> None:
        """A second Ctrl-C ends the grace period. A second SIGTERM doesn't: some supervisors send two."""
        self._signal = signal.Signals(number).name
        self._grace = 0 if self._grace is not None and number == signal.SIGINT else self._settings.grace
        self._tell()

    async def run(self, db: AsyncDatabase, server: socket.socket) -> None:
        settings, loop = self._settings, asyncio.get_running_loop()
        cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
        slots = settings.concurrency or min(cpus, 8)
        children = Children(self._app, server, slots, settings.max_jobs, settings.lease * MARGIN / 2)
        engine = self._engine = Engine(
            self._app, db, children, queues=self._queues, ttl=settings.lease, schedules=not settings.no_schedules,
            async_slots=settings.async_concurrency,
        )  # fmt: skip
        children.broken.add_done_callback(lambda _: engine.stop(0))
        self._tell = partial(loop.call_soon_threadsafe, self._drain, engine)
        self._drain(engine)
        async with contextlib.AsyncExitStack() as undo:
            undo.push_async_callback(children.close)
            undo.callback(asyncio.create_task(self._greet(engine, slots)).cancel)
            await engine.run()
        if children.broken.done():
            msg = "the worker's fork server has died; start the worker again"
            raise KvorumError(msg)
        log.info("the worker has stopped")

    async def _greet(self, engine: Engine, slots: int) -> None:
        log.info("the worker connects; its process is %d", os.getpid())
        await engine.ready.wait()
        log.info("worker %s is ready; queues: %s; concurrency: %d", engine.id, ", ".join(engine.queues), slots)

    def _drain(self, engine: Engine) -> None:
        if self._grace is not None:
            ending.say(self._signal)
            log.info("the worker takes no more jobs; %d running have %g s to end", engine.running, self._grace)
            engine.stop(self._grace)

    # --- on the spare loop, which the program's code cannot block ---

    async def watch(
        self, loop: asyncio.AbstractEventLoop, probes: socket.socket | None, undo: contextlib.AsyncExitStack
    ) -> None:
        if probes is not None:
            undo.callback((await asyncio.start_server(self._answer, sock=probes)).close)
        undo.callback(asyncio.create_task(self._end_if_hung(loop)).cancel)

    async def _end_if_hung(self, loop: asyncio.AbstractEventLoop) -> None:
        """End the process if ``loop`` hangs. Time is counted in turns here, as the whole process may stand still."""
        while self._silent_s < _HUNG_S:
            self._silent_s += _HUNG_S / 30
            loop.call_soon_threadsafe(setattr, self, "_silent_s", 0)
            await asyncio.sleep(_HUNG_S / 30)
        frame = sys._current_frames().get(vars(loop)["_thread_id"])  # noqa: SLF001 - documented
        stack = "".join(traceback.format_stack(frame, 5)) if frame else "its thread has ended"
        ending.say(f"code that has blocked its parent for {_HUNG_S:g} s:\n{stack.rstrip()}")
        log_thread.flush()
        os._exit(1)

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer an HTTP probe. The worker is live also without the cluster: a restart would not bring that back."""
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.LimitOverrunError):
            async with asyncio.timeout(PROBE_S):
                path = re.match(rb"\S* ?([^ ?]*)", await reader.readuntil(b"\r\n\r\n"))
            is_ready = self._engine is not None and self._engine.connected and self._grace is None
            ready = "200 OK" if is_ready else "503 Service Unavailable"
            status = {b"/livez": "200 OK", b"/readyz": ready}.get(path[1] if path else b"", "404 Not Found")
            writer.write(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode())
