"""
Readers for settings as people type them, or as an environment variable gives them: ``"1500"``, ``"2.5"``, ``"False"``.

Each reader takes the setting's name and its value, and raises a ValueError that names the setting.
"""

from __future__ import annotations

import functools
import logging
import math
from datetime import timedelta
from typing import Any, Final

from kvorum_client._base.hiding import hide_secrets
from kvorum_idl.quantities import parse_duration, parse_size
from kvorum_idl.text import BOOLEANS

_DOUBTFUL_BYTES: Final = 4096
"""Up to here, a size without a unit was probably meant as megabytes."""


def is_unset(given: object) -> bool:
    """Whether a setting is None, or the empty text of a variable that is not set."""
    return given is None or (isinstance(given, str) and not given.strip())


def means_none(given: object) -> bool:
    """Whether a setting is None or ``"None"``."""
    return str(given).strip().lower() == "none"


def whole_number(name: str, given: object, *, least: int | None = None) -> int:
    """Read ``1500``, ``"1500"`` or ``1500.0``."""
    number = _number(given)
    if not math.isfinite(number) or number != int(number):
        raise _refusal(name, "a whole number", given)
    if least is not None and number < least:
        raise _refusal(name, f"at least {least}", given)
    return int(number)


def size(name: str, given: object) -> int:
    """Read ``30_000_000``, ``"30MB"`` or ``"64Mi"`` as a number of bytes above 0."""
    if math.isnan(_number(given)):
        if size_bytes := parse_size(str(given)):
            return size_bytes
        raise _refusal(name, "a whole number of bytes above 0, or a size such as '64Mi' or '30MB'", given)
    number = whole_number(name, given, least=1)
    if number <= _DOUBTFUL_BYTES:
        warn_once(f"{name} = {number} means only {number} bytes; did you mean '{number}Mi'?")
    return number


def seconds(name: str, given: object) -> float:
    """Read ``"5m"``, or what `plain_seconds` reads."""
    duration_s = parse_duration(given) if isinstance(given, str) else None
    return plain_seconds(name, given if duration_s is None else duration_s)


def plain_seconds(name: str, given: object) -> float:
    """Read ``60``, ``"2.5"`` or a timedelta. The result is an int if the number is whole, and may be infinite."""
    number = given.total_seconds() if isinstance(given, timedelta) else _number(given)
    if math.isnan(number):
        raise _refusal(name, "a number of seconds", given)
    is_whole = math.isfinite(number) and number == int(number)
    return int(number) if is_whole else number


def flag(name: str, given: object) -> bool:
    """Read ``True``, ``0``, ``"False"``, ``"yes"`` or ``"off"``. None and empty text are False."""
    if not isinstance(given, str):
        return bool(given)
    word = given.strip().lower()
    if word not in (*BOOLEANS, "none", ""):
        raise _refusal(name, "True or False", given)
    return BOOLEANS.get(word, False)


def budget(name: str, given: Any) -> float:
    """A limit from a setting; None is no limit."""
    if given is not None and not (str(given).removesuffix(".0").isdecimal() and float(given) > 0):
        msg = f"{name} must be a whole number above 0, or None for no limit, not {given!r}"
        raise ValueError(msg)
    return math.inf if given is None else float(given)


def byte_budget(name: str, given: object) -> float:
    """A limit of bytes from a setting; None is no limit."""
    return math.inf if means_none(given) else float(size(name, given))


@functools.cache
def warn_once(message: str) -> None:
    """Log a warning about a setting once in a process: frameworks make a back end for each thread or request."""
    logging.getLogger("kvorum").warning("%s", message)


def _number(given: Any) -> float:
    """NaN if the value is no number."""
    if isinstance(given, int):
        return given  # a float would round a large number
    try:
        return float(given)
    except TypeError, ValueError:
        return math.nan


def _refusal(name: str, wanted: str, given: object) -> ValueError:
    shown = repr(hide_secrets(given)) if isinstance(given, str) else hide_secrets(given)
    return ValueError(f"{name} must be {wanted}, not {shown}")
