"""The ``kvorum`` command: begin reading at `commands`, which lists the commands and their modules."""

from __future__ import annotations

import os
import signal
import sys
import warnings
from typing import Final, NoReturn

from kvorum.cli import _collector
from kvorum.core.exit_codes import ExitCode

_COMMANDS_OF_EXTRA_CLI: Final = frozenset({"get", "set", "delete", "range", "watch", "status"})


def main() -> None:
    """Run the command line; ends the process with its exit code."""
    _collector.pause()
    _prepare_signals()
    _prepare_output()
    try:
        from kvorum.cli.commands import app

        try:
            app(prog_name="kvorum")
        finally:
            sys.stdout.flush()
    except ImportError as problem:
        _go_on_without(problem)
    except KeyboardInterrupt:
        raise SystemExit(ExitCode.INTERRUPTED) from None
    except RuntimeError as problem:  # `threading` raises it if an interrupt hits the wait for a lock
        if not isinstance(problem.__context__, KeyboardInterrupt):
            raise
        raise SystemExit(ExitCode.INTERRUPTED) from None
    except BrokenPipeError:
        _end(None)
    except OSError as problem:
        _end(f"{problem.filename or 'the output cannot be written'}: {problem.strerror or problem}")


def _prepare_signals() -> None:
    """Set handlers before the imports, which take seconds on a busy machine."""
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, _terminate)
    if sys.argv[1:2] in (["serve"], ["archive"]):
        from kvorum.app.signals import take_signals

        take_signals()


def _prepare_output() -> None:
    """Let any text and any warning be printed."""
    if sys.stdout is None:  # the caller has closed it: drop the output
        sys.stdout = open(os.devnull, "w", encoding="utf-8")  # noqa: PTH123, SIM115 - stays open to the end
    sys.stdout.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
    # What the client warns a program of is one line for a user.
    warnings.formatwarning = lambda message, *_, **__: f"kvorum: {message}\n"


def _go_on_without(problem: ImportError) -> NoReturn:
    """Run a worker, which needs no extra, or say which extra is missing."""
    if problem.name is None and isinstance(problem.__cause__, ModuleNotFoundError):  # the client names the extra
        _end(str(problem))
    if not isinstance(problem, ModuleNotFoundError) or problem.name is None or problem.name.startswith("kvorum"):
        raise problem
    if problem.name == "typer" and sys.argv[1:2] == ["worker"]:
        from kvorum_client.tasks import worker

        _collector.resume()
        raise SystemExit(worker.main(sys.argv[2:])) from None
    cli_is_enough = problem.name in {"rich", "typer"} and not _COMMANDS_OF_EXTRA_CLI.isdisjoint(sys.argv[1:2])
    extra = "'.[cli]'" if cli_is_enough else "'.[server]' (needs exactly Python 3.14)"
    _end(f"{problem.name} is not installed; the command needs it: in kvorum's source, run pip install {extra}")


def _terminate(number: int, _frame: object) -> NoReturn:
    """
    End as any other process does at a signal, until the command sets a handler of its own.

    The kernel drops a signal for which process 1 of a container has no handler.
    """
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)  # ends a forked child, which has inherited this handler
    os._exit(128 + number)


def _end(message: str | None) -> NoReturn:
    """End with exit code 1, and with a message if there is one."""
    # Drop what is still in the output buffer: the interpreter would try to write it again, and print an error.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    if message is not None:
        print(f"kvorum: {message}", file=sys.stderr)
    raise SystemExit(ExitCode.FAILED)
