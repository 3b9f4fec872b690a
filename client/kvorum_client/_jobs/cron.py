"""
The due times of a cron line in a time zone, as `time.time` counts.

cronsim only says which readings of a clock match. Given a zone, it skips times or never returns where the clocks change
at midnight, at a quarter to three, or by half an hour.
"""

from __future__ import annotations

import re
from collections import deque
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import takewhile
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
DAYS: Final = ("SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY")
MONTHS: Final = (
    *("JANUARY", "FEBRUARY", "MARCH", "APRIL", "MAY", "JUNE"),
    *("JULY", "AUGUST", "SEPTEMBER", "OCTOBER", "NOVEMBER", "DECEMBER"),
)
YEARS_MAX: Final = 50
"""How far ahead to look: a line may match only times that daylight saving skips."""
_RANGE_OF_ONE: Final = re.compile(r"\b0*([0-9]+)-0*\1/0*[1-9][0-9]*(?=,|$)")
"""Such as 5-5/10, which is 5. Before 2.9, cronsim reads it as 5, 15, 25 and so on."""


class CronLine:
    """A line and its zone; raises ValueError if one of them cannot be understood, and ImportError without cronsim."""

    def __init__(self, line: str, timezone: str | tzinfo) -> None:
        self._given = str(line)
        fields = NICKNAMES.get(self._given.strip().lower(), self._given).upper().split()
        if len(fields) >= 5:
            fields[-2:] = _plain(fields[-2], MONTHS, 1), _plain(fields[-1], DAYS, 0)
        self._line = " ".join(_RANGE_OF_ONE.sub(r"\1", field) for field in fields)
        self._zone = _zone(timezone)
        self._readings(datetime(2000, 1, 1))  # noqa: DTZ001 - any will do
        self._is_fixed = len(fields) == 5 and not any(field.startswith("*") for field in fields[:2])
        """Whether it is due once where daylight saving skips or repeats its time; others follow the clock."""

    def _readings(self, start: datetime, *, reverse: bool = False) -> Iterator[datetime]:
        try:
            from cronsim import CronSim, CronSimError  # noqa: PLC0415 - an extra
        except ImportError as error:
            msg = f"a schedule needs the library cronsim ({error}): in kvorum's source, run pip install '.[cron]'"
            raise ImportError(msg) from error
        try:
            readings = CronSim(self._line, start, reverse=reverse)
        except CronSimError as error:
            msg = f"{self._given!r} is no cron line (minute hour day-of-month month day-of-week): {error}"
            raise ValueError(msg) from None
        return takewhile(lambda each: abs(each.year - start.year) <= YEARS_MAX, readings)

    def _reading(self, time: float) -> datetime:
        return datetime.fromtimestamp(time, self._zone).replace(tzinfo=None)

    def _times(self, reading: datetime) -> list[float]:
        """When the clock reads so: never, once or twice."""
        times = {reading.replace(tzinfo=self._zone, fold=fold).timestamp() for fold in (0, 1)}
        return sorted(time for time in times if self._reading(time) == reading)

    def before(self, end: float) -> Iterator[float]:
        """Due times, the latest first; some that daylight saving moves or repeats are left out."""
        return (time for each in self._readings(self._reading(end), reverse=True) for time in self._times(each)[:1])

    def after(self, start: float) -> Iterator[float]:
        """All due times, in order."""
        latest = start
        for time in self._around(start):
            if time > latest:
                yield (latest := time)

    def _around(self, start: float) -> Iterator[float]:
        """The same, but some may be earlier than the start, or come twice."""
        now = self._reading(start).replace(microsecond=0)
        passes = self._times(now)  # if the clock is about to be put back, earlier readings come again
        again: deque[float] = deque()
        for reading in self._readings(now - timedelta(seconds=passes[-1] - passes[0])):
            times, later = self._times(reading), reading
            while self._is_fixed and not times:
                times = self._times(later := later + timedelta(minutes=1))
            while times and again and again[0] < times[0]:
                yield again.popleft()
            yield from times[:1]
            if not self._is_fixed:
                again += times[1:]


def _plain(field: str, names: tuple[str, ...], first: int) -> str:
    """Months or days as cronsim takes them: names become numbers, and a range such as FRI-MON becomes a list."""

    def number(word: re.Match[str]) -> str:
        found = [index for index, name in enumerate(names, first) if len(word[0]) >= 3 and name.startswith(word[0])]
        return str(found[0]) if found else word[0]

    def listed(term: str) -> str:
        if (span := re.fullmatch(r"([0-9]{1,2})-([0-9]{1,2})(?:/([1-9][0-9]?))?", term)) is None:
            return term
        begin, end, step = map(int, span.groups("1"))
        if not first <= end < begin <= len(names):
            return term
        return ",".join(map(str, [*range(begin, first + len(names)), *range(first, end + 1)][::step]))

    return ",".join(map(listed, re.sub(r"[A-Z]+", number, field).split(",")))


def _zone(given: str | tzinfo) -> tzinfo:
    given = getattr(given, "zone", None) or given  # of pytz, whose zones give wrong offsets with `datetime.replace`
    if isinstance(given, tzinfo):
        return given
    if given == "UTC":
        return UTC
    from zoneinfo import ZoneInfo, available_timezones  # noqa: PLC0415 - few programs need it

    try:
        return ZoneInfo(given)
    except KeyError, ValueError, TypeError, OSError:
        wanted, known = str(given).strip().lower().replace(" ", "_"), sorted({"UTC", *available_timezones()}, key=len)
        meant = [name for name in known if f"/{name.lower()}".endswith(f"/{wanted}")]
        advice = f"write it as {meant[0]!r}" if meant else "give a name such as 'UTC' or 'Europe/Oslo', or a tzinfo"
        advice = advice if len(known) > 1 or meant else "this system has no time zones; pip install tzdata"
        msg = f"there is no time zone {given!r}: {advice}"
        raise ValueError(msg) from None
