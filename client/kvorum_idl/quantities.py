"""Reads sizes and durations as people type them. Each function returns None for what it cannot read for certain."""

from __future__ import annotations

import re
from fractions import Fraction
from typing import Final

_SIZE: Final = re.compile(
    r"(?P<count>\d{1,20}(?:_\d{3}){0,6}(?:\.\d{1,20})?(?:e\+?\d\d?)?)"
    r" ?(?:(?P<prefix>[kmgtp])(?P<binary>i)?)?b?",
    re.ASCII,
)
_POWERS: Final = {None: 0, "k": 1, "m": 2, "g": 3, "t": 4, "p": 5}

_UNITS_S: Final[dict[str, Fraction | int]] = {
    **dict.fromkeys(("ms", "msec", "msecs", "millisecond", "milliseconds"), Fraction("0.001")),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86_400),
    **dict.fromkeys(("w", "wk", "wks", "week", "weeks"), 604_800),
}
_PART: Final = rf"(\d{{1,20}}(?:\.\d{{1,20}})?) ?({'|'.join(_UNITS_S)})(?![a-z])"
_DURATION: Final = re.compile(rf"{_PART}(?:,? ?(?:and )?{_PART})*")
_MAYBE_MONTHS: Final = re.compile(r"[^Hh]*\d ?M(?![A-Za-z])")
"""A capital M, unless it follows hours."""


def parse_size(text: str) -> int | None:
    """The bytes of ``64Mi``, ``1.5 GiB``, ``30MB`` or ``1e9``. As in the chart, M is 1000² and Mi is 1024²."""
    text = " ".join(text.split())
    found = _SIZE.fullmatch(text.lower())
    if found is None or text.endswith("m"):  # Kubernetes reads 64m as 0.064
        return None
    count = Fraction(found["count"])
    if not found["prefix"] and count != int(count):
        return None
    base = 1024 if found["binary"] else 1000
    return int(count * base ** _POWERS[found["prefix"]])


def parse_duration(text: str) -> float | None:
    """The seconds of ``500ms``, ``1h30m`` or ``1 week``. Every number needs a unit."""
    text = " ".join(text.split())
    if not _DURATION.fullmatch(text.lower()) or _MAYBE_MONTHS.match(text):
        return None
    return float(sum(Fraction(count) * _UNITS_S[unit] for count, unit in re.findall(_PART, text.lower())))


def parse_seconds(text: str) -> float | None:
    """A duration, or a number of seconds. The caller checks the range: the number may be negative or not finite."""
    try:
        return float(text)
    except ValueError:
        return parse_duration(text)
