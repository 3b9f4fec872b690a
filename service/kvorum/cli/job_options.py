"""Reads the options of ``kvorum tasks enqueue`` that hold JSON or a time."""

from __future__ import annotations

import json
import math
import os
from contextlib import suppress
from datetime import datetime
from typing import Any, Final, NamedTuple

import typer

from kvorum.cli.byte_keys import STDIN, read_stdin
from kvorum.cli.declare import Parser
from kvorum.cli.output import usage_error
from kvorum_idl.quantities import parse_duration


class JsonOption(NamedTuple):
    """An option that takes only JSON, so that text whose quotes a shell has removed never becomes a job."""

    flag: str
    kind: str
    example: str

    @property
    def usage(self) -> str:
        """The example, as it is typed in a shell."""
        return f"{self.flag} '{self.example}'"

    def option(self, subject: str) -> Any:
        """Return the declaration of this option for typer."""
        text = f"{subject}, as a JSON {self.kind}: '{self.example}'. Give {STDIN} to read standard input."
        return typer.Option(self.flag, metavar="JSON", help=text, show_default=False)

    def read(self, text: str | None) -> Any:
        """The value, or None if the option is absent. Anything else than JSON of this kind ends the command."""
        if text is None:
            return None
        data = read_stdin() if text == STDIN else os.fsencode(text)
        wrong = f"{self.flag} needs a JSON {self.kind}, but got {data[:60].decode(errors='replace')!r}"
        try:
            value = json.loads(data, parse_constant=_finite, parse_float=_finite)
        except (ValueError, RecursionError) as problem:
            quotes = f"Strings need double quotes, and a shell needs single quotes around the whole: {self.usage}"
            usage_error(f"{wrong} ({problem}). {quotes}")
        if type(value) is not type(json.loads(self.example)):
            usage_error(f"{wrong}. Write it as in {self.usage}")
        return value


ARGS: Final = JsonOption("--args", "array", '["Ana", 3]')
KWARGS: Final = JsonOption("--kwargs", "object", '{"name": "Ana"}')
META: Final = JsonOption("--meta", "object", '{"source": "cron"}')


class EnqueueParser(Parser):
    """Explains extra arguments, which are the task's own, or pieces of JSON that a shell has split."""

    allow_extra_args = True

    def invoke(self, ctx: Any) -> Any:
        """Run the command, unless arguments are left over."""
        if ctx.args:
            usage_error(
                f"unexpected argument {ctx.args[0][:60]!r}. Give the task's arguments as JSON in single quotes, "
                f"as in {ARGS.usage} or {KWARGS.usage}"
            )
        return super().invoke(ctx)


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        msg = f"{text} is not a finite number"
        raise ValueError(msg)
    return number


def read_time(flag: str, text: str | None) -> datetime | float | None:
    """Seconds, or a time with its zone; None if the option is absent."""
    if text is None:
        return None
    with suppress(ValueError):
        return _finite(text)
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        usage_error(f"{flag} needs a number of seconds, or a time with its zone as in 2030-01-31T09:00Z, not {text!r}")
    return moment


def read_expiry(text: str | None) -> datetime | float | None:
    """``--expires``, which also takes a duration."""
    seconds = parse_duration(text or "")
    return read_time("--expires", text) if seconds is None else seconds
