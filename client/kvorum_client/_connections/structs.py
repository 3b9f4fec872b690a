"""The one facade over the untyped Thrift library: structs out of the IDL, calls to bytes, bytes to replies."""

from __future__ import annotations

from typing import Any, Final

from thriftpy2.protocol.cybin import TCyBinaryProtocol  # type: ignore[attr-defined]
from thriftpy2.thrift import TApplicationException, TDecodeException, TMessageType
from thriftpy2.transport.memory import TCyMemoryBuffer  # type: ignore[attr-defined]

import kvorum_idl
from kvorum_client.errors import InvalidRequestError, NotOfferedError, ProtocolViolationError
from kvorum_client.results import KeyValue
from kvorum_idl.readers import reader

_ENCODER_BYTES: Final = 4096
_ENCODER_BYTES_KEPT: Final = 1024 * 1024


class Codec:
    """The structs of one method."""

    __slots__ = ("_arguments", "_read", "_request", "_result", "name")

    def __init__(self, name: str) -> None:
        service = kvorum_idl.TransactionalKV
        self.name = name
        self._arguments: Any = getattr(service, name + "_args")
        self._request: Any = self._arguments.thrift_spec[1][2]
        self._result: Any = getattr(service, name + "_result")
        names = {"idl": kvorum_idl.load(), "new": tuple.__new__, "Pair": KeyValue}
        self._read = reader(name, self._result, _made, names, bulk=["KeyValue"])

    def request(self, fields: dict[str, object]) -> Any:
        """Build the request struct."""
        return self._request(**fields)

    def encode(self, request: object, sequence: int) -> bytes:
        """
        Bytes of one call.

        Raises:
            InvalidRequestError: A field cannot be written.
        """
        try:
            return _encode(self.name, sequence, self._arguments(request))
        except TDecodeException as problem:
            text = f"the request cannot be written: {problem}"
            raise InvalidRequestError(text) from problem

    def take(self, data: bytes, sequence: int) -> Any:
        """The reply if these bytes are exactly the one to this call, in its usual form; else None."""
        size = len(data)
        found = self._read(data, 0, size)
        if found is None or found[0] != size or int.from_bytes(found[1], signed=True) != sequence:
            return None
        return found[2]

    def decode(self, message: bytes, sequence: int) -> Any:
        """
        Read a whole reply.

        Raises:
            ProtocolViolationError: Not the reply to this call, or the method is unknown to the server.
        """
        if (reply := self.take(message, sequence)) is not None:
            return reply
        protocol = TCyBinaryProtocol(TCyMemoryBuffer(message, max(64, len(message))))
        name, kind, answered = protocol.read_message_begin()
        if answered != sequence or name != self.name:
            text = f"expected the reply to {self.name} number {sequence}, got {name!r} number {answered}"
            raise ProtocolViolationError(text)
        if kind == TMessageType.EXCEPTION:
            problem = TApplicationException()
            protocol.read_struct(problem)
            text = f"the server cannot do {self.name}: {problem.message or 'unknown application error'}"
            if problem.type == TApplicationException.UNKNOWN_METHOD:
                text += "; upgrade all members"
            raise NotOfferedError(text)
        if kind != TMessageType.REPLY:
            text = f"expected a reply, got message type {kind}"
            raise ProtocolViolationError(text)
        result = self._result()
        protocol.read_struct(result)
        if result.success is None:
            text = f"the reply to {self.name} is empty"
            raise ProtocolViolationError(text)
        reply = result.success
        if getattr(reply, "key_values", None):
            reply.key_values = [KeyValue(pair.key, pair.value) for pair in reply.key_values]
        return reply


def _made(struct: str, fields: list[str]) -> str:
    """How a reader makes a struct of a reply; the pairs of a range are at once what callers get."""
    values = ", ".join(f"{{{field}}}" for field in fields)
    return f"new(Pair, ({values}))" if struct == "KeyValue" else f"idl.{struct}({values})"


_encoders: Final[list[tuple[Any, Any]]] = []
"""Empty output buffers that nobody uses, with their protocols: growing a fresh one costs more than the call itself."""


def _encode(name: str, sequence: int, body: object) -> bytes:
    """Bytes of one call. It has its buffer alone: a signal handler or a finalizer may encode another one meanwhile."""
    try:
        encoder = _encoders.pop()
    except IndexError:
        buffer = TCyMemoryBuffer(b"", _ENCODER_BYTES)
        encoder = buffer, TCyBinaryProtocol(buffer)
    buffer, protocol = encoder
    protocol.write_message_begin(name, TMessageType.CALL, sequence)
    protocol.write_struct(body)
    message: bytes = buffer.getvalue()
    if len(message) <= _ENCODER_BYTES_KEPT:
        buffer.clean()
        _encoders.append(encoder)
    return message
