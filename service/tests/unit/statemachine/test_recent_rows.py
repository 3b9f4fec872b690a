"""The newest changes rows that a node keeps in memory."""

from __future__ import annotations

from kvorum.statemachine.reads.recent import RecentChanges


def test_newest_rows_leave_out_what_cannot_hold_a_later_change():
    """The second group has three rows, and the commit of version 6 may begin in the first of them."""
    rows = [version.to_bytes(8, "big") + rest for version, rest in ((2, b"z"), (4, b"z"), (6, b"z"), (6, b"a"))]
    recent = RecentChanges(1)
    recent.adopt(rows[:1], 3)
    recent.adopt(rows[1:], 7)

    found = [recent.newest(version) for version in range(8)]

    assert found == [None, rows, rows, rows[1:], rows[1:], rows[1:], rows[3:], []]
