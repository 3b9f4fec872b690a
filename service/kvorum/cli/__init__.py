"""The ``kvorum`` command: begin reading at `commands`, which lists the commands and their modules."""

from __future__ import annotations

import os
import signal
import sys
import warnings
from typing import Final, NoReturn

from kvorum.cli import _collector
from kvorum.core.exit_codes import ExitCode

_COMMANDS_OF_NODE: Final = frozenset({"demo", "serve"})
_COMMANDS_OF_EXTRA_SERVER: Final = frozenset(
    {"archive", "certificates", "check", "check-config", "console", "export", "history", "snapshot"}
)
"""The extra ``cli`` is enough for all others."""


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
    if _is_advice(problem):
        _end(str(problem))
    if not isinstance(problem, ModuleNotFoundError) or problem.name is None or problem.name.startswith("kvorum"):
        raise problem
    if problem.name == "typer" and sys.argv[1:2] == ["worker"]:
        from kvorum_client.tasks import worker

        _collector.resume()
        raise SystemExit(worker.main(sys.argv[2:])) from None
    _end(_advice(problem.name, next((word for word in sys.argv[1:] if not word.startswith("-")), "")))


def _is_advice(problem: ImportError) -> bool:
    """Whether the client has raised it, and names the extra itself."""
    is_missing = isinstance(problem, ModuleNotFoundError) or isinstance(problem.__cause__, ModuleNotFoundError)
    return problem.name is None and is_missing


def _advice(module: str, command: str) -> str:
    from kvorum_idl.extras import EXTRAS, advice, advice_for_node

    extra = "cli" if module in EXTRAS["cli"] and command not in _COMMANDS_OF_EXTRA_SERVER else "server"
    found = advice_for_node("the command") if command in _COMMANDS_OF_NODE else None
    return found or advice("the command", (module.partition(".")[0],), extra) or f"{module} cannot be imported"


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
