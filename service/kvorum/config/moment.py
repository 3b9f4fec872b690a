"""Reads times and durations as people type them. What could mean two things is refused."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final, NoReturn
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError, available_timezones

from kvorum_idl.quantities import parse_duration

END: Final = "end"
"""Instead of a time: as far as the archive goes."""

_SHORTEST_S: Final = 0.001
_LONGEST_S: Final = 1e13
"""A timedelta holds this."""
_TIME: Final = re.compile(
    r"(?P<day>\d{4}-\d\d-\d\d|\d{8}|today|yesterday)[T ](?P<hour>\d\d?)"
    r"(?P<rest>:\d\d(?::\d\d(?:[.,]\d+)?)?|(?<=\d{8}T\d\d)\d{4})"
    r"(?: ?(?P<half>[ap]m)\b)? ?(?P<zone>.*)",
    re.ASCII | re.IGNORECASE,
)
_DAYS_BACK: Final = {"today": 0, "yesterday": 1}
_MONTHS: Final = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]
_NAMED_DATE: Final = re.compile(
    r"(?:(?:mon|tue|wed|thu|fri|sat|sun),? )?(?:(\d\d?) ([a-z]{3})|([a-z]{3}) (\d\d?)),? (|\d.* )(\d{4})(?:,? (.*))?",
    re.ASCII | re.IGNORECASE,
)
_OFFSET: Final = re.compile(r"(?:UTC|GMT)?([+-])(\d\d?)(?::?([0-5]\d))?(?: [A-Z]{3,5})?", re.ASCII)
_EPOCH: Final = datetime.fromtimestamp(0, UTC)


def is_end(text: str) -> bool:
    """Whether it is `END`, in any case."""
    return text.strip().lower() == END


def read_duration(text: str, option: str) -> timedelta:
    """
    Read ``30d``, ``1d12h`` or ``1 week``.

    Raises:
        ValueError: It is something else, or zero. The message begins with the option.
    """
    seconds = parse_duration(text)
    if seconds is not None and _SHORTEST_S <= seconds <= _LONGEST_S:
        return timedelta(seconds=seconds)
    message = (
        f"{option}: {text[:60]!r} is no time: give a number above 0 and s, m (minutes), h, d or w, "
        "for example 30d, 1h30m or '7 days'"
    )
    raise ValueError(message)


def read_time_ms(text: str, now_ms: int | None = None) -> int:
    """
    Milliseconds since 1970 of ``2030-01-31T14:05:00Z``, or ``2030-01-31 14:05`` with ``+01:00`` or ``Europe/Berlin``.

    Args:
        text: The time.
        now_ms: If it is given, ``now``, ``10m ago`` and ``yesterday 14:05 UTC`` are read too.

    Raises:
        ValueError: It is no time, or not a certain one.
    """
    text = " ".join(text.split())
    if now_ms is not None and (seconds := _seconds_ago(text)) is not None:
        return max(0, now_ms - round(1000 * seconds))
    found = _TIME.fullmatch(_with_iso_date(text))
    days_back = _DAYS_BACK.get(found["day"].lower()) if found else None
    if found is None or (days_back is not None and now_ms is None):
        _refuse(text, _what_is_missing(text, relative=now_ms is not None))
    zone, day = _zone(text, found["zone"]), found["day"]
    if days_back is not None and now_ms is not None:
        day = str(datetime.fromtimestamp(now_ms / 1000, zone).date() - timedelta(days=days_back))
    return _since_epoch_ms(text, _wall_time(text, day, found), zone)


def _seconds_ago(text: str) -> float | None:
    """Return how many seconds ago ``now`` or ``10m ago`` is; None for any other text."""
    if text.lower() == "now":
        return 0
    span = re.sub(r"(?i)^an? ", "1 ", text[:-3].rstrip())
    return parse_duration(span) if text.lower().endswith("ago") else None


def _wall_time(text: str, day: str, found: re.Match[str]) -> datetime:
    hour = int(found["hour"])
    if found["half"]:
        if not 1 <= hour <= 12:
            _refuse(text, "is no time: with am or pm, the hour must be in 1..12")
        hour = hour % 12 + 12 * (found["half"].lower() == "pm")
    try:
        return datetime.fromisoformat(f"{day}T{hour:02}{found['rest']}")
    except ValueError as problem:
        _refuse(text, f"is no time: {problem}")


def _since_epoch_ms(text: str, written: datetime, zone: tzinfo) -> int:
    first, second = written.replace(tzinfo=zone), written.replace(tzinfo=zone, fold=1)
    if first.utcoffset() != second.utcoffset():
        _refuse(text, f"is skipped or repeated when clocks change; give the offset: {first:%z} or {second:%z}")
    if first < _EPOCH or first.year == datetime.max.year:  # noqa: DTZ901 - only the year
        _refuse(text, "is out of range")
    return (first - _EPOCH) // timedelta(milliseconds=1)


def show_time(time_ms: int) -> str:
    """In UTC, exactly, as `read_time_ms` takes it."""
    return (_EPOCH + timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _with_iso_date(text: str) -> str:
    """Rewrite a date whose month has a name, as ``date``, ``git log`` and mail headers print it."""
    if (found := _NAMED_DATE.fullmatch(text)) and (month := (found[2] or found[3]).lower()) in _MONTHS:
        day = f"{found[6]}-{_MONTHS.index(month) + 1:02}-{int(found[1] or found[4]):02}"
        return f"{day} {found[5]}{found[7] or ''}".rstrip()
    return text


def _what_is_missing(text: str, *, relative: bool) -> str:
    if re.fullmatch(r"\d{4}-\d\d-\d\d", text) or (relative and text.lower() in _DAYS_BACK):
        return f"is no time, only a day: write '{text} 14:05 UTC', with the quotes"
    if relative and re.match(r"\d\d?:\d\d", text):
        return "is no time without its day and zone: write 'today 14:05 UTC' or '2030-01-31 14:05 Europe/Berlin'"
    if relative and parse_duration(span := text.removeprefix("-")) is not None:
        return f"is no time, only a duration: write '{span} ago', with the quotes"
    return "is no time: write 2030-01-31T14:05:00Z, '2030-01-31 14:05 Europe/Berlin'" + ", or '10m ago'" * relative


def _zone(text: str, name: str) -> tzinfo:
    if name.upper() in {"Z", "UTC", "GMT"}:
        return UTC
    if (offset := _OFFSET.fullmatch(name.upper())) and int(offset[2]) < 24:
        return timezone(int(f"{offset[1]}1") * timedelta(hours=int(offset[2]), minutes=int(offset[3] or 0)))
    if "/" not in name:  # abbreviations such as CST stand for several zones
        _refuse(text, "does not say for certain in which zone: end it with Z for UTC, +01:00 or Europe/Berlin")
    with suppress(ZoneInfoNotFoundError, ValueError, OSError):
        return ZoneInfo(name)
    known = {each.lower(): each for each in available_timezones()}.get(name.lower().replace(" ", "_"))
    if known is None:
        _refuse(text, "has a zone that this machine does not know; give the offset, such as +01:00")
    return ZoneInfo(known)


def _refuse(text: str, why: str) -> NoReturn:
    message = f"{text[:60]!r} {why}"
    raise ValueError(message)
