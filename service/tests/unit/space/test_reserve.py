"""Who may use how much of the reserve, and how it is refilled."""

from itertools import permutations
from math import inf

import pytest

from kvorum.core.codec import TAG_BYTES, encode_operation
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind
from kvorum.space.reserve import RESERVE_PARTS, Reserve

WORK, ACKS, SESSIONS = (RESERVE_PARTS[name] for name in (b"work", b"acks", b"sessions"))
FULL = 5000


def left_after(reserve, stored, spare=inf, *, is_in_use=True):
    reserve.look(80, stored, spare, is_in_use=is_in_use)
    return reserve.left_bytes


def use_up(reserve, part):
    """The bytes that the part gets."""
    return 2 * sum(reserve.take(part, 1) for _ in range(100))


def ack(reserve, message_bytes, *more, part=ACKS):
    """Delete a message of this size, with its key."""
    commit = AtomicCommit(0, (Mutation(MutationKind.DELETE, b"", b"m"), *more))
    reserve.count_deletes(bytes([part] * TAG_BYTES) + encode_operation(commit), lambda *_: bytes(message_bytes - 1))


@pytest.fixture
def reserve():
    reserve = Reserve()
    left_after(reserve, FULL)
    return reserve


@pytest.mark.parametrize("order", [*permutations((WORK, ACKS, SESSIONS))])
def test_each_part_has_a_floor_whoever_comes_first(reserve, order):
    """Together they get the reserve and the floors, and no more."""
    got = {part: use_up(reserve, part) for part in order}

    assert got[order[0]] == {WORK: 50, ACKS: 70, SESSIONS: 80}[order[0]]
    assert min(got[WORK], got[ACKS]) >= 10
    assert got[SESSIONS] >= 20
    assert sum(got.values()) == 100


@pytest.mark.parametrize(("before", "after"), [(20, 20), (50, 20), (70, 10)])
def test_workers_leave_sessions_their_last_quarter(reserve, before, after):
    """Also if sessions have used as much already."""
    assert reserve.take(SESSIONS, before // 2)
    use_up(reserve, WORK)
    use_up(reserve, ACKS)

    assert use_up(reserve, SESSIONS) == after


def test_growth_from_deletes_and_expiry_uses_nothing(reserve):
    """Nor does the end of that growth give anything back."""
    assert reserve.take(SESSIONS, 5)

    assert [left_after(reserve, FULL + grown) for grown in (10, 900, 10, 900)] == [70] * 4
    assert use_up(reserve, SESSIONS) == 70


def test_reclaimed_space_refills_the_reserve(reserve):
    """A store that shrinks gives no more than the whole reserve at once. A store that is full anew has all of it."""
    use_up(reserve, SESSIONS)
    assert [left_after(reserve, FULL + grown) for grown in (60, 40, -1000)] == [20, 40, 80]
    use_up(reserve, SESSIONS)
    assert left_after(reserve, 0, is_in_use=False) == 80
    assert left_after(reserve, 7000) == 80


def test_sessions_do_not_get_the_space_that_workers_give_back(reserve):
    """Else a flood of visitors would stop the workers after one round."""
    stored = FULL + use_up(reserve, SESSIONS)
    for _ in range(3):
        assert (use_up(reserve, SESSIONS), use_up(reserve, ACKS), use_up(reserve, WORK)) == (0, 10, 10)
        ack(reserve, 5)
        left_after(reserve, stored)


def test_large_results_take_no_space_of_sessions_that_end(reserve):
    """Results get only what their messages have freed. A claim moves a message, and so frees nothing."""
    stored = FULL + use_up(reserve, SESSIONS) + use_up(reserve, WORK)
    for _ in range(10):
        ack(reserve, 1)
        ack(reserve, 9, Mutation(MutationKind.SET, b"", b"h", bytes(8)))
        ack(reserve, 9, part=SESSIONS)
        left_after(reserve, stored - 22)
        assert (use_up(reserve, WORK), use_up(reserve, SESSIONS)) == (2, 20)


def test_results_do_not_get_the_space_that_sessions_give_back(reserve):
    """Else the workers would stop logins in the end."""
    stored = FULL + use_up(reserve, WORK)
    for _ in range(3):
        assert (use_up(reserve, WORK), use_up(reserve, SESSIONS)) == (0, 40)
        left_after(reserve, stored)


def test_the_volume_bounds_the_reserve(reserve):
    """Also before the store is found full, since a burst can come between two looks. Acks get the last bytes."""
    assert [left_after(reserve, FULL, spare) for spare in (30, -5)] == [10, 0]
    assert not reserve.take(ACKS, 1)
    assert left_after(reserve, 0, 30, is_in_use=False) == 10
    assert [use_up(reserve, part) for part in (0, 77, SESSIONS)] == [0, 0, 10]
    left_after(reserve, 0, 8, is_in_use=False)
    assert [use_up(reserve, part) for part in (SESSIONS, WORK, ACKS)] == [0, 0, 8]


def test_writes_before_a_leaders_first_look_count(reserve):
    """They are in the store when the count begins."""
    left_after(reserve, 0, is_in_use=False)
    assert reserve.take(SESSIONS, 20)
    assert [left_after(reserve, FULL + 40) for _ in range(2)] == [40, 40]
