"""``kvorum lock``: runs a command in a process group of its own, of which nothing outlives the lock."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from kvorum.cli._times import as_time
from kvorum.cli.declare import Parser, command, typed_in
from kvorum.cli.notation import read_key
from kvorum.cli.output import client_errors, fail, note, say_waiting, usage_error
from kvorum.cli.target import Target, target_from, url_option
from kvorum.core.exit_codes import ExitCode
from kvorum_client import InvalidRequestError, KvorumError, LeaseLostError
from kvorum_client.database.locks.aio import LOCK

if TYPE_CHECKING:
    from kvorum_client.database import AsyncDatabase, AsyncLock

PASSED_ON: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGWINCH,
)

GUARD: Final = 'read group || exit; read done || kill -s KILL -- "-$group"'
"""A shell that kills the command if its input ends unannounced: this process was killed, and renews nothing."""

LOOK_S: Final = 0.02
"""How often it is asked whether a group has ended; nothing tells."""

ASK_S: Final = 1.0
"""How long a message may wait for its details."""

CANNOT_RUN, NOT_FOUND, BY_SIGNAL = 126, 127, 128
"""Exit codes, as shells have them."""


FORM = "kvorum lock NAME [OPTIONS] -- COMMAND"


class LockCommand(Parser):
    """Runs exactly what follows ``--``: no word of the command is taken for an option or for the name."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Refuse a line on which that is in doubt."""
        if ctx.resilient_parsing:  # a shell asks for completions
            return super().parse_args(ctx, args)
        command = args[args.index("--") + 1 :] if "--" in args else None
        asks_for_help = not set(ctx.help_option_names).isdisjoint(args)
        if command is None and (not asks_for_help or typed_in(self, ctx, args).get("command")):
            usage_error(f"write -- before the command: {FORM}")
        typed = typed_in(self, ctx, args)
        if command is not None and (list(typed.get("command") or ()) != command or not typed.get("name")):
            usage_error(f"write one name, which is not empty, before --: {FORM}")
        return super().parse_args(ctx, args)


@command(
    "lock",
    target_from(url_option("The database, as for kvorum.connect.", required=True)),
    LockCommand,
)
def lock(
    target: Target,
    name: Annotated[str, typer.Argument(help="The name of the lock, as programs write it: a string or a tuple.")],
    command: Annotated[list[str], typer.Argument(help="The program and its arguments, after --.")],
    ttl: Annotated[
        float, typer.Option("--ttl", help="Seconds until the lock expires if its holder dies.", **as_time(least=1))
    ] = 10.0,
    wait: Annotated[
        float | None,
        typer.Option(
            "--wait",
            help="Seconds to wait for the lock. With 0, take the lock only if it is free. Default: wait forever.",
            **as_time(least=0),
        ),
    ] = None,
    kill_after: Annotated[
        float,
        typer.Option(
            "--kill-after", help="Seconds from SIGTERM to SIGKILL when the command must end.", **as_time(least=0)
        ),
    ] = 1.0,
) -> None:
    """
    Run a command while holding a lock, and exit with the command's exit code.

    The command finds its fencing token in KVORUM_LOCK_TOKEN. If the lock is lost, the command and its children are
    stopped.
    """
    if not command[0]:
        usage_error(f"the command after -- is empty: {FORM}")
    try:
        key = read_key(name)
    except ValueError as problem:
        usage_error(str(problem))
    if target.address and not target.address.endpoints and target.address.directory is None:
        usage_error("a lock on memory: keeps nobody out, since each program gets a database of its own")

    async def connected() -> int:
        async with target.database(own=False) as db:
            try:
                lock = db.lock(key, ttl=ttl, timeout=wait)
            except (InvalidRequestError, TypeError, ValueError) as problem:
                usage_error(str(problem))
            return await _Run(command, kill_after).under(db, lock, tell=wait != 0 and sys.stderr.isatty())

    with client_errors():
        code = asyncio.run(connected())
    raise typer.Exit(code)  # not SystemExit, whose codes are taken for kvorum's own


async def _holder(lock: AsyncLock) -> str | None:
    with contextlib.suppress(KvorumError, TimeoutError):
        if holder := await asyncio.wait_for(lock.holder(), ASK_S):
            name = str(holder.name)
            return name if name.isprintable() else repr(name)
    return None


class _Run:
    """One command, from the wait for its lock to the end of its last process."""

    def __init__(self, command: list[str], kill_after_s: float) -> None:
        self._command = command
        self._kill_after_s = kill_after_s
        self._group: int | None = None
        self._waiting = asyncio.current_task()
        """What a signal cancels, until the lock is held."""
        self._signal = 0
        """Which one that was."""
        self._code: int | None = None

    async def under(self, db: AsyncDatabase, lock: AsyncLock, *, tell: bool) -> int:
        loop = asyncio.get_running_loop()
        for number in PASSED_ON:
            if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup; the command inherits that
                loop.add_signal_handler(number, self._on_signal, number)
        # Stopped, this process would lose the lock while the command goes on.
        loop.add_signal_handler(signal.SIGTSTP, note, "a command that holds a lock cannot be suspended")
        try:
            if tell and (holder := await _holder(lock)):
                say_waiting(f"the lock is held by {holder}")
            async with lock:
                self._waiting = None
                await self._run(lock.token)
        except asyncio.CancelledError:
            return BY_SIGNAL + self._signal
        except TimeoutError as problem:
            self._waiting = None
            if str(problem) == LOCK.taken:
                holder = await _holder(lock)
                fail("somebody else holds the lock" + (f": {holder}" if holder else ""), ExitCode.LOCK_BUSY)
            await db.client.ping(timeout_s=ASK_S)  # its error names the nodes, and what is wrong with them
            fail(str(problem), ExitCode.NO_CLUSTER)
        except LeaseLostError as problem:
            fail(f"the lock was lost, and the command has ended: {problem}", ExitCode.LOCK_LOST)
        except KvorumError as problem:
            if self._code is None:
                raise
            note(f"the lock stays taken until its ttl is over: {problem}")
        assert self._code is not None
        return self._code

    def _on_signal(self, number: int) -> None:
        if self._group is not None:
            self._send(number)
        elif number != signal.SIGWINCH:
            self._signal = number
            if self._waiting is not None:
                self._waiting.cancel()

    def _send(self, number: int) -> bool:
        """Signal the command and its children; returns whether any of them is there."""
        assert self._group is not None
        try:
            os.killpg(self._group, number)
        except ProcessLookupError, PermissionError:
            return False
        return True

    async def _run(self, token: int) -> None:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if a parent has left it ignored, every exit code reads as 0
        # Sessions, not only groups: a group in the background is stopped when it reads the terminal.
        with subprocess.Popen(  # noqa: ASYNC220 - returns at once
            ["/bin/sh", "-c", GUARD], stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, start_new_session=True
        ) as guard:
            assert guard.stdin is not None
            pipe = guard.stdin.fileno()
            try:
                child = subprocess.Popen(  # noqa: ASYNC220 - no signal and no loss of the lock may come in between
                    self._command,
                    env=os.environ | {"KVORUM_LOCK_TOKEN": str(token)},
                    close_fds=False,  # those of `3<file` and `<(...)`; this process's own are not inherited
                    start_new_session=True,
                    preexec_fn=lambda: os.write(pipe, b"%d\n" % os.getpid()),  # noqa: PLW1509 - it never runs unguarded
                )
            except OSError as problem:
                program = self._command[0]
                hint = "; a line for a shell goes after -- sh -c" if " " in program or "=" in program else ""
                note(f"{program}: {problem.strerror}{hint}")
                self._code = NOT_FOUND if isinstance(problem, FileNotFoundError) else CANNOT_RUN
                return
            self._group = child.pid
            ended = asyncio.get_running_loop().run_in_executor(None, child.wait)
            try:
                code = await asyncio.shield(ended)
                self._code = code if code >= 0 else BY_SIGNAL - code
            finally:
                await self._end_group()
                os.write(pipe, b"done\n")

    async def _end_group(self) -> None:
        try:
            self._send(signal.SIGTERM)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._kill_after_s):
                    while self._send(0):  # noqa: ASYNC110 - see LOOK_S
                        await asyncio.sleep(LOOK_S)
        finally:
            self._send(signal.SIGKILL)
