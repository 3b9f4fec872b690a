"""The short ways of the client's codecs give what the general ones give."""

import json
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from thriftpy2.protocol.cybin import TCyBinaryProtocol
from thriftpy2.transport.memory import TCyMemoryBuffer

import kvorum_idl
from kvorum_client import tuples
from kvorum_client._connections.wire import MessageScanner, Method
from kvorum_client.database.values.codecs import CODECS, decode_keys, decode_page, decode_value
from kvorum_client.subspace import Subspace

SERVICE = kvorum_idl.TransactionalKV
SEEDED = settings(derandomize=True, deadline=None)
SIMPLE = {
    2: st.booleans(),
    4: st.floats(allow_nan=False),
    8: st.integers(-(2**31), 2**31 - 1),
    10: st.integers(-(2**63), 2**63 - 1),
    11: st.text(max_size=4),
    18: st.binary(max_size=6),
}
ELEMENTS = st.text("a\0\xff", max_size=3) | st.integers(-(2**65), 2**65) | st.booleans() | st.binary(max_size=2)
KEYS = st.lists(ELEMENTS | st.none() | st.tuples(ELEMENTS), max_size=3).map(tuple)


def values(kind, inner=None):
    if kind == 15:
        return st.lists(values(*inner) if isinstance(inner, tuple) else values(inner), max_size=3)
    if kind != 12:
        return SIMPLE[kind]
    specs = inner.thrift_spec.values()
    return st.builds(inner, **{s[1]: values(s[0], s[2]) if s[-1] else st.none() | values(s[0], s[2]) for s in specs})


def containers(inner):
    return st.lists(inner, max_size=2) | st.dictionaries(st.text(max_size=2), inner, max_size=2)


def general(name, data):
    assert MessageScanner().find_end(data, 0) == len(data)
    protocol = TCyBinaryProtocol(TCyMemoryBuffer(data))
    assert protocol.read_message_begin() == (name, 2, 7)
    reply = protocol.read_struct(getattr(SERVICE, name + "_result")()).success
    if hasattr(reply, "key_values"):
        reply.key_values = [(pair.key, pair.value) for pair in reply.key_values]
    return reply


@pytest.mark.slow
@SEEDED
@given(st.sampled_from(SERVICE.thrift_services), st.data())
def test_reply_is_taken_as_thriftpy2_reads_it_and_a_damaged_one_never_otherwise(name, data):
    """Every whole reply is taken at once; cut, followed by more or changed, it is left alone or read the same."""
    result = getattr(SERVICE, name + "_result")
    response = result.thrift_spec[0][2]
    method = Method(name)
    out = TCyMemoryBuffer()
    protocol = TCyBinaryProtocol(out)
    protocol.write_message_begin(name, 2, 7)
    protocol.write_struct(result(data.draw(values(12, response))))
    whole = out.getvalue()

    assert method.take(whole, 7) == general(name, whole)
    assert method.take(whole, 8) is None
    assert method.take(whole + whole, 7) is None
    for at in range(len(whole)):
        assert method.take(whole[:at], 7) is None
        for byte in (b"\0", b"\x7f", b"\xff"):
            changed = whole[:at] + byte + whole[at + 1 :]
            if (taken := method.take(changed, 7)) is not None:
                assert taken == general(name, changed) or "nan" in repr(taken)


@pytest.mark.slow
@SEEDED
@given(KEYS, st.binary(max_size=3))
def test_keys_are_packed_and_unpacked_as_element_by_element(key, damage):
    """Strings and integers, which `pack` and `unpack` do themselves, have the general bytes and errors."""
    packed = bytearray()
    for item in key:
        tuples._encode(item, packed, 0)
    assert tuples.pack(key) == packed

    for data in (bytes(packed) + damage, bytes(packed[:-1])):
        items, at = [], 0
        try:
            while at < len(data):
                item, at = tuples._decode(data, at, 0)
                items.append(item)
        except ValueError as error:
            with pytest.raises(type(error)):
                tuples.unpack(data)
        else:
            assert repr(tuples.unpack(data)) == repr(tuple(items))


@pytest.mark.slow
@SEEDED
@given(KEYS, st.lists(KEYS.filter(bool), max_size=3))
def test_page_is_decoded_as_pair_by_pair(start, rests):
    """A page gives the keys and values of its pairs, up to a bad value, whose error names its key."""
    space, codec = Subspace(("app",)), CODECS["json"]
    pairs = [(space.pack(start + rest), codec.encode([n])) for n, rest in enumerate(rests)]
    page = decode_page(space, codec, [*pairs, (space.pack((*start, "bad")), b"{")], start)

    assert [next(page) for _ in pairs] == [decode_pair(space, codec, *pair) for pair in pairs]
    with pytest.raises(ValueError, match=r"key .*'bad'.*not JSON"):
        next(page)


@pytest.mark.slow
@SEEDED
@given(st.recursive(st.text(max_size=3) | st.floats() | st.booleans(), containers, max_leaves=4))
def test_json_has_the_text_of_the_standard_library(value):
    """Values are stored as `json.dumps` writes them, and refused as it refuses them."""
    try:
        text = json.dumps(value, ensure_ascii=False, separators=(",", ":"), allow_nan=False)
    except ValueError:
        with pytest.raises(ValueError, match="Out of range"):
            CODECS["json"].encode(value)
    else:
        assert CODECS["json"].encode(value) == text.encode()
        assert CODECS["json"].decode(text.encode()) == value


def test_value_that_was_refused_can_be_stored_once_it_is_mended():
    """An encoder that is used again does not take the value for a part of itself."""
    value = [[object()]]
    with pytest.raises(TypeError):
        CODECS["json"].encode(value)
    value[0].clear()
    assert CODECS["json"].encode(value) == b"[[]]"


def test_many_pairs_are_taken_as_thriftpy2_reads_them():
    """A long list is read in bulk. Cut or changed, it is left alone or read the same."""
    pairs = [kvorum_idl.KeyValue(b"k%d" % size, bytes(size)) for size in range(10)]
    out, method = TCyMemoryBuffer(), Method("getRange")
    protocol = TCyBinaryProtocol(out)
    protocol.write_message_begin("getRange", 2, 7)
    protocol.write_struct(SERVICE.getRange_result(kvorum_idl.GetRangeResponse(pairs, success=True, has_more=False)))
    whole = out.getvalue()

    assert method.take(whole, 7) == general("getRange", whole)
    for at in range(len(whole)):
        assert method.take(whole[:at], 7) is None
        for byte in (b"\0", b"\x09", b"\xff"):
            changed = whole[:at] + byte + whole[at + 1 :]
            if (taken := method.take(changed, 7)) is not None:
                assert taken == general("getRange", changed)


def decode_pair(space, codec, packed, value):
    key = space.unpack(packed)
    return key, decode_value(codec, key, value)


def until_error(pairs):
    found = []
    try:
        found.extend(pairs)
    except ValueError as error:
        found.append(error)
    return repr(found)


@pytest.mark.slow
@pytest.mark.parametrize("start", [(), ("user", 7)])
def test_long_page_is_decoded_as_pair_by_pair(start):
    """Among the pairs are bad keys, counters, and values that are JSON only together with their neighbours."""
    space, codec, chance = Subspace(("app",)), CODECS["json"], random.Random(0)
    rests = [(0,), (300,), (-1,), (2**64,), ("",), ("é",), ("a\0",), ("a", "b"), (1, 2), (b"b",), (None,), ((1,),)]
    good = [b'{"a":[1,{}]}', '"é"'.encode(), b" 1.5\n", b"null", b"12345678", b"NaN"]
    odd = [[b"[1", b"2]", b"3,4,5"], [b'"a', b'b"'], [b"1,2"], [b"1]"], [b""], [codec.encode(5)], [b'"\xff"']]
    for _ in range(200):
        keys = [space.pack(start + rest) for rest in chance.choices(rests, k=chance.choice([8, 20, 130]))]
        stored = chance.choices(good, k=len(keys))
        at = chance.randrange(len(keys))
        stored[at:at] = chance.choice(odd) if chance.random() < 0.4 else []
        if chance.random() < 0.2:
            keys[at] = space.pack(start) + chance.choice([b"\x16\1", b"\2a", b"\2\xff\0", b"\x13", b"\x1d" + bytes(9)])
        pairs = list(zip(keys, stored, strict=False))

        expected = until_error(decode_pair(space, codec, *pair) for pair in pairs)
        assert until_error(decode_page(space, codec, pairs, start)) == expected
        assert until_error(decode_keys(space, keys, start)) == until_error(map(space.unpack, keys))
