"""
Starts `python -m kvorum`, `python -c PROGRAM` and scripts in milliseconds: a server has imported everything, and forks.

Imports are most of what a node, a command or a program costs a test. The process is a real one, with its own id,
directory, environment and streams. Only its parent differs, so the exit code comes by a socket. Each way of calling
Python, such as that of an earlier release, has a server of its own. A process is killed when its socket is closed.
"""

from __future__ import annotations

import ast
import atexit
import builtins
import contextlib
import dataclasses
import gc
import importlib
import os
import pkgutil
import re
import runpy
import select
import shlex
import signal
import socket
import subprocess
import sys
import threading
import warnings
import weakref
from functools import cache
from pathlib import Path
from types import ModuleType

KVORUM = [sys.executable, "-m", "kvorum"]
PACKAGES = (
    "kvorum.cli",
    "kvorum.app",
    "kvorum.backup",
    "kvorum.console",
    "kvorum.embedded",
    "kvorum.integrity",
    "kvorum.queue_metrics",
    "kvorum.rebuild",
    "kvorum.restore",
    "kvorum.security",
    "kvorum_client",
)
IMPORTED = (
    "_strptime",
    "aiohttp.web",
    "cryptography.x509",
    "encodings.idna",
    "importlib.resources.readers",
    "kvorum.observe.http",
    "kvorum.observe.metering",
    "kvorum.storage.rocksdict_engine",
    "kvorum.raft.machine",
    "kvorum_client._connections.structs",
    "prometheus_client.core",
    "pydantic.type_adapter",
    "rich.console",
    "rich.table",
    "typer._adapters",
    "typer._click.decorators",
)
"""Beside the modules of `PACKAGES`: what they import late."""
AS_THE_COMMAND = "; import runpy; runpy.run_module('kvorum', run_name='__main__')"
"""The end of a program that changes something, and then is the command."""
MESSAGE_BYTES = 1 << 18
STATUS_S = 10.0
READ_AT_START = ("PATH", "PYTHON", "LANG", "LC_", "TZ", "LD_", "SSL_", "TMPDIR", "TERM", "NO_COLOR", "FORCE_COLOR")
"""How the variables begin by which Python or a library sets itself up. Each set of their values has its own server."""
enabled = True
"""False during a test with the marker `fresh_interpreter`."""
_starting = threading.Lock()


def spawn(command, *, env=None, stdin=subprocess.DEVNULL, **options):
    """As `subprocess.Popen`: forked if a server can stand in for the command, else executed."""
    command, env = [*map(os.fspath, command)], dict(os.environ if env is None else env)
    return (Forked if enabled and _interpreter(command) else subprocess.Popen)(command, env=env, stdin=stdin, **options)


def run(command, *, input=None, text=True, **options):  # noqa: A002 - as in subprocess
    """As `subprocess.run`, with the output captured."""
    pipe = subprocess.PIPE
    with spawn(command, stdin=pipe, stdout=pipe, stderr=pipe, text=text, **options) as process:
        try:
            stdout, stderr = process.communicate(input)
        finally:
            process.kill()
    return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)


def kvorum_with(module, **constants):
    """The command, with other values for constants of one of its modules."""
    change = f"import {module} as module; vars(module).update({constants!r})"
    return [sys.executable, "-c", change + AS_THE_COMMAND]


def hasty(program=KVORUM):
    """The command of a release, whose only node does not listen for other nodes for seconds at each start."""
    change = "from kvorum.cluster import birth, sole_voter; birth.ALONE_PATIENCE_S = sole_voter.ALONE_PATIENCE_S = 0"
    return [*program[:-2], "-c", change + AS_THE_COMMAND]


def for_a_shell():
    """Commands after which Bash has `kvorum` and `python` forked, and the sockets that it must inherit for that."""
    if not enabled:
        return "", []
    server = _server((sys.executable,), _read_at_start(os.environ)).fileno()
    python = shlex.join([sys.executable, "-IS", str(Path(__file__).with_name("fork_client.py")), str(server)])
    return shlex.join(["alias", f"python={python}", f"kvorum={python} -m kvorum"]) + "\n", [server]


def _read_at_start(env):
    return frozenset(item for item in env.items() if item[0].startswith(READ_AT_START))


def _interpreter(command):
    """The words that call Python, if `-m kvorum`, `-c`, a filter of warnings, or a script in its directory follows."""
    if command[0] == sys.executable and re.fullmatch(r"-W\w+:[^:]*:\w+|\w+\.py", "".join(command[1:2])):
        return (sys.executable,)
    if command[0] in {sys.executable, "env"}:
        for at, word in enumerate(command):
            if word == "-c" or command[at : at + 2] == KVORUM[1:]:
                return tuple(command[:at])
    return ()


@cache
def _server(interpreter, variables):
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [*interpreter, "-P", __file__]
        process = subprocess.Popen(command, stdin=theirs, stdout=theirs, env=dict(variables))  # unseekable, as pipes
    atexit.register(lambda: (ours.close(), process.kill(), process.wait()))
    return ours


class Forked(subprocess.Popen):
    """A child of a server. Of the options only the streams, `env` and `cwd` count."""

    def _execute_child(self, command, _executable, _preexec, _close, _pass, cwd, env, _info, _flags, _shell, *more):
        pipes, interpreter = more[:6], _interpreter(command)
        streams = [own if given == -1 else given for own, given in enumerate((pipes[0], pipes[3], pipes[5]))]
        early = _read_at_start(env)
        late = dict(env.items() - early)
        request = ascii([command[len(interpreter) :], late, str(Path(cwd or ".").absolute())]).encode()
        self._line, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        weakref.finalize(self, self._line.close)  # in a cycle, the socket's own finalizer could come first, and warn
        with theirs, _starting:
            socket.send_fds(_server(interpreter, early), [request], [theirs.fileno(), *streams])
        self._close_pipe_fds(*pipes)
        self.pid = int(self._line.recv(32))

    def __del__(self):
        """The server reaps the child."""

    def _look(self, seconds):
        readable = select.poll()
        readable.register(self._line, select.POLLIN)
        if self.returncode is None and readable.poll(None if seconds is None else max(0, seconds) * 1000):
            self.returncode = int(self._line.recv(32, socket.MSG_PEEK))  # another thread may be waiting too
        return self.returncode

    def poll(self):
        return self._look(0)

    def wait(self, timeout=None):
        if self._look(timeout) is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode


def _import_everything():
    tops = [importlib.import_module(name) for name in ("kvorum", "kvorum_client")]
    own = [f"{top.__name__}.{each.name}" for top in tops for each in pkgutil.iter_modules(top.__path__)]
    for name in (*PACKAGES, *IMPORTED):
        if name.startswith(("kvorum.", "kvorum_client.")) and not name.startswith(tuple(own)):
            continue  # an editable install would give an earlier release today's package
        with contextlib.suppress(ModuleNotFoundError):  # an earlier release lacks some modules
            package = importlib.import_module(name)
            for module in pkgutil.iter_modules(package.__path__) if name in PACKAGES else ():
                if module.name not in {"pytest_plugin", "backends", "telemetry"}:
                    importlib.import_module(f"{name}.{module.name}")
    assert len([*Path("/proc/self/task").iterdir()]) == 1, "a fork would lose threads"
    typer, commands = sys.modules["typer.main"], sys.modules["kvorum.cli.commands"]
    typer.get_command = cache(typer.get_command)
    dict(typer.get_command(commands.app).commands)  # builds the parser of each command


def _wait_longer_for_statuses():
    """A command counts a node as unreachable after a second. On a busy machine, a TLS handshake can take as long."""
    nodes = sys.modules.get("kvorum.cli.nodes")
    if nodes is None or Path(nodes.__file__).resolve().parents[2] != Path(__file__).resolve().parents[2]:
        return  # an earlier release
    usual_client = nodes.KvorumClient

    def patient_client(*arguments, **options):
        client = usual_client(*arguments, **options)
        client.caller.settings = dataclasses.replace(client.caller.settings, status_timeout_s=STATUS_S)
        return client

    nodes.KvorumClient = patient_client
    nodes.CONNECT_TIMEOUT_S = STATUS_S


def _serve():
    """Fork for each request until the tests end. Returns only in a new process: what follows `python` in its call."""
    requests, lines, (woken, wake) = socket.socket(fileno=os.dup(0)), {}, socket.socketpair()
    wake.setblocking(False)
    signal.set_wakeup_fd(wake.fileno())
    signal.signal(signal.SIGCHLD, lambda *_: None)
    while True:
        readable = select.select([requests, woken, *lines.values()], [], [])[0]
        for pid in [pid for pid, line in lines.items() if line in readable]:  # whoever asked for it is gone
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
            lines.pop(pid).close()
        if woken in readable:
            woken.recv(4096)
            while lines and (ended := os.waitpid(-1, os.WNOHANG))[0]:
                with lines.pop(ended[0]) as line, contextlib.suppress(OSError):
                    line.send(b"%d" % os.waitstatus_to_exitcode(ended[1]))
        if requests not in readable:
            continue
        request, files, _, _ = socket.recv_fds(requests, MESSAGE_BYTES, 4)
        if not request:
            os._exit(0)
        line, streams = socket.socket(fileno=files[0]), files[1:]
        if not (pid := os.fork()):
            break
        lines[pid] = line
        with contextlib.suppress(OSError):
            line.send(b"%d" % pid)
        for stream in streams:
            os.close(stream)
    signal.set_wakeup_fd(-1)
    for each in (requests, woken, wake, line, *lines.values()):
        each.close()
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    words, environment, directory = ast.literal_eval(request.decode())
    os.environ.update(environment)
    os.chdir(directory)
    if environment.get("PYTHONUNBUFFERED"):  # a shell has exported it
        sys.stdout.reconfigure(line_buffering=True)
    return words


def _run_program():
    """That of `-c`, or a file."""
    program = sys.modules["__main__"] = ModuleType("__main__")
    if sys.argv[0] == "-c":
        sys.path.insert(0, "")
        exec(sys.argv.pop(1), vars(program))
    else:
        file = Path(sys.argv[0]).absolute()
        program.__file__ = str(file)
        sys.path.insert(0, str(file.parent))
        exec(compile(file.read_bytes(), file, "exec"), vars(program))


def _main():
    """
    Serve; in each new process, run its command or program.

    A command ends after its threads and exit handlers, without freeing its modules: that would copy all of the server's
    memory. A program ends as in any interpreter.
    """
    codes = []
    atexit.register(lambda: codes and (sys.stdout.flush(), sys.stderr.flush(), os._exit(codes[0])))
    _import_everything()
    _wait_longer_for_statuses()
    gc.freeze()
    sys.argv = _serve()
    if sys.argv[0].startswith("-W"):
        sys.warnoptions.append(sys.argv.pop(0).removeprefix("-W"))
        action, message, category = sys.warnoptions[-1].split(":")
        warnings.filterwarnings(action, re.escape(message), getattr(builtins, category))
    is_command = sys.argv[0] == "-m" or (sys.argv[0] == "-c" and sys.argv[1].endswith(AS_THE_COMMAND))
    try:
        if sys.argv[0] == "-m":
            runpy.run_module(sys.argv.pop(1), run_name="__main__")
        else:
            _run_program()
    except SystemExit as end:
        codes += [end.code] if is_command and isinstance(end.code, int) else []
        raise


if __name__ == "__main__":
    _main()
