"""What grants come to, compared with looking at every key."""

from __future__ import annotations

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.security.accounts import ANONYMOUS, Grant, Right
from kvorum.security.rights import Rights

KEYS = [b"", b"a", b"a\x00", b"ab", b"b", b"ba", b"c", b"\xff", b"\xff\xff"]
FAMILIES = [b"", b"f", b"g"]
keys = st.sampled_from(KEYS)
ends = st.one_of(st.none(), keys)
grants = st.lists(
    st.builds(Grant, st.sampled_from([Right.READ, Right.WRITE]), st.sampled_from([None, b"", b"f"]), keys, ends),
    max_size=6,
)


def allowed(given_: list[Grant], right: str, family: bytes, key: bytes) -> bool:
    """Whether one of the grants holds a key."""
    return any(
        grant.right == right
        and grant.family in (None, family)
        and grant.begin <= key
        and (grant.end is None or key < grant.end)
        for grant in given_
    )


@pytest.mark.slow
@given(grants, st.sampled_from([Right.READ, Right.WRITE]), st.sampled_from(FAMILIES))
def test_keys(given_, right, family) -> None:
    """The default family has two names."""
    rights = Rights("ana", given_)
    for key in KEYS:
        wanted = allowed(given_, right, family, key)
        assert (rights.key(right, family, key) is None) == wanted
        if not family:
            assert (rights.key(right, b"default", key) is None) == wanted


@pytest.mark.slow
@given(grants, st.sampled_from(FAMILIES), keys, ends)
def test_ranges(given_, family, begin, end) -> None:
    """A range is allowed if all its keys are. The first one that is not is its begin, or where a grant ends."""
    candidates = {begin, *(grant.end for grant in given_ if grant.end is not None)}
    inside = [key for key in candidates if key >= begin and (end is None or key < end)]
    wanted = all(allowed(given_, Right.READ, family, key) for key in inside)
    assert (Rights("ana", given_).range(Right.READ, family, begin, end) is None) == wanted


@pytest.mark.slow
@given(grants, grants)
def test_covers(one, more) -> None:
    """Whoever gets more rights has lost nothing; whoever has lost something is told so."""
    before, after = Rights("ana", one), Rights("ana", more)
    assert Rights("ana", [*one, *more]).covers(before)
    if after.covers(before):
        for right in (Right.READ, Right.WRITE):
            for family in FAMILIES:
                assert all(allowed(more, right, family, key) for key in KEYS if allowed(one, right, family, key))


def test_refusal_names_the_right_and_the_command() -> None:
    """For a user as for a stranger, and never the key."""
    refusal = Rights("ana", []).key(Right.WRITE, b"f", b"secret")
    assert isinstance(refusal, Refusal)
    assert refusal.code == ErrorCode.PERMISSION_DENIED
    assert "kvorum grant ana write" in refusal.text
    assert "for raw keys, write --prefix" in refusal.text
    assert "secret" not in refusal.text
    stranger = Rights(ANONYMOUS, []).admin()
    assert (stranger.code, "kvorum user add" in stranger.text) == (ErrorCode.UNAUTHENTICATED, True)


def test_memory_grows_with_the_grants_and_not_with_their_square() -> None:
    """A grant for all families is stored once, not once per family."""
    given_ = [Grant(Right.READ, b"f%d" % number, b"z", None) for number in range(1000)]
    given_ += [Grant(Right.READ, None, b"%04d" % number, b"%04d!" % number) for number in range(1000)]
    tracemalloc.start()
    rights = Rights("ana", given_)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert rights.key(Right.READ, b"f7", b"0042") is None
    assert peak < 4_000_000
