"""A worker as a program: its options, its signals, its log and its probes. `work` runs one."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import dataclasses
import importlib
import logging
import os
import pkgutil
import re
import signal
import socket
import sys
import traceback
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from kvorum_client.database import KvorumError
from kvorum_client.recipes.queue import must_be_name
from kvorum_client.tasks import child, forker
from kvorum_client.tasks.app import Tasks
from kvorum_client.tasks.children import Children
from kvorum_client.tasks.engine import MARGIN, QUEUES_MAX, Engine
from kvorum_client.tasks.running import current_job
from kvorum_client.toolkit import LEASE_TTL, Bridge, check_url

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from kvorum_client.database import AsyncDatabase

ABOUT: Final = "Run the tasks and schedules of a program until SIGTERM."
TARGET: Final = "MODULE:NAME of a kvorum.Tasks, as in shop.tasks:app."
LEVELS: Final = ("debug", "info", "warning", "error")
LOG_FORMAT: Final = "%(asctime)s %(levelname)s %(name)s [%(kvorum_job)s] %(message)s"
PROBE_S: Final = 5.0

log: Final = logging.getLogger("kvorum")


class UsageError(ValueError):
    """A worker cannot start like this; the text says why."""


def _option(default: Any, text: str, *, short: str = "", within: tuple[float, float] | None = None) -> Any:
    return dataclasses.field(default=default, metadata={"help": text, "short": short.split(), "within": within})


@dataclasses.dataclass(frozen=True)
class Settings:
    """Each field is an option of the command, and has the type of its default."""

    queue: Sequence[str] = _option((), "Take this queue; may be repeated. Default: all that tasks name.", short="-q")
    concurrency: int = _option(0, "Blocking jobs at once. 0: one for each CPU, up to 8.", short="-c", within=(0, 200))
    async_concurrency: int = _option(100, "Async jobs at once.", within=(1, 1000))
    max_jobs: int = _option(0, "Replace a child process after so many jobs. 0: never.", within=(0, 10**9))
    grace: float = _option(20.0, "Seconds that running jobs get after SIGTERM.", within=(0, 10**9))
    lease: float = _option(10.0, "Seconds until the jobs of a dead worker come back.", within=LEASE_TTL[:2])
    no_schedules: bool = _option(False, "Leave the schedules to other workers.")
    health: str = _option("", "Answer /livez and /readyz on this PORT or HOST:PORT.")
    log_level: str = _option("info", f"One of {', '.join(LEVELS)}.")

    def __post_init__(self) -> None:
        for each in dataclasses.fields(self):
            value, within = getattr(self, each.name), each.metadata["within"]
            if within and not within[0] <= value <= within[1]:
                msg = f"{flags(each)[0]} must be from {within[0]:,} to {within[1]:,}, not {value}"
                raise UsageError(msg)
        if self.log_level.lower() not in LEVELS:
            msg = f"--log-level is one of {', '.join(LEVELS)}, not {self.log_level!r}"
            raise UsageError(msg)

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> Self:
        """From what a parser has found, among which others may be."""
        return cls(**{f.name: options[f.name] for f in dataclasses.fields(cls) if options.get(f.name) is not None})


def flags(option: dataclasses.Field[Any]) -> list[str]:
    """How a field of `Settings` is written on a command line."""
    return [f"--{option.name.replace('_', '-')}", *option.metadata["short"]]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options, for `Settings.of`."""
    actions: dict[type, dict[str, Any]] = {tuple: {"action": "append"}, bool: {"action": "store_true"}}
    for each in dataclasses.fields(Settings):
        kind, text = type(each.default), each.metadata["help"] + f" Default: {each.default}." * bool(each.default)
        parser.add_argument(*flags(each), help=text, **actions.get(kind, {"type": kind}))


def load(target: str) -> Tasks:
    """Import ``module:app``, also from the working directory."""
    name, _, attribute = target.partition(":")
    if not re.fullmatch(r"\w+(\.\w+)*:\w+(\.\w+)*", target) or name.endswith(".py"):
        msg = f"{target!r} is not {TARGET} Write the module as for import, without .py"
        raise UsageError(msg)
    sys.path.insert(0, os.getcwd())  # noqa: PTH109 - a string
    try:
        module = importlib.import_module(name)
    except ModuleNotFoundError as problem:
        if not f"{name}.".startswith(f"{problem.name}."):
            raise
        msg = f"there is no module {problem.name!r} in {sys.path[0]} or on Python's path"
        raise UsageError(msg) from None
    with contextlib.suppress(AttributeError):
        if isinstance(app := pkgutil.resolve_name(target), Tasks):
            return app
    others = [f"{name}:{key}" for key, value in vars(module).items() if issubclass(type(value), Tasks)]
    msg = f"{name} has no kvorum.Tasks named {attribute!r}" + f"; try {' or '.join(others)}" * bool(others)
    raise UsageError(msg)


def command(target: str, options: Mapping[str, Any]) -> int:
    """Be ``kvorum worker``; returns the exit code, or raises what the client does."""
    try:
        settings = Settings.of(options)
        try:
            app = load(target)
        except UsageError:
            raise
        except Exception:  # noqa: BLE001 - the program's own
            sys.stderr.write(f"{traceback.format_exc()}kvorum: {target} cannot be imported\n")
            return 1
        work(app, settings)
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


def work(app: Tasks, settings: Settings) -> None:
    """
    Be a worker until SIGTERM or SIGINT. Call it in the main thread, with no connection open that a fork must not share.

    Raises:
        UsageError: The settings or the app's database do not fit.
        KvorumError: No waiting can mend it, as with missing rights.
    """
    queues = _checked(app, settings)
    _log_jobs(settings.log_level.upper())
    worker = _Worker(app, settings, queues)
    with contextlib.ExitStack() as undo:
        for number in forker.STOPS:
            undo.callback(signal.signal, number, signal.signal(number, worker.on_signal))
        pid, server = forker.start(partial(child.serve, app))
        undo.callback(_wait, pid)
        undo.enter_context(server)
        probes = undo.enter_context(_listen(settings.health)) if settings.health else None
        bridge = Bridge(app.db)
        bridge.call(worker.run(bridge.db, server, probes))


def _wait(pid: int) -> None:
    with contextlib.suppress(ChildProcessError):  # SIGCHLD is ignored
        os.waitpid(pid, 0)


def _checked(app: Tasks, settings: Settings) -> list[str]:
    """The queues to take."""
    named = [task.options.queue for task in app.tasks.values()] + [each.queue for each in app.schedules.values()]
    queues = [name for each in settings.queue for name in each.split(",")] or named or ["default"]
    source = app.connection.source
    try:
        if source is None or isinstance(source, str):
            check_url(source)
            url = (source or os.environ["KVORUM_URL"]).lower()
            if re.search(r"^\W*memory:|[?&]exclusive=(true|1)", url):
                msg = "a worker's processes cannot share memory: or an exclusive directory; use file: or kvorum://"
                raise ValueError(msg)
            if re.match(r"\W*file:", url):
                _import_server()
        else:
            _ = app.db
        if len(queues := [*dict.fromkeys(map(must_be_name, queues))]) > QUEUES_MAX:
            msg = f"a worker takes up to {QUEUES_MAX} queues, not {len(queues)}"
            raise ValueError(msg)
    except (TypeError, ValueError) as problem:
        raise UsageError(str(problem)) from None
    return queues


def _import_server() -> None:
    """Every process needs it for a directory. Imported before the fork, it costs its time and memory once."""
    try:
        importlib.import_module("kvorum.embedded.shared")
    except ModuleNotFoundError as problem:
        msg = f"file: needs the whole of kvorum ({problem}): pip install 'kvorum[server]'"
        raise ValueError(msg) from None


def _listen(address: str) -> socket.socket:
    host, _, port = address.rpartition(":")
    both = not host and socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if both or ":" in host else socket.AF_INET
    try:
        return socket.create_server((host.strip("[]"), int(port)), family=family, dualstack_ipv6=both)
    except (OSError, OverflowError, ValueError) as problem:
        msg = f"--health {address}: cannot listen there: {problem}"
        raise UsageError(msg) from None


def _log_jobs(level: str) -> None:
    """Give every record the id of its job, and log to stderr unless the program has set up logging."""
    make = logging.getLogRecordFactory()

    def with_job(*arguments: Any, **options: Any) -> logging.LogRecord:
        record, job = make(*arguments, **options), current_job()
        record.kvorum_job = job.id if job else "-"
        return record

    logging.setLogRecordFactory(with_job)
    logging.basicConfig(level=level, format=LOG_FORMAT)
    log.setLevel(level)


class _Worker:
    def __init__(self, app: Tasks, settings: Settings, queues: list[str]) -> None:
        self._app, self._settings, self._queues = app, settings, queues
        self._grace: float | None = None
        """Set by a signal."""
        self._tell: Callable[[], object] = lambda: None

    def on_signal(self, number: int, _frame: object) -> None:
        """A second Ctrl-C ends the grace period. A second SIGTERM doesn't: some supervisors send two."""
        self._grace = 0 if self._grace is not None and number == signal.SIGINT else self._settings.grace
        self._tell()

    async def run(self, db: AsyncDatabase, server: socket.socket, probes: socket.socket | None) -> None:
        settings, loop = self._settings, asyncio.get_running_loop()
        cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
        slots = settings.concurrency or min(cpus, 8)
        children = Children(self._app, server, slots, settings.max_jobs, settings.lease * MARGIN / 2)
        engine = Engine(
            self._app, db, children, queues=self._queues, ttl=settings.lease, schedules=not settings.no_schedules,
            async_slots=settings.async_concurrency,
        )  # fmt: skip
        children.broken.add_done_callback(lambda _: engine.stop(0))
        self._tell = partial(loop.call_soon_threadsafe, self._drain, engine)
        self._drain(engine)
        async with contextlib.AsyncExitStack() as undo:
            undo.push_async_callback(children.close)
            if probes is not None:
                undo.callback((await asyncio.start_server(partial(self._answer, engine), sock=probes)).close)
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
            log.info("the worker takes no more jobs; %d running have %g s to end", engine.running, self._grace)
            engine.stop(self._grace)

    async def _answer(self, engine: Engine, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """It lives while its loop answers, also without the cluster: a restart would not bring that back."""
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.LimitOverrunError):
            async with asyncio.timeout(PROBE_S):
                path = re.match(rb"\S* ?([^ ?]*)", await reader.readuntil(b"\r\n\r\n"))
            ready = "200 OK" if engine.connected and self._grace is None else "503 Service Unavailable"
            status = {b"/livez": "200 OK", b"/readyz": ready}.get(path[1] if path else b"", "404 Not Found")
            writer.write(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode())
