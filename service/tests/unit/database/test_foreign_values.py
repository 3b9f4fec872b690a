"""Values and lock holders that programs in other languages have written."""

from __future__ import annotations

import asyncio
import contextlib
import math
import pickle
from collections import Counter
from decimal import Decimal
from types import SimpleNamespace

import pytest

import kvorum
from kvorum_client.toolkit import ELECTION, SEMAPHORE, new_lock


@pytest.mark.slow
async def test_which_values_are_equal(kvorum_async_db):
    """Equal numbers match in any form, and a boolean or a string matches no number."""
    for codec, stored, expected, is_equal in [
        ("json", b"1", 1.0, True),
        ("json", b"1.0", 1, True),
        ("json", b"1", True, False),
        ("json", b'{"a":[false]}', {"a": [0]}, False),
        ("json", b'"1"', 1, False),
        ("json", b"0", None, False),
        ("json", b"9007199254740993", 2.0**53, False),
        ("json", b"12345678", int.from_bytes(b"12345678", "little"), False),
        ("json", b"no JSON", "no JSON", False),
        ("cbor", b"\x03", 3, True),
        ("cbor", b"\xf9\x3e\x00", 1.5, True),
        ("cbor", b"\x81\xfa\x7f\xc0\x00\x00", [math.nan], True),
        ("cbor", b"\x81\x01", [Decimal("sNaN")], False),
        ("cbor", b"\x7f\x61a\x61b\xff", "ab", True),
        ("cbor", b"\xa1\xf5\x00", {1: 0}, False),
        ("cbor", b"\xd8\x1c\x81\xd8\x1d\x00", [[]], False),  # a list that contains itself
    ]:
        db = kvorum_async_db.with_codec(codec)
        await db.with_codec("bytes").set("k", stored)
        assert await db.compare_and_set("k", expected, None) is is_equal, stored
        assert await db.exists("k") is not is_equal


async def test_programs_that_meet_a_foreign_spelling_at_once_lose_nothing(kvorum_async_db):
    """One swap wins, and every addition counts."""
    db = kvorum_async_db
    await db.with_codec("bytes").set_many({"swapped": b"3", "incremented": b"3", "added": b"3"})

    assert sum(await asyncio.gather(*(db.compare_and_set("swapped", 3, 4) for _ in range(20)))) == 1
    assert sorted(await asyncio.gather(*(db.increment("incremented") for _ in range(20)))) == [*range(4, 24)]
    await asyncio.gather(*(db.add("added") for _ in range(20)))
    assert await db.get("added") == 23


@pytest.mark.parametrize(("holder", "name"), [(b"go-1", "go-1"), (b"", ""), (b"\xff\0", "\\xff\0")])
async def test_a_holder_may_be_any_bytes(kvorum_async_db, holder, name):
    """A semaphore gives them as text, and an election as they are."""
    db = kvorum_async_db
    semaphore, election = kvorum.AsyncSemaphore(db, "x", 1), kvorum.AsyncElection(db, "x")

    async with new_lock(db, "x", SEMAPHORE, ttl=60, value=holder) as permit:
        assert await semaphore.holders() == [(name, permit.token)]
        assert await semaphore.permit().locked()
    async with contextlib.aclosing(election.observe()) as leaders:
        assert await anext(leaders) is None
        async with new_lock(db, "x", ELECTION, ttl=60, value=holder) as leader:
            assert await election.leader() == await anext(leaders) == (holder, leader.token)


class Column(list):
    """Like a NumPy array, it can't say whether it equals a number."""

    __hash__ = None

    def __eq__(self, other):
        raise ValueError


@pytest.mark.parametrize(
    ("stored", "expected", "is_equal"),
    [
        (None, None, False),
        (Counter(a=True), {"a": True}, True),
        (Column([1, 2]), 1, False),
        (True, 1, False),
        (1.0, 1, True),
    ],
)
async def test_the_values_of_an_own_codec_compare_as_in_python(kvorum_async_db, stored, expected, is_equal):
    """Such a codec can store None, which is then no missing key, and objects with an equality of their own."""
    db = kvorum_async_db.with_codec(SimpleNamespace(encode=pickle.dumps, decode=pickle.loads))
    await db.set("k", stored)
    assert await db.compare_and_set("k", expected, "next") is is_equal
