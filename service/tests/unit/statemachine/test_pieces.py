"""The pieces of a scan hash what the state hash does, wherever they begin and end."""

from itertools import count, pairwise
from math import inf

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.core.operations import Mutation, MutationKind
from kvorum.statemachine.commits import clearing
from kvorum.statemachine.expiry.expiry import ROWS
from kvorum.statemachine.reads.clears import Clear
from kvorum.statemachine.rows.access import ACCESS_KEY
from kvorum.statemachine.rows.layout import CURRENT_DEFAULT, HISTORY, SESSIONS_MAX_KEY
from kvorum.statemachine.sessions.journal import JournalBounds
from kvorum.statemachine.upkeep import pieces
from kvorum.statemachine.upkeep.hashing import hash_state
from kvorum.statemachine.upkeep.pieces import END, Piece, Tails
from kvorum.statemachine.upkeep.sweep import sweep
from tests.unit.statemachine.session_model import SET, identified_entry

KEYS = st.sampled_from([b"a", b"a\0", b"ab", b"b", b"\xff"])
MUTATIONS = st.one_of(
    st.builds(Mutation, st.just(MutationKind.SET), st.just(b""), KEYS, st.sampled_from([b"", b"w" * 1025])),
    st.builds(Mutation, st.just(MutationKind.DELETE), st.just(b""), KEYS, st.just(b"")),
    st.builds(Mutation, st.just(MutationKind.CLEAR_RANGE), st.just(b""), st.just(b"a"), KEYS),
)


def read(store, begin=b"", rows=inf):
    """A piece that stops after about so many rows."""
    piece = Piece(store.engine.snapshot(), begin)
    while piece.reached == begin:
        piece.read(END, count(1).__next__, rows)
    piece.close()
    return piece


def assert_equal_in_pieces(fast, slow):
    begin = b""
    while begin < END:
        one, other = read(fast, begin, rows=3), read(slow, begin, rows=1)
        begin = min(one.reached, other.reached)
        assert one.hash_before(begin) == other.hash_before(begin)


def put(store, key, row):
    batch = store.engine.batch()
    batch.put(key, row)
    store.engine.write(batch)


def use_sessions(store):
    for number in range(1, 12):
        index, client_id = store.executor.applied_index + 1, b"%016d" % (number % 4)
        store.executor.apply_group([identified_entry(index, client_id, number, SET, 1000)])


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.lists(MUTATIONS, min_size=12, max_size=24), st.integers(0, 13))
def test_replicas_agree_wherever_their_sweeps_stand(make_store, mutations, watermark):
    """The pieces end in runs of garbage, and between the versions of a key."""
    swept, unswept = stores = make_store(), make_store()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(clearing, "TOMBSTONES_MAX", 1)
        for store in stores:
            store.one(store.RISE)
            for mutation in mutations:
                store.group(store.commit(store.executor.applied_index, mutation))
            store.raise_watermark(watermark)
    list(sweep(swept.engine, watermark))
    assert_equal_in_pieces(swept, unswept)
    assert_equal_in_pieces(unswept, swept)


def test_replicas_agree_wherever_their_journals_are_cut(make_store):
    """One store has its sessions in their own rows, and the other in the journal."""
    stores = make_store(), make_store(bounds=JournalBounds(1, 2, 2))
    for store in stores:
        use_sessions(store)
    assert_equal_in_pieces(*stores)
    assert_equal_in_pieces(*reversed(stores))


def test_changed_row_shows_exactly_if_it_changes_the_state_hash(make_store):
    """Each row in turn is changed, as the first row of a piece and as the last one."""
    store = make_store(bounds=JournalBounds(2, 4, 4))
    for value in (b"old", b"kept", b"x" * 2000):
        store.group(store.set(b"a", value), store.set(b"b", value), store.delete(b"b"), store.set(b"c", value, b"f"))
    use_sessions(store)
    store.one(store.RISE)
    store.raise_watermark(8)
    for key in (ACCESS_KEY, SESSIONS_MAX_KEY, *(begin for begin, _ in ROWS)):
        put(store, key, b"row")
    for version in (8, 9):
        put(store, *Clear(version, CURRENT_DEFAULT + b"x", CURRENT_DEFAULT + b"z").row(0))

    def hashes(border):
        in_pieces = [read(store, begin).hash_before(end) for begin, end in pairwise((b"", border, END))]
        return store.last(hash_state(store.engine.snapshot())), in_pieces

    for key, row in list(store.engine.iterate(b"", END)):
        for border in (key, key + b"\0"):
            whole, in_pieces = hashes(border)
            put(store, key, row[:-1] + bytes([sum(row[-1:]) ^ 1]))
            changed_whole, changed_pieces = hashes(border)
            put(store, key, row)
            assert (changed_pieces == in_pieces) == (changed_whole == whole), key


@pytest.mark.parametrize(("key", "value"), [(b"k" * 5000, b""), (b"k", b"v" * 10_000)], ids=["keys", "values"])
def test_piece_is_bounded_by_bytes_within_one_key(store, monkeypatch, key, value):
    """The clock never ends this piece."""
    monkeypatch.setattr(pieces, "MEMORY_BYTES_MAX", 30_000)
    monkeypatch.setattr(pieces, "LARGE_BYTES_MAX", 30_000)
    store.group(*[store.set(key, value)] * 10)
    assert len(list(store.engine.iterate(HISTORY, read(store, HISTORY).reached))) == 3


def test_walk_ends_beside_a_faster_writer_and_skips_no_old_row(store):
    """The writer appends ahead of the walk: in the middle of the keys, and at their end."""
    store.group(*[store.set(b"%s/%06d" % (name, n), b"v") for name in (b"a", b"b", b"c") for n in range(5)])
    old = {key for key, _ in store.engine.iterate(b"", END)}
    tails, begin, numbers = Tails(), b"", count(5)
    for _ in range(1000):
        tails.note(store.engine.snapshot(), begin)
        end = read(store, begin, rows=4).reached
        old -= {key for key, _ in store.engine.iterate(begin, end)}
        if (begin := tails.skip(end)) == END:
            break
        name = b"c" if b"c/" in begin else b"b"
        if name + b"/" in begin and begin < HISTORY:
            store.group(*[store.set(b"%s/%06d" % (name, next(numbers)), b"v") for _ in range(5)])
    assert (begin, old) == (END, set())
