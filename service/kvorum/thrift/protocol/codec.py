"""
The only place that touches thriftpy2: requests as named tuples, replies from plain dictionaries.

The tuples' classes are made from the IDL. Decoding expects a message that `scanner` has passed.
"""

from __future__ import annotations

import struct
from collections import namedtuple
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from thriftpy2 import protocol
from thriftpy2.thrift import TApplicationException
from thriftpy2.transport import TCyMemoryBuffer

import kvorum_idl
from kvorum.core.codec import STEP_ITEMS
from kvorum.core.errors import LocalError
from kvorum.thrift.protocol.scanner import BOOL, LIST, STRING, ListRule, ListRules
from kvorum_idl.readers import elements_reader

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Mapping

    from kvorum.thrift.protocol.scanner import Scanner

type Fields = dict[str, object]

type Request = Any
"""
A request, or a struct in one of its lists: an instance of `tuple_type`.

Each field has the type that the IDL declares, or else its default or None. Strings stay bytes, and an optional one that
is absent is empty. A list may also be `OVERSIZED` or a `LongList`.
"""

OVERSIZED: Final = object()
"""Stands in a request for a list with too many elements, which was never made."""


class LongList:
    """Stands in a request for a list of so many structs that it is decoded in steps."""

    def __init__(self, kind: Any, data: bytes, count: int) -> None:
        """``data`` begins with the first element."""
        self._kind = kind
        self._data = data
        self.count = count
        self.size = len(data)
        """Its bytes, with the rest of the message."""

    def first(self) -> list[Request]:
        """Decode as many elements as one step does."""
        steps = LongList(self._kind, self._data, min(self.count, STEP_ITEMS)).read()
        try:
            while True:
                next(steps)
        except StopIteration as end:
            return list(end.value)

    def read(self) -> Generator[None, None, list[Request]]:
        """Decode it; yields where others may be served."""
        found: list[Request] = []
        at, read = 0, _elements_reader(self._kind)
        while (left := self.count - len(found)) and (step := read(self._data, at, min(STEP_ITEMS, left))):
            structs, at = step
            found += structs
            if left >= STEP_ITEMS:
                yield
        # What the generated reader has left has an unusual form.
        reader = _binary_protocol(TCyMemoryBuffer(self._data[at:]), decode_response=False)
        for start in range(len(found), self.count, STEP_ITEMS):
            elements = [self._kind() for _ in range(min(STEP_ITEMS, self.count - start))]
            for element in elements:
                reader.read_struct(element)
            found += _as_tuples(self._kind, elements)
            if len(elements) == STEP_ITEMS:
                yield
        return found


_WITH_APPENDED: Final = ("GetRangeRequest", "SnapshotGetRangeRequest", "AtomicCommitRequest")
"""
These requests end with ``appended``: whether any appended field was sent.

Old clients skip an unknown string by reading it as UTF-8, and fail on other bytes: without an appended field in the
request there is no appended binary field in the reply (contract section 2.1).
"""

_REPLY: Final = b"\x80\x01\x00\x02"
_EXCEPTION: Final = b"\x80\x01\x00\x03"
_u32: Final = struct.Struct(">I").pack
_BINARY: Final = 18
"""thriftpy2's own number for ``binary``; on the wire it is STRING."""

_binary_protocol: Final[Callable[..., Any]] = protocol.TCyBinaryProtocol
"""The compiled reader and writer; a build of thriftpy2 without it must not start."""
_service: Final = kvorum_idl.load().TransactionalKV
METHODS: Final[tuple[str, ...]] = tuple(_service.thrift_services)
"""Every method the IDL declares."""
ARGUMENTS: Final[dict[str, Any]] = {name: getattr(_service, f"{name}_args") for name in METHODS}
_RESULTS: Final[dict[str, Any]] = {name: getattr(_service, f"{name}_result") for name in METHODS}
REQUESTS: Final[dict[str, Any]] = {name: ARGUMENTS[name].thrift_spec[1][2] for name in METHODS}
_RESPONSES: Final[dict[str, Any]] = {name: _RESULTS[name].thrift_spec[0][2] for name in METHODS}


def _wire_type(kind: int) -> int:
    return STRING if kind == _BINARY else kind


@cache
def tuple_type(kind: Any) -> Any:
    """The named tuple for a struct of the IDL; its ``required`` names the fields that must be there."""
    names = [name for name, _ in kind.default_spec] + ["appended"] * (kind.__name__ in _WITH_APPENDED)
    made = namedtuple(kind.__name__, names)  # type: ignore[misc]  # noqa: PYI024 - only the IDL knows the fields
    made.required = tuple(spec[1] for spec in kind.thrift_spec.values() if spec[-1])  # type: ignore[attr-defined]
    return made


BULK_STRUCTS: Final = ("Operation",)
"""Most operations of a large commit have the same family, lease and time to live."""


@cache
def _elements_reader(kind: Any) -> Callable[[bytes, int, int], tuple[list[Request], int] | None]:
    def made(_: str, fields: list[str]) -> str:
        return f"new(Element, ({''.join(f'{{{field}}}, ' for field in fields)}))"

    return elements_reader(kind, made, {"new": tuple.__new__, "Element": tuple_type(kind)}, bulk=BULK_STRUCTS)


def list_rules(method: str, limits: Mapping[str, int]) -> ListRules:
    """What the scanner must know of a method's list fields; each needs a limit, by its name."""
    rules: ListRules = {}
    for field_id, spec in REQUESTS[method].thrift_spec.items():
        if spec[0] == LIST:
            element = spec[2] if isinstance(spec[2], int) else spec[2][0]
            rules[field_id] = ListRule(_wire_type(element), limits[spec[1]])
    return rules


@cache
def response_fields(method: str) -> frozenset[str]:
    """Names a reply of this method may carry."""
    return frozenset(spec[1] for spec in _RESPONSES[method].thrift_spec.values())


def empty_reply(method: str) -> Fields:
    """The required fields of a method's reply, all empty, as a refusal has them (contract section 2.4)."""
    empty = {BOOL: False, STRING: b"", LIST: []}
    return {spec[1]: empty.get(_wire_type(spec[0]), 0) for spec in _RESPONSES[method].thrift_spec.values() if spec[-1]}


def decode_request(method: str, data: bytes, at: int, scanner: Scanner) -> Request | None:
    """The request in the call at ``data[at]``, which the scanner has passed. None if it is absent; ping needs none."""
    parts, position, end = [], at + scanner.body, at + scanner.end
    for start, stop in scanner.cuts:
        parts.append(data[position : at + start])
        position = at + stop
    parts.append(data[position:end])
    kind = REQUESTS[method]
    arguments = ARGUMENTS[method](kind() if method == "ping" else None)
    _binary_protocol(TCyMemoryBuffer(b"".join(parts)), decode_response=False).read_struct(arguments)
    if arguments.request is None:
        return None
    fields = vars(arguments.request)
    for field_id, (_, name, inner, *_) in kind.thrift_spec.items():
        if field_id in scanner.oversized:
            fields[name] = OVERSIZED
        elif field_id in scanner.long:
            start, count = scanner.long[field_id]
            fields[name] = LongList(inner[1], data[at + start : end], count)
        elif isinstance(inner, tuple) and fields[name]:
            fields[name] = _as_tuples(inner[1], fields[name])
    if kind.__name__ in _WITH_APPENDED:
        fields["appended"] = scanner.appended
    return _as_tuples(kind, [arguments.request])[0]


def _as_tuples(kind: Any, structs: list[object]) -> list[Request]:
    strings = [spec[1] for spec in kind.thrift_spec.values() if spec[0] == STRING and not spec[-1]]
    made, tuples = tuple_type(kind), []
    for fields in map(vars, structs):
        for name in strings:
            fields[name] = fields[name] or b""
        tuples.append(tuple.__new__(made, fields.values()))
    return tuples


def encode_reply(method: str, seqid: bytes, fields: Mapping[str, object]) -> bytes:
    """
    Encode a reply; nested structs are given as `payload` values.

    Raises:
        LocalError: A required field of the reply is missing, which thriftpy2 would leave out in silence.
    """
    response = _RESPONSES[method](**fields)
    for spec in response.thrift_spec.values():
        if spec[-1] and getattr(response, spec[1]) is None:
            msg = f"reply of {method} lacks its required field {spec[1]}"
            raise LocalError(msg)
    name = method.encode()
    return _REPLY + _u32(len(name)) + name + seqid + _body(_RESULTS[method](success=response))


def encode_unknown_method(name: bytes, seqid: bytes) -> bytes:
    """Encode the exception for a method this server does not have."""
    failure = TApplicationException(TApplicationException.UNKNOWN_METHOD, f"Unknown method {name.decode()}")
    return _EXCEPTION + _u32(len(name)) + name + seqid + _body(failure)


def _body(value: object) -> bytes:
    buffer = TCyMemoryBuffer()
    _binary_protocol(buffer).write_struct(value)
    encoded: bytes = buffer.getvalue()
    return encoded


def payload(struct_name: str, fields: Mapping[str, object]) -> object:
    """Build a nested struct of a reply, e.g. ``NodeStatus``."""
    made: object = getattr(kvorum_idl.load(), struct_name)(**fields)
    return made
