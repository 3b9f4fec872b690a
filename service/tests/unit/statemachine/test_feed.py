"""
The feed of changes against a model that knows no groups and no rows.

Goal: whoever reads on from any readable version, in pieces of any size, gets each change of the log in its ranges once
and in order, whatever was swept meanwhile.
"""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.statemachine.reads import feed
from kvorum.statemachine.reads.feed import Commits
from kvorum.statemachine.reads.recent import FRESH_ROWS_MAX
from kvorum.statemachine.rows.changes import put_changes
from kvorum.statemachine.rows.layout import HISTORY_DEFAULT, KIND_SET, change_record, clear_record, pack_u32
from kvorum.statemachine.upkeep.sweep import sweep
from tests.support.store_model import BOUNDS, CUTS, FAMILIES, LOGS, Model, apply_in_groups

RANGES = st.lists(
    st.tuples(st.sampled_from([*FAMILIES, b"?"]), st.sampled_from(BOUNDS), st.none() | st.sampled_from(BOUNDS)),
    min_size=1,
    max_size=4,
)


def expected_events(model: Model, ranges, after: int) -> list[tuple]:
    """Version, family name, key and value of every change that somebody who watches these ranges must hear of."""
    return sorted(
        (version, family or b"default", key, value)
        for (family, key), writes in model.writes.items()
        for version, value in writes
        if version > after
        and any(family == name and begin <= key and (end is None or key < end) for name, begin, end in ranges)
    )


def pieces(executor, after: int) -> list[Commits]:
    """Everything behind a version, as it comes from the store."""
    found = []
    while after < executor.applied_index:
        found.append(executor.feed.read(after, executor.applied_index))
        after = found[-1].upto
    return found


def events(executor, commits: Commits, ranges, after: int) -> list[tuple]:
    located = executor.feed.locate(ranges)
    places = commits.select(located, after)
    assert bool(commits.select(located, 0)) is any(map(commits.reaches, located.begins, located.ends))
    return [
        (
            commits.versions[place],
            located.family(commits.keys[place]),
            commits.key(place),
            executor.feed.value(commits, place),
        )
        for place in places
    ]


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(LOGS, CUTS, RANGES, st.integers(0, 24), st.integers(0, 24), st.sampled_from([1, 60, 100_000]), st.data())
def test_feed_gives_every_change_once_and_in_order(make_store, log, cuts, ranges, after, watermark, size, data) -> None:
    """From any version at or above the watermark, also where several pieces are joined."""
    model, store = Model(), make_store()
    for index, operation in enumerate(log, 1):
        model.apply(index, operation)
    apply_in_groups(store, log, cuts)
    after = min(after, len(log))
    store.raise_watermark(min(watermark, after))
    list(sweep(store.engine, min(watermark, after), 2))

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(feed, "COMMITS_BYTES", size)
        found = pieces(store.executor, after)
    if len(found) > 1:
        first = data.draw(st.integers(0, len(found) - 2))
        end = data.draw(st.integers(first + 1, len(found)))
        found[first:end] = [Commits.joined(found[first:end])]

    assert expected_events(model, ranges, after) == [
        event for commits in found for event in events(store.executor, commits, ranges, after)
    ]


def test_commit_is_never_divided(store) -> None:
    """Neither between rows of the store nor between pieces."""
    keys = [b"%04d" % number + bytes(400) for number in range(400)]
    store.group(*[store.commit(0, *(store.set(key, b"v") for key in keys)) for _ in range(3)])

    assert [(1, 400), (2, 400), (3, 400)] == [
        (commits.upto, len(commits.keys)) for commits in pieces(store.executor, 0)
    ]


def test_clear_of_a_range_reaches_everybody_whose_ranges_it_touches(store) -> None:
    """It is one change with both bounds, before the keys that its commit wrote again; also where pieces are joined."""
    store.group(store.set(b"a", b"1"), store.set(b"x", b"1", b"f"), *[store.NOOP] * 2)
    earlier = store.executor.feed.read(0, 2)
    version = (3).to_bytes(8, "big")
    rows = [
        clear_record(version, 0, b"b", b"d"),
        clear_record(version, 1, b"b", b""),
        change_record(version, KIND_SET, b"\0", b"b"),
    ]
    batch = store.engine.batch()
    put_changes(batch.put, rows)
    batch.put(HISTORY_DEFAULT + pack_u32(1) + b"b" + version + KIND_SET, b"new")
    store.engine.write(batch)
    store.reopen()
    executor = store.executor
    for commits in (executor.feed.read(0, 4), Commits.joined([earlier, executor.feed.read(2, 4)])):
        located = executor.feed.locate([(b"", b"", None), (b"f", b"", None)])
        assert [(2, b"x"), (3, b"b"), (3, b"b"), (3, b"b")] == [
            (commits.versions[place], commits.key(place)) for place in commits.select(located, 1)
        ]
        assert [b"d", b""] == [commits.clear_end(p) for p in commits.select(located, 2) if commits.kinds[p] == 3]
        for begin, end, touched in ((b"c", b"cc", 1), (b"b", b"b\0", 2), (b"d", None, 0), (b"", b"b", 0)):
            located = executor.feed.locate([(b"", begin, end)])
            places = commits.select(located, 1)
            reached = any(map(commits.reaches, located.begins, located.ends))
            assert (touched, bool(touched) or begin == b"") == (len(places), reached)
            assert [3, 1][:touched] == [commits.kinds[place] for place in places]


def test_newest_changes_are_read_without_the_store(make_store) -> None:
    """Those of the latest groups are at hand, whatever their number; after a restart they come from the store."""
    store = make_store()
    versions = []
    for number in range(3 * FRESH_ROWS_MAX + 9):
        store.group(store.set(b"%d" % number, b""), store.NOOP)
        versions.append(store.executor.applied_index - 1)
        for after in versions[-5:]:
            (commits,) = pieces(store.executor, after) or (None,)
            assert commits is not None
            assert commits.versions == [version for version in versions if version > after]
    view, store.executor.feed._view = store.executor.feed._view, None
    assert 1 == len(pieces(store.executor, versions[-2])[0].keys)
    store.executor.feed._view = view
    store.reopen()
    assert 1 == len(pieces(store.executor, versions[-2])[0].keys)
