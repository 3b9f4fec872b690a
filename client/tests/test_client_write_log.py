"""A transaction's log of writes, when a part of it is undone."""

from __future__ import annotations

import random

import pytest

from kvorum_client import UnreadableError
from kvorum_client._calls.batches import operation
from kvorum_client._transactions import write_log
from kvorum_client._transactions.atomic import Pending
from kvorum_client._transactions.write_log import WriteLog

KINDS = ["set", "set", "delete", "CLEAR_RANGE", "APPEND_IF_FITS", "APPEND_IF_FITS", "EXPIRE", "SET_VERSIONSTAMPED_KEY"]
KEYS = [bytes([letter]) for letter in b"abcdefgh"]


def draw(chance):
    kind, key, family = chance.choice(KINDS), chance.choice(KEYS), chance.choice([None, None, "other"])
    if kind == "CLEAR_RANGE":
        return operation(kind, key, chance.choice([b"", *(end for end in KEYS if end > key)]), family)
    if kind == "SET_VERSIONSTAMPED_KEY":
        key += bytes(10)
    return operation(kind, key, None if kind == "delete" else chance.randbytes(1), family)


def reads(overlay):
    for family in "default", "other":
        yield overlay.cleared(family, b"", b"z")
        for key in KEYS:
            yield overlay.lookup(family, key)
            try:
                written = overlay.between(family, key, key + b"\xff")
            except UnreadableError:
                yield "unreadable"
            else:
                yield [(key, value.over(b"") if isinstance(value, Pending) else value) for key, value in written]


@pytest.mark.parametrize("seed", range(8))
def test_reads_after_undos_are_those_of_the_writes_that_are_left(seed):
    """Writes, undos of any length and reads, in any order."""
    chance, log = random.Random(seed), WriteLog([])
    for _ in range(150):
        log.operations += [draw(chance) for _ in range(chance.randrange(4))]
        if chance.random() < 0.7:
            log.overlay()
        log.cut(max(len(log.operations) - chance.choice([0, 0, 1, 2, 3, 6]), 0))
        if chance.random() < 0.5:
            assert [*reads(log.overlay())] == [*reads(WriteLog([*log.operations]).overlay())]


def test_an_undo_does_not_replay_the_earlier_writes(monkeypatch):
    """Else a loop that catches errors would cost the square of its length."""
    apply, applied, log = write_log._apply, [], WriteLog([])
    monkeypatch.setattr(write_log, "_apply", lambda overlay, new: (applied.extend(new), apply(overlay, new)))
    for number in range(200):
        log.operations.append(operation("set", b"%d" % number, b"", None))
        log.overlay()
        log.cut(len(log.operations) - number % 2)
    assert len(applied) < 2 * 200
