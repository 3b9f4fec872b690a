"""Times as people type them."""

import pytest

from kvorum.config.load import load_settings
from kvorum.config.moment import read_duration, read_time_ms, show_time
from kvorum.config.settings import Flags
from kvorum.core.errors import StartupError

NOW = read_time_ms("2030-07-01T13:35:00Z")


@pytest.mark.parametrize(
    "text",
    [
        "2030-07-01T12:05:00.000Z",
        " 2030-07-01  12:05 utc\n",
        "20300701T120500Z",
        "2030-07-01t12:05:00,000999z",
        "2030-07-01T14:05+02:00",
        "2030-07-01 14:05:00 +0200 CEST",
        "2030-07-01 14:05 UTC+2",
        "2030-07-01 08:35 -03:30",
        "2030-07-01 14:05 Europe/Berlin",
        "90m ago",
        "1h30m ago",
        "1 hour 30 minutes ago",
        "1.5 hours ago",
        "1H30M AGO",
        "90 MIN ago",
        "1 hr and 30 mins ago",
        "1.5 hrs ago",
        "2030-07-01 9:05 utc-3",
        "2030-07-01T8:05:00 america/new_york",
        "2030-07-01 14:05 europe/berlin",
        "Mon Jul  1 12:05:00 UTC 2030",
        "Mon Jul  1 02:05:00 PM +02 2030",
        "Mon 01 Jul 2030 12:05:00 PM UTC",
        "Mon, 01 Jul 2030 14:05:00 +0200",
        "Mon Jul 1 14:05:00 2030 +0200",
        "Jul 1, 2030, 8:05 am America/New_York",
        "2030-07-01 8:05 America/New_York",
        "2030-07-01 12:05am -12:00",
        "today 14:05 Europe/Berlin",
        "Today 12:05 am Pacific/Auckland",  # where July 2 has begun
        "yesterday 23:35 +11:30",
    ],
)
def test_spellings_of_one_moment(text):
    """Each is read as it is meant."""
    assert show_time(read_time_ms(text, NOW)) == "2030-07-01T12:05:00.000Z"


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("2030-07-01 12:05", "in which zone"),
        ("2030-07-01 12:05 CET", "in which zone"),
        ("2030-07-01 12:05 PM", "in which zone"),
        ("2030-07-01 12:05 +25:00", "in which zone"),
        ("2030-07-01 12:05 Europe/Nowhere", "does not know"),
        ("2030-07-01 12:05 ../../etc", "does not know"),
        ("2030-10-27 02:30 Europe/Berlin", r"\+0200 or \+0100"),
        ("2030-03-31 02:30 Europe/Berlin", "skipped or repeated"),
        ("2030-07-01+02:00", "is no time"),
        ("2030-02-30 12:05Z", "is no time"),
        ("0001-01-01 00:00+01:00", "out of range"),
        ("12:05Z", "is no time without its day"),
        ("2030-07-01", "only a day: write '2030-07-01 14:05 UTC'"),
        ("yesterday", "only a day"),
        ("today 12:05", "in which zone"),
        ("Mon Jul  1 14:05:00 CEST 2030", "in which zone"),
        ("2030-07-01 14:05 pm UTC", "is no time"),
        ("01/07/2030 12:05 UTC", "is no time"),
        ("Jul 1 12:05 UTC", "is no time"),
        ("-5m", "write '5m ago'"),
        ("1798318640", "is no time"),
        ("10m", "is no time"),
        ("1M ago", "is no time"),
        ("2 months ago", "is no time"),
        ("500us ago", "is no time"),
        ("", "is no time"),
    ],
)
def test_what_is_not_certain_is_refused(text, why):
    """Nothing is guessed."""
    with pytest.raises(ValueError, match=why):
        read_time_ms(text, NOW)


def test_now_is_a_time():
    """In any case."""
    assert read_time_ms("Now", NOW) == NOW
    assert read_time_ms("An hour ago", NOW) == NOW - 3_600_000


@pytest.mark.parametrize("text", ["7d", "7D", "7 days", " 1 week ", "1w", "6d24h", "6 Days, 24 hrs", "0.5w 84h"])
def test_spellings_of_one_duration(text):
    """Each is a week."""
    assert read_duration(text, "--keep-for").total_seconds() == 7 * 86_400


@pytest.mark.parametrize(
    "text", ["", "7", "0s", "-1d", "1M", "1 M", "1 month", "1y", "9" * 20 + "w", "7d ago", "7d,", "1,5h"]
)
def test_doubtful_duration_is_refused_with_the_name_of_its_option(text):
    """Nothing is guessed."""
    with pytest.raises(ValueError, match=r"^--keep-for: .* is no time"):
        read_duration(text, "--keep-for")


def settings_of(tmp_path, lines):
    (tmp_path / "kvorum.toml").write_text(f"[restore]\n{lines}\n")
    return load_settings(config_file=tmp_path / "kvorum.toml", environment={}, flags=Flags())[0].restore


def test_setting_takes_a_time_of_toml(tmp_path):
    """Without quotes too."""
    assert read_time_ms(settings_of(tmp_path, "at = 2030-07-01T15:35:00+02:00").at) == NOW


def test_setting_takes_the_end_in_capitals(tmp_path):
    """As the commands do."""
    assert settings_of(tmp_path, 'at = "END"').at == "end"


@pytest.mark.parametrize(
    ("lines", "why"),
    [
        ("at = 2030-07-01T15:35:00", "a time with its zone"),
        ('at = "10m ago"', "a time with its zone"),
        ('at = "now"', "a time with its zone"),
        ('at = "today 14:05 UTC"', "a time with its zone"),
        ('at = "end"\nat_version = 7', "exclude each other"),
        ("atVersion = 7", "unknown key atVersion"),
    ],
)
def test_node_does_not_start_with_a_doubtful_moment(tmp_path, lines, why):
    """It would form a cluster of another one."""
    with pytest.raises(StartupError, match=why):
        settings_of(tmp_path, lines)
