"""The ranges that FoundationDB's libraries make for a granted subspace are cut to the grant, and no grant grows."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from kvorum.core.codec import encode_operation
from kvorum.core.operations import Mutation, MutationKind
from kvorum.security.accounts import Account, Grant
from kvorum_client.tuples import pack
from kvorum_idl import ConflictRange, Operation, WatchRange
from tests.support.edge_calls import close, commit, rise

APP, NEIGHBOUR = pack(("app",)), pack(("app\0x",))
NEXT = APP[:-1] + b"\x01"
PREFIXES = [APP, NEIGHBOUR, *(pack(path) for path in [("app\0",), ("app\1",), ("ap",), ("apple",), ("app", "a")])]
TAILS = [b"", b"\x00", pack(("k",)), b"\x33\xff", b"\x34", b"raw", b"\xff", b"\xff\x00"]
KEYS = sorted({prefix + tail for prefix in PREFIXES for tail in TAILS} | {NEXT})
REFUSED = "UNAUTHENTICATED"


def subspace(prefix, rights=("read", "write"), family=None):
    return [Grant(right, family, prefix, prefix + b"\x34") for right in rights]


def write(edge, *keys):
    """As an administrator; returns the version before."""
    before = edge.executor.applied_index
    for key in keys:
        edge.routing.apply(encode_operation(Mutation(MutationKind.SET, b"", key, b"1")))
    return before


def fill(edge, *grants):
    if not edge.executor.applied_index:
        rise(edge)
    close(edge, anonymous=Account(grants=grants))
    return write(edge, *KEYS)


def between(begin, end):
    return [key for key in KEYS if begin <= key < end]


async def read(line, method="getRange", **fields):
    reply = await line.call(method, **fields)
    return reply.error_code or [each.key for each in reply.key_values]


async def watched(line, version, begin, end, **more):
    reply = await line.call("watch", ranges=[WatchRange(begin, end)], from_version=version, timeout_ms=0, **more)
    return reply.error_code or [each.key for each in reply.events]


async def cleared(edge, line, begin, end, *others):
    reply = await commit(line, *others, Operation("CLEAR_RANGE", begin, end))
    return reply.error_code or [key for key in KEYS if edge.executor.get(b"", key) is None]


async def conflict(line, version, *ranges):
    fields = {
        "operations": [],
        "read_conflict_keys": [],
        "read_conflict_ranges": [ConflictRange(*each) for each in ranges],
    }
    return (await line.call("atomicCommit", read_version=version, **fields)).error_code


@pytest.mark.parametrize(("begin", "end"), [(APP + b"\x00", APP + b"\xff"), (APP, APP + b"\xff"), (APP, NEXT)])
async def test_every_method_cuts_the_range(edge, line, begin, end):
    """Not even a count, has_more or a conflict tells of the keys beyond the grant."""
    version = fill(edge, *subspace(APP))
    own, span = between(begin, APP + b"\x34"), {"begin_key": begin, "end_key": end}

    assert await read(line, **span) == await read(line, **span, end_or_equal=True) == own
    assert await read(line, **span, reverse=True, begin_offset=1, limit=2) == own[::-1][1:3]
    assert await read(line, begin_key=own[1], begin_or_equal=False, end_key=end) == own[2:]
    assert await read(line, begin_key=begin, end_key=APP, end_offset=1) == own
    assert await read(line, "snapshotGetRange", **span, read_version=edge.executor.applied_index) == own
    assert (await line.call("getRange", **span, limit=1, deadline_ms=1000)).next_key == own[1]
    assert not (await line.call("getRange", **span, limit=len(own))).has_more
    assert (await line.call("getKeys", **span, reverse=True)).keys == own[::-1]
    assert (await line.call("getKeys", **span, count_only=True)).count == len(own)
    assert await watched(line, version, begin, end) == await watched(line, version, begin, end, watch_id=1) == own
    assert await conflict(line, write(edge, own[-1]), (begin, end)) == "CONFLICT"
    assert await conflict(line, write(edge, *sorted({*KEYS} - {*own})), (begin, end)) is None
    assert await cleared(edge, line, begin, end, Operation("delete", NEIGHBOUR)) == REFUSED
    assert await cleared(edge, line, begin, end, *[Operation("set", own[0], b"2")] * 600) == own


async def test_other_ranges_are_refused(edge, line):
    """A part of the keys must not pass for all of them. The grant on the prefix v3 ends in 34 too."""
    fill(edge, *subspace(APP), Grant("read", None, b"v3", b"v4"))
    ranges = [(APP, None), (b"", NEXT), (APP, APP + b"z"), (APP + b"raw", NEXT), (b"v3", b"v\xff"), (b"v3", b"v4\0")]
    for begin, end in ranges:
        assert await read(line, begin_key=begin, end_key=end) == REFUSED


async def test_range_that_is_granted_whole_is_not_cut(edge, line):
    """Also if another range of the commit is cut."""
    fill(edge, *subspace(APP), Grant("write", None, APP, NEXT), *subspace(b"\x02z\0"))
    other = Operation("CLEAR_RANGE", b"\x02z\0", b"\x02z\0\xff")
    assert await cleared(edge, line, APP, NEXT, other) == between(APP, NEXT)


async def test_cut_keeps_the_conflict_range_of_a_neighbour(edge, line):
    """The uncut range contains the neighbour's, so the two would be merged."""
    fill(edge, *subspace(APP), *subspace(NEIGHBOUR))
    assert await conflict(line, write(edge, NEIGHBOUR), (APP, NEXT), (NEIGHBOUR, NEIGHBOUR + b"\xff")) == "CONFLICT"


async def test_retry_of_a_cut_clear_applies_once(edge, line):
    """The retry is cut in the same way, so its session recognises it."""
    fill(edge, *subspace(APP))
    fields = {"read_version": 0, "read_conflict_keys": [], "client_id": bytes(16), "request_id": 1}
    for left in (None, b"1"):
        assert (await line.call("atomicCommit", operations=[Operation("CLEAR_RANGE", APP, NEXT)], **fields)).success
        assert edge.executor.get(b"", APP) == left
        write(edge, APP)


@pytest.mark.slow
async def test_no_grant_grows(edge, line):
    """Whatever is read, watched or cleared lies in the range and in a grant of that right and family."""
    chance, outcomes = random.Random(0), Counter()
    for _ in range(150):
        prefixes = chance.sample(PREFIXES, 3)
        grants = [
            grant
            for prefix in prefixes
            for grant in subspace(prefix, chance.choices(["read", "write"], k=2), chance.choice([None, b"", b"other"]))
        ]
        version, prefix = fill(edge, *dict.fromkeys(grants)), prefixes[0]
        begin = chance.choice([prefix, prefix + chance.choice(TAILS), chance.choice(KEYS)])
        end = chance.choice([prefix + b"\xff", prefix[:-1] + b"\x01", chance.choice(KEYS)])
        for right, keys in (
            ("read", await read(line, begin_key=begin, end_key=end)),
            ("read", await watched(line, version, begin, end)),
            ("write", await cleared(edge, line, begin, end)),
        ):
            granted = {key for g in grants if g.right == right and not g.family for key in between(g.begin, g.end)}
            assert keys == REFUSED or {*keys} <= granted.intersection(between(begin, end))
            outcomes["refused" if keys == REFUSED else "whole" if keys == between(begin, end) else "cut"] += 1
    assert min(outcomes[each] for each in ("refused", "whole", "cut")) > 30
