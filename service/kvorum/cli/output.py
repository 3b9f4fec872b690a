"""What all commands share: output as text or JSON, errors on stderr, and exit codes."""

from __future__ import annotations

import json
import re
import sys
from contextlib import contextmanager
from enum import StrEnum
from typing import TYPE_CHECKING, NoReturn

from kvorum.config.endpoints import dialable
from kvorum.core.exit_codes import ExitCode
from kvorum_idl.text import clean

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator

    from rich.console import Console

PLAIN_WIDTH = 400
"""Width of tables that are written to a file or a pipe: enough for the long names of pods."""
_CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
"""The characters that a terminal obeys, apart from tab and line feed."""


class OutputFormat(StrEnum):
    """Format of a command's output."""

    TEXT = "text"
    JSON = "json"


def _inert(text: str) -> str:
    """Escape control characters as JSON does, so that a document stays valid."""
    return _CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def note(message: str) -> None:
    """Say something on stderr, and go on."""
    print(f"kvorum: {_inert(message)}", file=sys.stderr)


def fail(message: str, code: int = ExitCode.FAILED) -> NoReturn:
    """End the command with a message on stderr."""
    note(message)
    raise SystemExit(code)


def usage_error(message: str) -> NoReturn:
    """End the command because of a wrong command line."""
    fail(message, ExitCode.USAGE)


def is_watched() -> bool:
    """Whether stderr is a terminal. Cron mails whatever a command writes there."""
    return sys.stderr is not None and sys.stderr.isatty()


def say_waiting(reason: str) -> None:
    """Tell a user at a terminal what the command waits for. Scripts get the same text in the error, if it fails."""
    if is_watched():
        note(f"waiting: {reason}")


def write_bytes(data: bytes) -> None:
    """Write to stdout exactly these bytes, unless it is a terminal: keys and values must not control that."""
    sys.stdout.buffer.write(_inert(data.decode(errors="backslashreplace")).encode() if sys.stdout.isatty() else data)


def print_json(value: object) -> None:
    """Print one JSON document, in UTF-8 whatever the locale says."""
    text = _inert(json.dumps(value, indent=2, ensure_ascii=False))
    write_bytes(text.encode("utf-8", "backslashreplace") + b"\n")


def console() -> Console:
    """The console for output; wide and without colours if stdout is no terminal."""
    from rich.console import Console

    class Terminal(Console):
        def on_broken_pipe(self) -> None:
            raise BrokenPipeError  # as print does; rich would end the process here, without any cleanup

    made = Terminal(highlight=False)
    return made if made.is_terminal else Terminal(highlight=False, width=PLAIN_WIDTH)


def show_behind(entries: int | None, commit_index: int) -> str:
    """Number of entries that a node lacks; a dash if it holds none, because indexes start at a huge number."""
    return "-" if entries is None or 0 < commit_index <= entries else f"{entries:,}"


def read_endpoints(text: str) -> list[str]:
    """Split ``a:1,b:2``; ends the command if it is not valid."""
    if "@" in text:  # before the split, since a password may have a comma
        usage_error("endpoints are host:port, without a login; a URL of kvorum goes with --url")
    endpoints = [part for part in map(clean, clean(text).split(",")) if part]
    if not endpoints:
        usage_error("no endpoints given: --endpoints host:port,host:port")
    return [read_endpoint(endpoint) for endpoint in endpoints]


def read_endpoint(text: str) -> str:
    """Check one ``host:port``; ends the command if it is not valid."""
    from kvorum_client._base.hiding import hide_secrets

    text = clean(text)
    if text.startswith(("kvorum://", "kvorums://")):
        usage_error("endpoints are host:port, without kvorum://; a URL goes with --url")
    try:
        dialable(text)
    except ValueError as problem:
        usage_error(f"endpoint {hide_secrets(text)!a}: {problem}")
    return text


def run_async(work: Coroutine[object, object, int | None]) -> NoReturn:
    """Run a command's coroutine and end with the exit code it returns; a client error becomes one line."""
    import asyncio

    with client_errors():
        code = asyncio.run(work)
    raise SystemExit(code or ExitCode.DONE)


@contextmanager
def client_errors() -> Iterator[None]:
    """End the command with one line, and the exit code of its kind, if the client raises an error."""
    from kvorum_client import KvorumError, LeaseNotFoundError, OutcomeUnknownError, UnavailableError

    try:
        yield
    except OutcomeUnknownError as problem:
        fail(str(problem), ExitCode.UNKNOWN)
    except UnavailableError as problem:
        fail(str(problem), ExitCode.NO_CLUSTER)
    except LeaseNotFoundError as problem:
        fail(str(problem), ExitCode.NO_KEY)
    except KvorumError as problem:
        fail(str(problem))
    except KeyboardInterrupt:
        fail("interrupted", ExitCode.INTERRUPTED)
