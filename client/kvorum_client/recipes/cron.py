"""
The due times of a cron line in a time zone, as `time.time` counts.

cronsim only says which readings of a clock match. Given a zone, it skips times or never returns where the clocks change
at midnight, at a quarter to three, or by half an hour.
"""

from __future__ import annotations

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
YEARS_MAX: Final = 50
"""How far ahead to look: a line may match only times that daylight saving skips."""


class CronLine:
    """A line and its zone; raises ValueError if one of them cannot be understood, and ImportError without cronsim."""

    def __init__(self, line: str, timezone: str | tzinfo) -> None:
        self._line = NICKNAMES.get(str(line).strip(), str(line))
        self._zone = _zone(timezone)
        self._readings(datetime.now())  # noqa: DTZ005 - any will do
        fields = self._line.split()
        self._is_fixed = len(fields) == 5 and not any(field.startswith("*") for field in fields[:2])
        """Whether it is due once where daylight saving skips or repeats its time; others follow the clock."""

    def _readings(self, start: datetime, *, reverse: bool = False) -> Iterator[datetime]:
        try:
            from cronsim import CronSim, CronSimError  # noqa: PLC0415 - an extra
        except ImportError as error:
            msg = f"a schedule needs the library cronsim ({error}): pip install 'kvorum[cron]'"
            raise ImportError(msg) from error
        try:
            readings = CronSim(self._line, start, reverse=reverse)
        except CronSimError as error:
            msg = f"{self._line!r} is no cron line (minute hour day-of-month month day-of-week): {error}"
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


def _zone(given: str | tzinfo) -> tzinfo:
    given = getattr(given, "zone", None) or given  # of pytz, whose zones give wrong offsets with `datetime.replace`
    if isinstance(given, tzinfo):
        return given
    if given == "UTC":
        return UTC
    from zoneinfo import ZoneInfo  # noqa: PLC0415 - few programs need it

    try:
        return ZoneInfo(given)
    except (KeyError, ValueError, TypeError, OSError):
        msg = f"there is no time zone {given!r}: write it as 'Europe/Oslo'"
        raise ValueError(msg) from None
