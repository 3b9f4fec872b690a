"""When a scan outvotes a replica, and when that verdict ends."""

import pytest

from kvorum.integrity.scan_note import decode_file, encode_file
from kvorum.integrity.scan_state import Replica, Round, ScanState
from kvorum.statemachine.upkeep.pieces import END
from tests.unit.integrity.scanning_nodes import members

NEVER = ScanState(Round(0, 0, 0))


def settled(state, seats, replicas=()):
    return decode_file(encode_file(state.without_replaced(seats, replicas).with_verdicts(seats)))


def scanned(state, text):
    """One round. A word is a piece, with a letter for each node's hash, or a dash if the node has none."""
    words, state = text.split(), state.with_new_round(0, 0)
    bounds = [b"", *(bytes([n]) for n in range(1, len(words))), END]
    for word, begin, end in zip(words, bounds, bounds[1:], strict=False):
        seats = members(*[1] * len(word))
        hashes = {Replica(n, 1, "state"): letter for n, letter in enumerate(word) if letter != "-"}
        state = settled(state.with_piece(begin, end, hashes, seats.voters), seats)
    return state


def outvoted(state):
    return sorted(replica.node_id for replica in state.outvoted)


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        (["aab"], [2]),
        (["ccc baa ccc"], [0]),
        (["aaabc"], [3, 4]),
        (["aaa-b"], [4]),
        (["ab"], []),
        (["abc"], []),
        (["a-b"], []),
        (["aabb"], []),
        (["aa--b"], []),
        (["baa aba aab"], []),
        (["aab", "ccc"], []),
        (["aab", "cc-"], [2]),
        (["aab", "c-c"], [2]),
        (["aab", "abc"], [2]),
        (["aab", "abb"], [0]),
        (["aab", "-bb abb"], [2]),
        (["aaabb", "aaaab"], [4]),
    ],
)
def test_only_a_majority_that_agrees_outvotes(rounds, expected):
    """A majority must agree in all pieces. An outvoted replica joins a majority only in a complete round."""
    state = NEVER
    for text in rounds:
        state = scanned(state, text)
    assert outvoted(state) == expected


@pytest.mark.parametrize("incarnation", [1, 2], ids=["snapshots", "new volumes"])
def test_verdict_outlasts_the_stores_of_the_majority(incarnation):
    """Their new stores are no copies of the outvoted one."""
    seats = members(incarnation, incarnation, 1)
    state = settled(scanned(NEVER, "aab"), seats, [Replica(n, incarnation, "state.1") for n in (0, 1)])
    assert (outvoted(state), [len(group) for group in state.groups()], state.disputes()) == ([2], [2, 1], [])


def test_verdict_outlasts_the_majority():
    """One node of the majority is removed, so the next scan finds one against one."""
    state = settled(scanned(NEVER, "baa"), members(1, 1))
    assert outvoted(scanned(state, "ba")) == [0]


def test_outvoted_replicas_do_not_acquit_each_other():
    """Two sound nodes are removed, so the two outvoted ones are a majority."""
    state = settled(scanned(NEVER, "bbaaa"), members(1, 1, 1))
    assert outvoted(scanned(state, "bba")) == [0, 1]


def test_last_voter_is_not_outvoted():
    """An operator has forced that. The node must be able to fill new nodes."""
    assert outvoted(settled(scanned(NEVER, "baa"), members(1))) == []


def test_old_note_brings_no_verdict_back():
    """It comes from a node that was down."""
    before = scanned(NEVER, "aab")
    assert outvoted(settled(scanned(before, "ccc").merged(before), members(1, 1, 1))) == []
