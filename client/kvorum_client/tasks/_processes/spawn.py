"""
How a worker's children come by the program: as forks of the parent's import, or each by an import of its own.

For the second way, ``spawn``, the fork server is a new interpreter that has only kvorum. Its first child imports the
program on trial, before the worker takes a job, and then waits for one.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import importlib
import logging
import math
import os
import selectors
import socket
import subprocess
import sys
import traceback
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.tasks._api.settings import UsageError
from kvorum_client.tasks._logging import logs
from kvorum_client.tasks._processes import channels, child, forker
from kvorum_client.tasks._processes.child import Messages
from kvorum_client.tasks._processes.inherited import Inherited, flush_files, has_process_lock, lost_threads
from kvorum_client.tasks._processes.program import traits
from kvorum_client.toolkit import never_own
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._api.settings import Settings
    from kvorum_client.tasks._processes.program import Program

TRIAL_S: Final = 120.0
"""How long ``auto`` waits for the trial. The import may wait for a lock that the parent's import has taken."""
SERVER: Final = "kvorum.embedded.shared"
"""Every process needs this module for a directory. Imported before the fork, it costs its time and memory once."""
_BOOT: Final = f"import sys; sys.path[:] = sys.argv[2:]; from {__name__} import main; main(int(sys.argv[1]))"

log: Final = logging.getLogger("kvorum")

is_child = False
"""Whether this process imports the program for a worker."""


class _TrialError(Exception):
    """Children cannot import the program; the text says why."""


@contextlib.contextmanager
def fork_server(
    app: Tasks, settings: Settings, program: Program | None, is_stopped: Callable[[], bool]
) -> Iterator[socket.socket]:
    """Set up the log, and run a fork server for the ``start_method``; gives its socket."""
    logs.set_up(settings.level)
    is_asked = settings.start_method == "spawn"
    why, shared = _against_fork() if settings.start_method == "auto" else ("--start-method is spawn" * is_asked, [])
    if why and program is None:
        msg = f"{why}, so each child must load the program itself: call work with load="
        msg += (
            '"module:name" of the app, as in work(app, settings, load="shop:app"), or with a function that returns it'
        )
        raise UsageError(msg)
    if settings.start_method == "auto" and sys.platform == "darwin":
        why = why or "a fork is not safe on macOS"
    if why:
        with contextlib.ExitStack() as undo:
            try:
                loadable = _loadable(app, program)
                log.info("%s, so each child imports the program itself", why)
                server = undo.enter_context(_spawned(loadable, settings.level))
                _try(server, traits(app), math.inf if is_asked else TRIAL_S, is_stopped)
            except _TrialError as problem:
                if is_asked:
                    msg = f"--start-method spawn: {problem}"
                    raise UsageError(msg) from None
                log.warning("%s, so a task may hang or fail. Children are forks all the same, because %s", why, problem)
            else:
                yield server
                return
    with _forked(app, shared) as server:
        yield server


def _loadable(app: Tasks, program: Program | None) -> Program:
    """What a spawned child loads. Raises `_TrialError` if the children must be forks."""
    if program is None:
        msg = "work has no load="
        raise _TrialError(msg)
    if has_process_lock([each.function for each in app.tasks.values()]):
        msg = "the import has made a lock or a value of multiprocessing, which only forks can share"
        raise _TrialError(msg)
    return program.with_names_of(app)


def _against_fork() -> tuple[str, list[channels.Channel]]:
    """Why a fork is not safe, or no text; and what forks must not share."""
    threads, shared, reasons = lost_threads(), channels.shared(), []
    if threads:
        reasons.append(f"has started threads ({', '.join(threads[:5])}), which a fork would lack")
    if names := [*dict.fromkeys(each.name for each in shared)]:
        reasons.append(f"has left open what forks would share ({', '.join(names[:5])})")
    return f"the program {', and '.join(reasons)}" if reasons else "", shared


@contextlib.contextmanager
def _forked(app: Tasks, shared: list[channels.Channel]) -> Iterator[socket.socket]:
    def live(line: socket.socket) -> None:
        channels.cut(shared)
        if birth := forker.serve(line):
            never_own()
            inherited.begin()
            child.serve(app, birth.line, birth.note)
            inherited.end()

    inherited = Inherited()
    pid, server = forker.start(live)
    try:
        with server:
            yield server
    finally:
        with contextlib.suppress(ChildProcessError):  # SIGCHLD is ignored
            os.waitpid(pid, 0)


@contextlib.contextmanager
def _spawned(program: Program, level: str) -> Iterator[socket.socket]:
    ours, theirs = forker.socket_pair()
    flags: list[str] = vars(subprocess)["_args_from_interpreter_flags"]()
    command = [sys.executable, *flags, "-c", _BOOT, str(theirs.fileno()), *program.path]
    how: dict[str, Any] = {"cwd": program.directory, "env": program.variables, "pass_fds": [theirs.fileno()]}
    with theirs, forker.stops_blocked():
        process = subprocess.Popen(command, start_new_session=True, **how)  # noqa: S603 - this interpreter
    with process, ours:
        with contextlib.suppress(ConnectionError):  # the trial learns of that
            ours.sendall(Messages.pack(0, (program, level, SERVER in sys.modules)))
            ours.recv(1)
        yield ours


def _try(server: socket.socket, wanted: dict[str, object], most_s: float, is_stopped: Callable[[], bool]) -> None:
    """Wait until the first child has imported the program, and compare what it has got."""
    ours, theirs = forker.socket_pair()
    messages, answers, deadline = Messages(ours), list[tuple[int, Any]](), monotonic() + most_s
    with ours, selectors.DefaultSelector() as selector:
        selector.register(ours, selectors.EVENT_READ)
        try:
            with theirs:
                socket.send_fds(server, [forker.ORDER.pack(forker.SPARE)], [theirs.fileno(), ours.fileno()])
            while not answers:
                if is_stopped():
                    return
                if monotonic() > deadline:
                    msg = f"a second import of the program has not ended within {most_s:g} s"
                    raise _TrialError(msg)
                answers = messages.read() if selector.select(0.1) else []
        except EOFError, ConnectionError:
            answers = [(0, "its process has died")]
    if isinstance(found := answers[0][1], str):
        msg = f"a second import of the program fails: {found}"
        raise _TrialError(msg)
    if others := [name for name in wanted if wanted[name] != found[name]]:
        msg = f"a second import of the program gives other {' and '.join(others)}"
        raise _TrialError(msg)


def main(descriptor: int) -> None:
    """Be the fork server in a new interpreter. Each child returns from here, and so exits as any script does."""
    global is_child
    line = socket.socket(fileno=descriptor)
    line.setblocking(True)  # the sockets of a parent with gevent never are
    messages, orders = Messages(line), list[tuple[int, Any]]()
    while not orders:
        orders = messages.read()
    program, level, needs_server = orders[0][1]
    if needs_server:
        importlib.import_module(SERVER)
    gc.freeze()
    line.sendall(b"!")
    if (birth := forker.serve(line)) is None:
        return
    is_child, line = True, birth.line
    line.setblocking(True)
    never_own()
    logs.name_jobs()
    atexit.register(flush_files)  # first, so that it runs last
    try:
        app = program.load()
    except BaseException:
        if not birth.is_spare:
            raise
        line.sendall(Messages.pack(0, traceback.format_exc().strip()))
        return
    if birth.is_spare:
        with line:
            line.sendall(Messages.pack(0, traits(app)))
            line = socket.socket(fileno=socket.recv_fds(line, 1, 1)[1][0])
    logs.set_up(level)
    forker.let_stops_pass()  # the import may have taken them
    try:
        child.serve(app, line, birth.note)
    except BaseException:  # noqa: BLE001 - a crash: the jobs must not wait for threads and exit handlers
        traceback.print_exc()
        os._exit(1)
