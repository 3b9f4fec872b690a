"""How the results of pieces are judged and stored."""

from zlib import crc32

import pytest

from kvorum.integrity.scan_note import decode_file, encode_file
from kvorum.integrity.scan_state import Replica, Round, ScanState
from kvorum.statemachine.upkeep.pieces import END
from tests.unit.integrity.scanning_nodes import members

BEGUN = ScanState(Round(0, 0, 0)).with_new_round(100, 5000)


def judged(state, letters, begin=b"", end=END):
    """One letter for each node's hash, or a dash if the node has none."""
    hashes = {Replica(n, 1, "state"): letter for n, letter in enumerate(letters) if letter != "-"}
    return decode_file(encode_file(state.with_piece(begin, end, hashes, (0, 1, 2))))


def groups(state):
    return [[replica.node_id for replica in group] for group in state.groups()]


@pytest.mark.parametrize(
    ("first", "second", "incomplete", "expected"),
    [
        ("aaa", "bbb", 0, []),
        ("aa-", "bbb", 1, []),
        ("aaa", "bb-", 1, []),
        ("baa", "ccc", 0, [[1, 2], [0]]),
        ("-ab", "-cc", 1, [[1], [2]]),
        ("aab", "cdc", 0, [[0], [1], [2]]),
    ],
)
def test_pieces_add_up(first, second, incomplete, expected):
    """A missing result is neither a difference nor a success. Nodes agree only if they do so in all pieces."""
    state = judged(judged(BEGUN, first, end=b"m"), second, begin=b"m")
    assert (state.incomplete, groups(state)) == (incomplete, expected)


@pytest.mark.parametrize(
    ("letters", "incarnation", "stays"), [("cc-", 1, True), ("c-d", 1, True), ("ccc", 1, False), ("---", 2, False)]
)
def test_difference_stays_until_a_complete_scan_or_a_new_volume(letters, incarnation, stays):
    """A scan that lacks a node neither ends nor shortens the report, and an old note does not bring it back."""
    before = judged(BEGUN, "aab")
    state = judged(before.with_new_round(200, 1000), letters).merged(before)
    assert groups(state.without_replaced(members(1, 1, incarnation), [])) == ([[0, 1], [2]] if stays else [])


def test_position_in_an_earlier_round_does_not_count():
    """A former leader may still tell of it."""
    before = judged(BEGUN, "aaa", end=b"m")
    state = before.with_new_round(200, 1000)
    assert state.merged(before) == before.merged(state) == state


def test_file_with_a_flipped_bit_is_refused():
    """A changed key would let the scan skip rows."""
    with pytest.raises(ValueError, match="checksum"):
        decode_file(encode_file(BEGUN).replace(b"100", b"101"))


def test_file_without_pieces_keeps_its_schedule_and_its_difference():
    """0.10.0 writes such a file."""
    text = (
        b'{"latest": [3, 9, 7], "own": null, "complete": [2, 8, 6], "unequal": [[0, 1, "a"], [1, 1, "a"], [2, 1, "b"]],'
        b' "is_reading": true, "can_read": true}'
    )
    state = decode_file(b"%08x %s" % (crc32(text), text))
    state = state.without_replaced(members(1, 1, 1), [Replica(2, 1, "state.4")])
    assert (state.latest, state.incomplete, state.compared, groups(state)) == ((3, 9, 7), 1, b"", [[0, 1], [2]])
    assert groups(state.without_replaced(members(1, 1, 1), [Replica(2, 1, "state.5")])) == []
