"""Due times where the clocks change, beside a slow reading of the stated rules."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, tzinfo
from itertools import takewhile
from zoneinfo import ZoneInfo

import pytest

from kvorum_client._jobs.cron import CronLine

STEP_S = 900
LINES = {
    "30 2 * * *": (True, lambda at: (at.hour, at.minute) == (2, 30)),
    "15,45 0-3,23 * * *": (True, lambda at: at.hour in {0, 1, 2, 3, 23} and at.minute in {15, 45}),
    "0 */2 * * *": (False, lambda at: at.hour % 2 == 0 and at.minute == 0),
    "*/15 * * * *": (False, lambda at: True),
    "*/30 0,2,23 * * 6,0": (False, lambda at: at.hour in {0, 2, 23} and at.minute % 30 == 0 and at.weekday() >= 5),
    "0 0 9 * * *": (False, lambda at: (at.hour, at.minute) == (9, 0)),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "days"),
    [
        ("Europe/Oslo", ["03-30", "10-26"]),
        ("America/Santiago", ["04-06", "09-07"]),
        ("America/Nuuk", ["03-30", "10-26"]),
        ("Australia/Lord_Howe", ["04-06", "10-05"]),
        ("Pacific/Chatham", ["04-06", "09-28"]),
    ],
)
def test_due_times_follow_the_rules_wherever_the_clocks_change(name, days):
    """At midnight, at 2:45 or by half an hour; from whichever moment one looks."""
    zone = ZoneInfo(name)

    def is_due(time, fixed, matches):
        at, before = (datetime.fromtimestamp(each, zone) for each in (time, time - STEP_S))
        passed = [before + timedelta(seconds=each) for each in range(STEP_S, (at - before).seconds + 1, STEP_S)]
        return not at.fold and any(map(matches, passed)) if fixed else matches(at)

    for day in days:
        noon = int(datetime.fromisoformat(f"2025-{day}T12:00Z").timestamp())
        times = range(noon - 30 * 3600, noon + 6 * 3600, STEP_S)
        assert len({datetime.fromtimestamp(time, zone).utcoffset() for time in times}) == 2
        for text, rule in LINES.items():
            line, due = CronLine(text, name), [time for time in times if is_due(time, *rule)]
            assert list(takewhile(lambda time: time <= times[-1], line.after(times[0] - 1))) == due, text  # noqa: B023
            for start in range(times[0], due[-1], STEP_S):
                assert next(line.after(start)) == next(time for time in due if time > start), (text, start)


def test_a_line_whose_times_are_all_skipped_is_never_due():
    """The search for one ends."""
    start = datetime(2025, 1, 1, tzinfo=UTC).timestamp()
    assert list(CronLine("*/30 2 * 3 0L", "Europe/Oslo").after(start)) == []


def test_a_zone_of_pytz_is_taken_by_its_name():
    """Each of its objects has one offset, so a summer's job would be an hour late."""

    class Winter(tzinfo):
        zone = "Europe/Oslo"

    start = datetime(2025, 7, 1, tzinfo=UTC).timestamp()
    assert next(CronLine("0 3 * * *", Winter()).after(start)) == start + 3600


@pytest.mark.parametrize(
    ("written", "plain"),
    [
        ("0 9 * * SAT-SUN", "0 9 * * 0,6"),
        ("0 9 * * FRI-MON", "0 9 * * 0,1,5,6"),
        ("0 9 * * wed,fri-tue/2", "0 9 * * 0,2,3,5"),
        ("0 9 * * 7-1", "0 9 * * 0,1"),
        ("0 9 * * monday-Thurs", "0 9 * * 1-4"),
        ("0 0 9 * * Sunday#2", "0 0 9 * * 0#2"),
        ("0 9 L November-feb *", "0 9 L 1,2,11,12 *"),
        ("5-5/10 9,11-11/2 * * MON-MON/2", "5 9,11 * * 1"),
        (" @DAILY", "0 0 * * *"),
    ],
)
def test_names_in_any_case_and_ranges_that_wrap(written, plain):
    """Each has the due times of its plain form."""
    first, second = (zip(range(20), CronLine(line, "UTC").after(1.8e9), strict=False) for line in (written, plain))
    assert [*first] == [*second]


@pytest.mark.parametrize("line", ["0 9 * * 8-1", "0 9 * 12-0 *", "0 9 * * mondays", "0 9 * * FRI-MON/0", "@often"])
def test_wrong_line_is_refused_as_it_was_written(line):
    """No range or name is guessed at."""
    with pytest.raises(ValueError, match="is no cron line") as caught:
        CronLine(line, "UTC")
    assert repr(line) in str(caught.value)
