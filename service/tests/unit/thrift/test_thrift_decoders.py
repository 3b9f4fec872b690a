"""The generated decoders and the general one agree on every message; templates equal the encoder."""

from __future__ import annotations

import struct
from collections import defaultdict

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.core.errors import LocalError
from kvorum.thrift import routes
from kvorum.thrift.protocol import codec, replies
from kvorum.thrift.protocol.fast import request_reader
from kvorum.thrift.protocol.scanner import LIST, STRUCT, MalformedError, Progress, Scanner
from kvorum_idl.methods import METHODS

SEQIDS = st.integers(-(2**31), 2**31 - 1)
SIMPLE = {
    2: st.booleans(),
    4: st.floats(allow_nan=False),
    8: SEQIDS,
    10: st.integers(-(2**63), 2**63 - 1),
    11: st.sampled_from(["local", "read_index"]) | st.text("az\u00e9\0", max_size=3),
    18: st.binary(max_size=6),
}


def values(kind, inner=None):
    """Of a type of the IDL; a struct has its required fields and some of the others."""
    if kind == LIST:
        return st.lists(values(*inner) if isinstance(inner, tuple) else values(inner), max_size=2)
    if kind != STRUCT:
        return SIMPLE[kind]
    specs = inner.thrift_spec.values()
    return st.builds(inner, **{s[1]: values(s[0], s[2]) if s[-1] else st.none() | values(s[0], s[2]) for s in specs})


def general(method: str, data: bytes):
    """What scanner and thriftpy2 make of the call at the start: end, raw sequence id, request; None if not one."""
    scanner = Scanner(1 << 20, {method.encode(): codec.list_rules(method, defaultdict(lambda: 2))})
    try:
        if scanner.scan(data, 0, 100_000) != Progress.DONE or scanner.name != method.encode():
            return None
    except MalformedError:
        return None
    request = codec.decode_request(method, data, 0, scanner)
    if request is None:
        return None
    return scanner.end, scanner.seqid, tuple(request) if method in ("get", "setKey") else request


def agreed(method: str, data: bytes) -> bool:
    """Whether the generated decoder takes the bytes; it must give what the general one gives."""
    fields = request_reader(method)(data, 0, 2)
    assert fields is None or repr(fields) == repr(general(method, data))
    return fields is not None


@pytest.mark.slow
@pytest.mark.essential(cases=3)
@pytest.mark.parametrize("method", codec.METHODS)
@settings(max_examples=12)
@given(seqid=SEQIDS, data=st.data())
def test_generated_decoders_take_usual_calls_and_never_differ_from_the_general(wire, method, seqid, data) -> None:
    """A usual call is taken, also among others; cut short or with a byte changed it is read the same, or left alone."""
    request = vars(data.draw(values(STRUCT, codec.ARGUMENTS[method].thrift_spec[1][2])))
    whole = wire.message(method, seqid, **request)

    assert agreed(method, whole)
    assert agreed(method, whole + whole)
    assert request_reader(method)(b"junk" + whole, 4, 2)[1:] == request_reader(method)(whole, 0, 2)[1:]
    for at in range(len(whole)):
        assert not agreed(method, whole[:at])
        for byte in (b"\0", b"\x03", b"\xff"):
            agreed(method, whole[:at] + byte + whole[at + 1 :])


@pytest.mark.slow
@given(SEQIDS, st.binary(max_size=300), st.integers(0, 2**63 - 1))
def test_reply_templates_equal_the_general_encoder(seqid: int, value: bytes, version: int) -> None:
    """A fixed reply is byte for byte what the encoder writes."""
    raw = struct.pack(">i", seqid)

    assert codec.encode_reply("setKey", raw, {"success": True}) == replies.SET_HEAD + raw + replies.SET_TAIL
    assert codec.encode_reply("deleteKey", raw, {"success": True}) == replies.DELETE_HEAD + raw + replies.DELETE_TAIL
    assert codec.encode_reply("get", raw, {"value": value, "found": True}) == replies.found_reply(raw, value)
    assert (
        codec.encode_reply("get", raw, {"value": b"", "found": False})
        == replies.GET_HEAD + raw + replies.GET_MISSING_TAIL
    )
    for method, head in replies.SNAPSHOT_HEADS.items():
        found = codec.encode_reply(method, raw, {"value": value, "found": True})
        assert found == replies.found_reply(raw, value, head)
        missing = codec.encode_reply(method, raw, {"value": b"", "found": False})
        assert missing == head + raw + replies.GET_MISSING_TAIL
    assert codec.encode_reply(
        "getReadVersion", raw, {"read_version": version, "success": True}
    ) == replies.version_reply(raw, version)
    assert codec.encode_reply(
        "atomicCommit", raw, {"success": True, "committed_version": version}
    ) == replies.commit_reply(raw, version)
    renewed = codec.encode_reply("renewLease", raw, {"success": True, "ttl_ms": version})
    assert renewed == replies.renew_reply(raw, version)
    assert codec.encode_reply("revokeLease", raw, {"success": True}) == replies.REVOKE_HEAD + raw + replies.REVOKE_TAIL
    for first in (True, False, None):
        fields = {"success": True, "lease_id": version, "ttl_ms": 1000, "place": 7, "first": first}
        assert codec.encode_reply("grantLease", raw, fields) == replies.place_reply(raw, version, 1000, 7, first=first)


@pytest.mark.slow
@given(
    st.sampled_from(["getRange", "snapshotGetRange"]),
    st.lists(st.tuples(st.binary(max_size=10), st.binary(max_size=10)), max_size=5),
    st.none() | st.binary(max_size=10),
)
def test_range_template_equals_the_general_encoder(method: str, pairs, next_key) -> None:
    """A range reply put together from pieces is what the encoder writes."""
    made = [codec.payload("KeyValue", {"key": key, "value": value}) for key, value in pairs]
    fields = {"key_values": made, "success": True, "has_more": next_key is not None}
    if next_key is not None:
        fields["next_key"] = next_key
    template = replies.RANGE_TEMPLATES[method]
    built = template.head(b"seqi", len(pairs)) + replies.encode_pairs(pairs) + template.tail(next_key)

    assert codec.encode_reply(method, b"seqi", fields) == built


def test_reply_without_a_required_field_is_a_defect() -> None:
    """thriftpy2 would leave the field out in silence; here it is an error."""
    with pytest.raises(LocalError, match="found"):
        codec.encode_reply("get", b"seqi", {"value": b""})


def test_absent_request_decodes_to_nothing(wire) -> None:
    """No argument at all is told from an empty request, but for ping."""
    absent, empty = b"\0", b"\x0c\x00\x01\0\0"

    assert general("getNodeInfo", wire.raw("getNodeInfo", absent)) is None
    assert general("getNodeInfo", wire.raw("getNodeInfo", empty))[2]._asdict() == {"auth_token": b"", "node_id": None}
    for body in (absent, empty):
        assert general("ping", wire.raw("ping", body))[2]._asdict() == {"message": None, "timestamp": None}


def test_every_method_of_the_idl_has_a_kind_and_a_handler() -> None:
    """A method that lacks its kind would be run as a local one, and no client could call it."""
    assert set(codec.METHODS) == set(METHODS) == set(routes.CALL_TYPES)
