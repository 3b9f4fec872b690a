"""The table of `kvorum top` in terminals of several widths."""

import pytest

from kvorum.cli.top import By, Sort, _View

KEY = "('shop', 'order', ...)"
NAMES = {"user": "reports", "program": "export.py", "host": "cron-x2", "address": "10.0.3.17"}
RATES = {"calls": 11, "writes": 22, "bytes_in": 2_861_031, "bytes_out": 670_683, "conflicts": 33}
FIGURES = {f"{name}_per_s": rate for name, rate in RATES.items()} | {"time_share": 0.76}
FOUND = {
    "seconds": 2.0,
    "nodes": [{"problem": None}],
    "clients": [NAMES | FIGURES | {"connections": 7, "keys": [KEY]}],
    "keys": [FIGURES | {"key": KEY, "client": NAMES}],
}


@pytest.mark.parametrize("by", [By.CLIENT, By.KEY])
@pytest.mark.parametrize(("sort", "figure"), [(Sort.TIME, "76%"), (Sort.IN, "2,861,031"), (Sort.CONFLICTS, "33")])
def test_narrow_terminal_shows_the_program_its_key_and_the_sorted_column(by, sort, figure):
    """The terminal cuts each line after 80 cells."""
    seen = _View(by, sort, b"").lines(FOUND, 80)[2][:80]

    assert [wanted for wanted in ("export.py", KEY, figure, "76%") if wanted not in seen] == []


def test_wide_terminal_shows_all_columns_as_a_pipe_does():
    """Figures end below the ends of their titles."""
    view = _View(By.CLIENT, Sort.TIME, b"")

    assert view.lines(FOUND, 140) == view.lines(FOUND)
    assert [line[:74] for line in view.lines(FOUND)[1:]] == [
        "user     program            address    conns  calls/s  writes/s     in B/s",
        "reports  export.py@cron-x2  10.0.3.17      7       11        22  2,861,031",
    ]
