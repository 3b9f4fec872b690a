"""
Hostile bytes for the three ports of a node, in blocks that a seed decides.

Some are whole messages with missing, unknown, mistyped or extreme fields; most are such messages with flipped bits,
hostile lengths, deep nesting, and parts that are cut off, left out or repeated.
"""

from __future__ import annotations

import json
import random
import struct
from typing import TYPE_CHECKING, Any, Final

import kvorum_idl
from kvorum import __version__
from kvorum.core.cluster_version import NEWEST
from kvorum.core.ports import Greeting
from kvorum.peers.frames import HandshakeKind, encode_greeting, encode_handshake, frame_header
from kvorum_client._connections.wire import MessageScanner
from kvorum_client.errors import ProtocolViolationError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

BLOCK: Final = 1000
"""Inputs of one block: the least that can be replayed."""

WHOLE: Final = 0.3
"""Share of the inputs that are not damaged after they were made."""

STREAM: Final = 8
"""Most inputs that one connection sends."""

BOOL, BYTE, DOUBLE, I16, I32, I64, STRING, STRUCT, MAP, SET, LIST = 2, 3, 4, 6, 8, 10, 11, 12, 13, 14, 15
_KINDS: Final = (BOOL, BYTE, DOUBLE, I16, I32, I64, STRING, STRUCT, MAP, SET, LIST)
_BINARY: Final = 18
"""thriftpy2's own number for a string that is no text."""
_INTEGERS: Final = {BOOL: ">B", BYTE: ">B", I16: ">H", I32: ">I", I64: ">Q", DOUBLE: ">Q"}

NUMBERS: Final = (0, 1, 2, 10, 255, 1000, 2**15, 2**31 - 1, 2**31, 2**32 - 1, 2**63 - 1, 2**63, 2**64 - 1)
WORDS: Final = (b"", b"k", b"key", b"key2", b"default", b"\xff", b"\xfe\xff", bytes(10), b"k" * 300)
SENSIBLE: Final[dict[str, tuple[bytes | int, ...]]] = {
    "key": (b"k", b"key", b"key2", b"stamp" + bytes(10)),
    "value": (b"v", bytes(8), b"value" + bytes(10)),
    "column_family": (b"", b"default", b"one", b"two"),
    "consistency": (b"read_index", b"leader", b"local"),
    "type": (
        *(b"set", b"delete", b"SET_VERSIONSTAMPED_KEY", b"SET_VERSIONSTAMPED_VALUE", b"CLEAR_RANGE"),
        *(b"IF_ABSENT", b"IF_EQUAL", b"INCREMENT", b"INCREMENT_QUIET", b"SET_KEEP_TTL", b"REMOVE", b"EXPIRE"),
    ),
    "fault_type": (b"none", b"timeout", b"conflict"),
    "key_prefix": (b"stamp" + bytes(10),),
    "value_prefix": (bytes(10),),
    "client_id": (bytes(16), b"c" * 16),
    "request_id": tuple(range(200)),
    "read_version": (0, 1, 10, 50),
    "version": (0, 1, 10, 50),
    "deadline_ms": (5000,),
    "timeout_seconds": (5, 60),
}
"""Values that bring a request further than any number or word would."""
LENGTHS: Final = tuple(struct.pack(">I", n) for n in (0, 1, 255, 65_536, 2**24, 2**31 - 1, 2**31, 2**32 - 1))
NESTED: Final = (b"\x0c\x00\x01", b"\x0f\x00\x01\x0f\x00\x00\x00\x01", b"\x0d\x00\x01\x0b\x0c\x00\x00\x00\x01")

_SERVICE: Final = kvorum_idl.load().TransactionalKV
_REQUESTS: Final[dict[bytes, Any]] = {
    name.encode(): getattr(_SERVICE, f"{name}_args").thrift_spec[1][2] for name in _SERVICE.thrift_services
}


# --- the client port -------------------------------------------------------------------------------------------------


class Calls:
    """Calls of the contract's methods; each follows the wire format and has a field that no honest client sends."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance
        self._oddities = 0

    def one(self) -> bytes:
        """A whole message."""
        self._oddities = 0
        while not self._oddities:
            message = self._any()
        return message

    def _any(self) -> bytes:
        chance = self._chance
        name = b"atomicCommit" if chance.random() < 0.2 else chance.choice(tuple(_REQUESTS))
        request = struct.pack(">BH", STRUCT, 1) + self._struct(_REQUESTS[name].thrift_spec, 0)
        head = struct.pack(">II", 0x80010001, len(name)) + name + chance.randbytes(4)
        return head + request + b"\0"

    def _struct(self, fields: dict[int, Any], depth: int) -> bytes:
        """Most fields as the contract says, some missing, some of another type, some unknown."""
        chance = self._chance
        parts = []
        with_options = chance.random() < 0.5
        for number, field in fields.items():
            luck = chance.random()
            if luck < 0.03:
                parts.append(self._any_field(number, depth))
            elif luck < 0.97 and (with_options or field[-1]):
                kind = STRING if field[0] == _BINARY else field[0]
                sensible = SENSIBLE.get(field[1]) if chance.random() < 0.85 else None
                value = _packed(kind, chance.choice(sensible)) if sensible else self._value(kind, field[2], depth)
                parts.append(struct.pack(">BH", kind, number) + value)
            elif field[-1]:
                self._oddities += 1
        if chance.random() < 0.1:
            parts.append(self._any_field(chance.randrange(65_536), depth))
        return b"".join(parts) + b"\0"

    def _any_field(self, number: int, depth: int) -> bytes:
        self._oddities += 1
        kind = self._chance.choice(_KINDS)
        return struct.pack(">BH", kind, number) + self._value(kind, None, depth + 1)

    def _value(self, kind: int, inner: Any, depth: int) -> bytes:
        """``inner`` is what thriftpy2 says of a struct's or a list's insides; None: anything."""
        chance = self._chance
        if kind in _INTEGERS:
            self._oddities += 1
            return _packed(kind, chance.choice(NUMBERS))
        if kind == STRING:
            return _packed(kind, chance.choice(WORDS) if chance.random() < 0.9 else chance.randbytes(20))
        if kind == STRUCT:
            return self._struct(getattr(inner, "thrift_spec", {}), depth + 1)
        count = chance.randrange(4) if depth < 4 else 0
        if kind == MAP:
            pairs = b"".join(self._value(STRING, None, depth + 1) + self._value(I32, None, depth) for _ in range(count))
            return struct.pack(">BBI", STRING, I32, count) + pairs
        element, inside = (inner if isinstance(inner, tuple) else (inner, None)) if inner else (STRING, None)
        element = STRING if element == _BINARY else element
        elements = b"".join(self._value(element, inside, depth + 1) for _ in range(count))
        return struct.pack(">BI", element, count) + elements


def _packed(kind: int, value: bytes | int) -> bytes:
    if isinstance(value, bytes):
        return struct.pack(">I", len(value)) + value
    layout = _INTEGERS[kind]
    return struct.pack(layout, value % 256 ** struct.calcsize(layout))


def client_inputs(seed: int, block: int) -> Iterator[bytes]:
    """One block for the client port."""
    chance = random.Random(f"client {seed} {block}")
    calls = Calls(chance)
    return _varied(chance, [calls.one() for _ in range(BLOCK // 5)])


def streams(inputs: Iterable[bytes]) -> Iterator[tuple[int, list[bytes]]]:
    """
    What single connections send: whole messages, and at the end one that is none, for it ends the connection.

    Yields:
        The number of the first input, and the inputs.
    """
    first, together = 0, list[bytes]()
    for number, data in enumerate(inputs):
        if not together:
            first = number
        together.append(data)
        if len(together) == STREAM or not _is_whole(data):
            yield first, together
            together = []
    if together:
        yield first, together


def _is_whole(data: bytes) -> bool:
    try:
        return MessageScanner().find_end(data, 0) == len(data) > 0
    except ProtocolViolationError:
        return False


# --- damage ----------------------------------------------------------------------------------------------------------


def _varied(chance: random.Random, messages: list[bytes]) -> Iterator[bytes]:
    """A block of these messages, most of them damaged."""
    for _ in range(BLOCK):
        message = chance.choice(messages)
        if chance.random() < WHOLE:
            yield message
            continue
        data = bytearray(message)
        for _ in range(chance.choice((1, 1, 2, 4))):
            # Damage in the first bytes shows at once, so most of it is further behind.
            at = min(len(data), chance.choice((0, 24, 24, 24, 24)) + int(chance.random() * len(data)))
            chance.choice(_DAMAGES)(chance, data, at)
        yield bytes(data)


def _flip(chance: random.Random, data: bytearray, at: int) -> None:
    if at < len(data):
        data[at] ^= 1 << chance.randrange(8)


def _replace(chance: random.Random, data: bytearray, at: int) -> None:
    data[at : at + 1] = chance.randbytes(1)


def _lie_about_length(chance: random.Random, data: bytearray, at: int) -> None:
    data[at : at + 4] = chance.choice(LENGTHS)


def _cut(_chance: random.Random, data: bytearray, at: int) -> None:
    del data[at:]


def _leave_out(chance: random.Random, data: bytearray, at: int) -> None:
    del data[at : at + chance.randrange(1, 20)]


def _repeat(chance: random.Random, data: bytearray, at: int) -> None:
    data[at:at] = data[at : at + chance.randrange(1, 200)] * chance.randrange(1, 4)


def _insert(chance: random.Random, data: bytearray, at: int) -> None:
    data[at:at] = chance.randbytes(chance.randrange(1, 20))


def _nest(chance: random.Random, data: bytearray, at: int) -> None:
    data[at:at] = chance.choice(NESTED) * chance.choice((3, 62, 70, 2000))


_DAMAGES: Final[tuple[Callable[[random.Random, bytearray, int], None], ...]] = (
    _flip, _flip, _replace, _replace, _lie_about_length, _lie_about_length, _cut, _leave_out, _repeat, _insert, _nest,
)  # fmt: skip


# --- the peer port ---------------------------------------------------------------------------------------------------

_UNHEARD: Final = 28
"""Kinds of frames below this exist; all of them are sent."""


def peer_inputs(seed: int, block: int, birth_id: bytes) -> Iterator[bytes]:
    """
    One block for the peer port, from strangers.

    Half of them pass the handshake, as nodes without data that could found a cluster with the receiver, and go on with
    frames whose checksums are right.
    """
    chance = random.Random(f"peer {seed} {block}")
    hellos = [_hello(chance, birth_id) for _ in range(BLOCK // 10)]
    damaged = _varied(chance, hellos)
    for number, data in enumerate(damaged):
        yield data if number % 2 else chance.choice(hellos) + b"".join(_frame(chance) for _ in range(3))


def _hello(chance: random.Random, birth_id: bytes) -> bytes:
    greeting = Greeting(
        cluster_id=bytes(16),
        birth_id=birth_id,
        node_id=90 + chance.randrange(9),
        incarnation=chance.randrange(2**64),
        client_endpoint=chance.choice(("", "elsewhere:9090", "x" * 300)),
        version=__version__,
        position=(chance.choice((0, *NUMBERS)) % 2**64, chance.choice(NUMBERS) % 2**64),
        applies=chance.choice((NEWEST, NEWEST, 0, 2**32 - 1)),
    )
    kind = chance.choice((HandshakeKind.HELLO, HandshakeKind.HELLO, HandshakeKind.STREAM))
    return encode_handshake(kind, encode_greeting(greeting))


def _frame(chance: random.Random) -> bytes:
    kind = chance.randrange(_UNHEARD)
    numbers = b"".join(struct.pack(">Q", chance.choice(NUMBERS)) for _ in range(chance.randrange(8)))
    payload = bytes((1, *chance.randbytes(chance.randrange(4)))) + numbers
    return frame_header(kind, [payload]) + payload


# --- the HTTP port ---------------------------------------------------------------------------------------------------

_PAGES: Final = (
    b"/", b"/metrics", b"/livez", b"/readyz?verbose", b"/status", b"/admin/members", b"/state-hash?index=1", b"/none",
    b"/%00", b"/" + b"x" * 9000, b"//../..", b"*",
)  # fmt: skip
_BODIES: Final[tuple[object, ...]] = (
    {}, [], 0, None, "", {"node_id": 2**70}, {"node_id": -1}, {"node_id": "x"}, {"node_id": None, "force": 3},
)  # fmt: skip


def http_inputs(seed: int, block: int) -> Iterator[bytes]:
    """One block for the HTTP port; none of them, damaged or not, is a valid change of members or leader."""
    chance = random.Random(f"http {seed} {block}")
    return _varied(chance, [_http(chance) for _ in range(BLOCK // 5)])


def _http(chance: random.Random) -> bytes:
    headers = b"Host: a\r\nConnection: close\r\n"
    if chance.random() < 0.7:
        return b"%s %s HTTP/1.1\r\n%s\r\n" % (chance.choice((b"GET", b"HEAD", b"PUT")), chance.choice(_PAGES), headers)
    body = json.dumps(chance.choice(_BODIES)).encode() + chance.choice((b"", b"", b"[" * 5000))
    length = chance.choice((len(body), len(body), 0, 2**31, 2**70))
    headers += b"Content-Type: application/json\r\nContent-Length: %d\r\n" % length
    return b"POST /admin/members/promote HTTP/1.1\r\n" + headers + b"\r\n" + body
