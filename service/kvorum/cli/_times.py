"""Options and arguments that take seconds, or a time with its unit."""

from __future__ import annotations

import math
from typing import Any

import typer

from kvorum_idl.quantities import parse_seconds


def as_time(least: float = -math.inf, most: float | None = None, metavar: str | None = "TIME") -> dict[str, Any]:
    """What `typer.Option` and `typer.Argument` need to read ``30``, ``500ms`` or ``1h30m`` as seconds."""

    def time(given: str | float) -> float:
        seconds = parse_seconds(str(given))
        if seconds is None or math.isnan(seconds):
            problem = "is no time: give seconds, or a time such as 500ms, 5m or 1h30m"
        elif seconds < least:
            problem = f"is too short: give at least {least:g}s"
        elif most is not None and seconds > most:
            problem = f"is too long: give at most {most:g}s"
        else:
            return seconds
        message = f"{given!r} {problem}"
        raise typer.BadParameter(message)

    return {"parser": time, "metavar": metavar}
