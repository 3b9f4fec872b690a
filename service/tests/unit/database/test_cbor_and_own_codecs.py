"""`values=cbor` gives back what JSON cannot hold, and a program can bring a codec of its own."""

from __future__ import annotations

import dataclasses
import hashlib
import json
import sys
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import cbor2
import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum_client.database.values.codecs import codec_named

CBOR, JSON = codec_named("cbor"), codec_named("json")
LIKE_TEXT = int.from_bytes(b"12345678", "little")
VALUES = [
    *(b"", b"\xff\x00", "é\0", True, 1.5, float("inf"), 0, -1, 2**63 - 1, -(2**63), 2**63, -(2**200), LIKE_TEXT),
    *("1234567", b"123456\0", [1, 2, 3, 4, 5, 6, 0]),  # eight bytes of CBOR
    *(datetime(2026, 1, 2, 3, 4, 5, 6, zone) for zone in (None, UTC, timezone(timedelta(hours=-3.5)))),
    *(date(2026, 1, 2), time(3, 4, 5, 6), timedelta(-1, 2, 3), UUID(int=7)),
    *map(Decimal, ("1.10", "-0", "NaN", "-Infinity", "1." + "1" * 50)),
    *({1, 2}, {(1, "a"): None, 2: b"", None: [], time(1): {UUID(int=1)}, "2": {}}),
]


@pytest.fixture(scope="module")
def shared():
    with kvorum.connect("memory:?values=cbor") as db:
        yield db


@pytest.fixture
def db(shared, request):
    return shared / request.node.name


@pytest.mark.parametrize("value", VALUES, ids=lambda value: ascii(value)[:40])
def test_cbor_value_comes_back_as_it_was(db, value):
    """With its type and its digits, alone and inside of others."""
    db.set_many({"alone": value, "inside": {"a": [value]}})
    assert repr(db.get("alone")) == repr(db.get("inside")["a"][0]) == repr(value)


KEYS = st.one_of(st.integers(), st.text(), st.binary(), st.datetimes(), st.uuids(), st.decimals(allow_nan=False))


@pytest.mark.slow
@settings(derandomize=True, max_examples=150, deadline=None, database=None)
@given(st.recursive(KEYS | st.sets(KEYS), lambda inner: st.lists(inner) | st.dictionaries(KEYS, inner), max_leaves=8))
def test_cbor_keeps_any_value(value):
    """And only an integer can be counted."""
    stored = CBOR.encode(value)
    assert CBOR.decode(stored) == value
    assert len(stored) != 8 or type(value) is int


def test_cbor_keeps_long_strings():
    """The library reads them in chunks, and some of its releases get that wrong."""
    for value in ("a" + "é" * 70_000, bytes(range(251)) * 1000):
        assert CBOR.decode(CBOR.encode(value)) == value


def test_cbor_writes_the_same_bytes_whatever_stands_beside_a_value():
    """Only a value with some types, such as a time, is given to the library together with kvorum's encoders."""
    for value in (*VALUES, bytearray(b"a"), memoryview(b"a"), kvorum.Versionstamp(bytes(10), 2), range(3)):
        for nested in ([value], {"a": (value,)}):
            assert CBOR.encode([nested, 0, bytes(9), time(1)])[1:].startswith(CBOR.encode([nested, 0, bytes(9)])[1:])


def test_cbor_writes_the_same_bytes_with_every_version_of_its_library():
    """Those of release 0.5.0."""
    assert hashlib.sha256(CBOR.encode(VALUES)).hexdigest()[:16] == "a2d11bfe113de607"


def test_cbor_is_what_other_libraries_read():
    """Also where it is lengthened so as not to look like a counter."""
    for value in ({"a": [1, b"x"]}, "1234567"):
        assert cbor2.loads(CBOR.encode(value)) == value


def test_cbor_counts_as_json_does(db):
    """A value of eight bytes is no counter, nor is an integer beyond 64 bits."""
    db.set_many({"n": 5, "text": "1234567", "large": 2**70})
    db.add("n", -7)
    assert db.get("n") == db.with_codec("json").get("n") == -2
    with pytest.raises(TypeError, match="no counter"):
        db.add("text")
    with pytest.raises(TypeError, match="key 'large': .* no counter"):
        db.add("large")
    with pytest.raises(kvorum.InvalidRequestError, match="does not fit"):
        db.add("n", 2**70)


def nested(depth, wrap):
    value = 1
    for _ in range(depth):
        value = wrap(value)
    return value


@pytest.mark.parametrize(
    "wrap", [lambda x: [x], lambda x: {"k": x}, lambda x: frozenset({x})], ids=["list", "dict", "set"]
)
def test_cbor_nesting_is_bounded(db, wrap):
    """What can be written can be read; the library alone would crash on a deep value."""
    db.set("deep", nested(100, wrap))
    assert db.get("deep") == nested(100, wrap)
    for depth in (101, 3000):
        with pytest.raises(ValueError, match="key 'deep': a value may be nested 100 deep"):
            db.set("deep", nested(depth, wrap))


@pytest.mark.parametrize("value", [None, object(), [{"a": len}], {1j: 1}, cbor2.CBORTag(27, ["Decimal", "1"])])
def test_cbor_refuses_other_types(db, value):
    """The error names the key."""
    with pytest.raises(TypeError, match=r"key \('a', 1\): .*cannot"):
        db.set(("a", 1), value)


@pytest.mark.parametrize(
    "stored",
    [
        *map(JSON.encode, ("hello", "123456", 1.5, True, {"a": 1}, [1], 2**70)),
        *(b"", b"\x81" * 100_000, b"\x5b" + b"\x7f" * 8),
        *(cbor2.dumps(cbor2.CBORTag(*tag)) for tag in ((27, ["eval", "1"]), (27, 5), (27, ["time", 1]), (999, 1))),
    ],
    ids=lambda stored: ascii(stored[:20]),
)
def test_cbor_names_the_key_of_what_it_cannot_read(db, stored):
    """JSON, what is cut or too deep, and unknown tags."""
    db.with_codec("bytes").set("k", stored)
    with pytest.raises(ValueError, match="key 'k': the value .* is not CBOR"):
        db.get("k")


def test_cbor_without_its_library_says_what_to_install(monkeypatch):
    """At `connect`."""
    monkeypatch.setitem(sys.modules, "cbor2", None)
    monkeypatch.delitem(sys.modules, "kvorum_client.database.values.cbor")
    with pytest.raises(ImportError, match=r"pip install '\.\[cbor\]'"):
        kvorum.connect("memory:", codec="cbor")


def test_command_line_reads_and_writes_cbor(tmp_path):
    """It takes JSON, and shows other types as Python writes them."""
    url = f"file:{tmp_path}?values=cbor"

    def command(*words):
        ended = CliRunner().invoke(app, [*words, "--url", url])
        assert ended.exit_code == 0, ended.output
        return ended.stdout

    command("set", "a", '{"n": 1}')
    with kvorum.connect(url) as db:
        assert db.get("a") == {"n": 1}
        db.set("b", {1: [b"x", Decimal(2)]})
        shown = [pair["value"] for pair in json.loads(command("range", "-o", "json"))]
    assert shown == [{"n": 1}, {"1": ["b'x'", "Decimal('2')"]}]


class Typed:
    def __init__(self, kind):
        adapter = pydantic.TypeAdapter(kind)
        self.encode, self.decode = adapter.dump_json, adapter.validate_json


@dataclasses.dataclass
class Point:
    x: int
    seen: date


class User(pydantic.BaseModel):
    id: UUID
    at: Point


POINT = Point(1, date(2026, 1, 2))


@pytest.mark.parametrize("value", [POINT, User(id=UUID(int=1), at=POINT)], ids=["dataclass", "model"])
async def test_own_codec_serves_every_call(value):
    """Through `connect`, and beside other values in one transaction."""

    async def both(tr):
        tr.set(("a", 2), await tr.get(("a", 1)))
        tr.with_codec("json").add("count")

    async with kvorum.connect_async("memory:", codec=Typed(type(value))) as db, db.watch("a") as changes:
        await db.set(("a", 1), value)
        await db.run(both)
        assert [each async for _, each in (db / "a").items()] == [value, value]
        assert (await anext(changes)).value == value
        assert await db.with_codec("json").get("count") == 1


def test_errors_of_an_own_codec_name_the_key(db):
    """They are the cause of the usual ones, and nothing is counted that it could not read."""
    points = db.with_codec(Typed(Point))
    db.set("k", "no point")
    with pytest.raises(ValueError, match="key 'k': Typed cannot decode") as raised:
        points.get("k")
    assert isinstance(raised.value.__cause__, pydantic.ValidationError)
    with pytest.raises(TypeError, match="key 'k': Typed cannot encode"):
        points.set("k", object())
    with pytest.raises(TypeError, match="nothing can be added"):
        points.add("n")
    text = Typed(Point)
    text.encode = str
    with pytest.raises(TypeError, match="must return bytes, not str"):
        db.with_codec(text).set("k", POINT)
    assert [*db.items()] == [("k", "no point")]


@pytest.mark.parametrize("codec", [json, Typed, 5])
def test_what_is_no_codec_is_refused_at_once(codec):
    """Also a class in the place of an instance."""
    with pytest.raises(TypeError, match="methods encode and decode"):
        kvorum.connect("memory:", codec=codec)
