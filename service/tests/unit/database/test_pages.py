"""The cursors and limits of `Database.page`. test_key_order.py has its walks."""

from __future__ import annotations

import pytest

import kvorum
from kvorum_client.database.values.pages import _cursor


@pytest.fixture
def db():
    with kvorum.connect("memory:") as db:
        db.set_many({(group, number): 1 for group in "jkl" for number in (1, 1.5, 2, 2.5, 3, 3.5)})
        yield db


def numbers(page):
    return [number for (_, number), _ in page.items]


def test_damaged_and_foreign_cursors_are_refused(db):
    """Of another group; cut, lengthened, or no cursor at all."""
    good = db.page("k", limit=1).cursor
    for cursor in (db.page("j", limit=1).cursor, good[:-1], good + "A", "", "é", "A" * 20_000, 7):
        with pytest.raises(kvorum.CursorError):
            db.page("k", after=cursor)


@pytest.mark.parametrize("reverse", [False, True])
def test_no_cursor_leads_out_of_the_bounds(db, reverse):
    """Anybody can compute the checksum."""
    bounds = {"begin": ("k", 2), "end": ("k", 3), "reverse": reverse}
    for position in (b"", b"\x16", b"\x15\x09", b"\x21", b"\xff\xff", b"\x14" * 9000, b"\x05" * 9000):
        cursor = _cursor(db.db.space.pack("k"), position, is_before=reverse)
        assert {key for key, _ in db.page("k", after=cursor, **bounds).items} <= {("k", 2), ("k", 2.5)}


def test_cursor_outlasts_its_key(db):
    """The gap stays where the key was, for both directions."""
    cursor = db.page("k", limit=3).cursor
    db.delete(("k", 2))
    assert numbers(db.page("k", after=cursor)) == [2.5, 3, 3.5]
    assert numbers(db.page("k", after=cursor, reverse=True)) == [1.5, 1]


@pytest.mark.parametrize("limit", [0, -1, 10_001, None, True])
def test_limit_must_be_that_of_a_page(db, limit):
    """The limits are those of tables."""
    with pytest.raises(kvorum.InvalidRequestError, match="1 to 10,000"):
        db.page("k", limit=limit)
