"""Packed tuples have FoundationDB's bytes; its own Python package is the judge."""

from __future__ import annotations

import contextlib
import struct
import types
from enum import Enum, IntEnum
from typing import Any
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum_client.errors import InvalidRequestError
from kvorum_client.subspace import Subspace
from kvorum_client.tuples import NESTING_MAX, Element, SingleFloat, Versionstamp, pack, unpack

fdb = pytest.importorskip("fdb")
fdb.impl = types.SimpleNamespace(Value=type("Value", (), {}))  # the part that needs the native library
judge = pytest.importorskip("fdb.tuple")

SINGLE = st.floats(width=32, allow_nan=False).map(SingleFloat)
STAMP = st.builds(Versionstamp, st.binary(min_size=10, max_size=10), st.integers(0, 65_535))
LAST_SHORT = (1 << 64) - 1
INTEGER = (st.integers() | st.integers(-(1 << 80), 1 << 80)).filter(lambda number: abs(number) != LAST_SHORT)
SIMPLE: st.SearchStrategy[Any] = st.one_of(
    st.none(), st.binary(max_size=5), st.text(max_size=5), INTEGER,
    st.floats(allow_nan=False), st.booleans(), st.uuids(), SINGLE, STAMP
)  # fmt: skip
TUPLES = st.recursive(SIMPLE, lambda inner: st.lists(inner, max_size=3).map(tuple), max_leaves=8).map(lambda x: (x,))


def theirs(item: Element) -> Any:
    """The same in the types of the judge."""
    if isinstance(item, SingleFloat):
        return judge.SingleFloat(item.value)
    if isinstance(item, Versionstamp):
        return judge.Versionstamp(*item)
    return tuple(map(theirs, item)) if isinstance(item, tuple) else item


@pytest.mark.slow
@given(TUPLES)
def test_tuple_has_the_bytes_of_foundationdb_and_comes_back(items: tuple[Element, ...]) -> None:
    """For everything that a tuple can hold."""
    packed = pack(items)

    assert packed == judge.pack(theirs(items))
    assert unpack(packed) == items
    assert unpack(b"prefix" + packed, 6) == items


@pytest.mark.parametrize(("number", "packed"), [(LAST_SHORT, "1c" + "ff" * 8), (-LAST_SHORT, "0c" + "00" * 8)])
def test_largest_integer_of_eight_bytes_follows_the_specification(number: int, packed: str) -> None:
    """The judge uses the form that the specification has for nine bytes and more; each reads the other's."""
    assert pack((number,)).hex() == packed
    assert unpack(judge.pack((number,))) == judge.unpack(pack((number,))) == (number,)


@pytest.mark.slow
@given(st.lists(st.integers(-(1 << 70), 1 << 70)), st.lists(st.text()))
def test_packed_tuples_sort_as_what_they_hold(numbers: list[int], texts: list[str]) -> None:
    """So a range of keys is a range of numbers, or of names."""
    assert sorted(numbers, key=lambda number: pack((number,))) == sorted(numbers)
    assert sorted(texts, key=lambda text: pack((text,))) == sorted(texts, key=str.encode)


@given(st.binary(max_size=20))
def test_any_bytes_are_a_tuple_or_a_value_error(key: bytes) -> None:
    """Keys of others are never misread into another exception."""
    with contextlib.suppress(ValueError):
        unpack(key)


def test_subclasses_are_packed_as_what_they_are() -> None:
    """An enum of strings is its value, not its name."""

    class Colour(str, Enum):  # noqa: UP042 - its `str` is not its value
        RED = "red"

    class Size(IntEnum):
        LARGE = 5

    assert pack((Colour.RED, Size.LARGE)) == pack(("red", 5))


def test_tuple_refuses_what_it_cannot_hold() -> None:
    """Before anything is sent."""
    deep: Element = ()
    for _ in range(NESTING_MAX + 1):
        deep = (deep,)
    with pytest.raises(InvalidRequestError, match="nested"):
        pack((deep,))
    with pytest.raises(InvalidRequestError, match="255 bytes"):
        pack((1 << 2040,))
    with pytest.raises(TypeError, match="of type object"):
        pack((object(),))  # type: ignore[arg-type]
    with pytest.raises(InvalidRequestError, match="10 bytes"):
        pack((Versionstamp(b"short"),))


def test_subspace_does_not_contain_its_namesakes() -> None:
    """`app` is another part than `app2`, and a key has one home."""
    app = Subspace(("app",))
    begin, end = app.range()

    assert begin <= app.pack("x") < end
    assert not begin <= Subspace(("app2",)).pack("x") < end
    assert (app / "users").pack(7) == app.pack(("users", 7)) == pack(("app", "users", 7))
    assert app.unpack(app.pack("x")) == "x"
    assert app.unpack(app.pack(("x", 1))) == ("x", 1)
    assert app.unpack(app.pack((("x", 1),))) == (("x", 1),)
    assert app.pack(["x", 1]) == app.pack(("x", 1))
    with pytest.raises(TypeError, match="None is no key"):
        app.pack(None)
    with pytest.raises(ValueError, match="not in this subspace"):
        app.unpack(Subspace(("app2",)).pack("x"))


def test_single_floats_keep_their_bits() -> None:
    """A float of 32 bits is no rounded double."""
    value = struct.unpack(">f", b"\x40\x49\x0f\xdb")[0]

    assert unpack(pack((SingleFloat(value), UUID(int=5)))) == (SingleFloat(value), UUID(int=5))
