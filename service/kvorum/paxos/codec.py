"""Byte form of Paxos's own messages (docs/internals/formats/peer-messages.md); the others are in `raft.codec`."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any, Final

from kvorum.paxos.messages import LearnReply, LearnRequest, Promise
from kvorum.raft import codec as shared
from kvorum.raft.codec import MESSAGE_VERSION, check_flags, check_numbers, decode_entries

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.paxos.messages import PaxosMessage

_PROMISE: Final = 9
_LEARN_REQUEST: Final = 10
_LEARN_REPLY: Final = 11

_PREVOTE: Final = 1
_GRANTED: Final = 2
_GONE: Final = 1

_promise: Final = struct.Struct(">BBQBQQ")
_learn_request: Final = struct.Struct(">BBQQQ")
_learn_reply: Final = struct.Struct(">BBQBQQQQI")


def encode(message: PaxosMessage) -> list[bytes]:
    """Byte form as parts to be sent back to back."""
    encoder = _ENCODERS.get(type(message))
    return shared.encode(message) if encoder is None else encoder(message)  # type: ignore[arg-type]


def decode(payload: bytes) -> PaxosMessage:
    """
    Read what `encode` wrote.

    Raises:
        RemoteError: Anything `encode` would not have written; the link that brought it must be closed.
    """
    message: PaxosMessage = shared.decode(payload, _DECODERS)
    return message


def _encode_promise(message: Promise) -> list[bytes]:
    flags = (_PREVOTE if message.prevote else 0) | (_GRANTED if message.granted else 0)
    return [_promise.pack(MESSAGE_VERSION, _PROMISE, message.term, flags, message.last_index, message.last_term)]


def _encode_learn_request(message: LearnRequest) -> list[bytes]:
    return [_learn_request.pack(MESSAGE_VERSION, _LEARN_REQUEST, message.term, message.prev_index, message.prev_term)]


def _encode_learn_reply(message: LearnReply) -> list[bytes]:
    batch = message.batch
    head = _learn_reply.pack(
        MESSAGE_VERSION,
        _LEARN_REPLY,
        message.term,
        _GONE if message.gone else 0,
        message.prev_index,
        message.prev_term,
        message.hint_index,
        message.hint_term,
        0 if batch is None else len(batch.entries),
    )
    return [head] if batch is None else [head, batch.block]


def _decode_promise(payload: bytes) -> Promise:
    _, _, term, flags, last_index, last_term = _promise.unpack(payload)
    check_numbers(term, last_index, last_term)
    check_flags(flags, _PREVOTE | _GRANTED)
    granted = bool(flags & _GRANTED)
    return Promise(term, prevote=bool(flags & _PREVOTE), granted=granted, last_index=last_index, last_term=last_term)


def _decode_learn_request(payload: bytes) -> LearnRequest:
    _, _, term, prev_index, prev_term = _learn_request.unpack(payload)
    check_numbers(term, prev_index, prev_term)
    return LearnRequest(term, prev_index, prev_term)


def _decode_learn_reply(payload: bytes) -> LearnReply:
    _, _, term, flags, prev_index, prev_term, hint_index, hint_term, count = _learn_reply.unpack_from(payload)
    check_numbers(term, prev_index, prev_term, hint_index, hint_term)
    batch = None
    if count or len(payload) > _learn_reply.size:
        batch = decode_entries(payload, _learn_reply.size, prev_index, prev_term, count, term)
    gone = bool(check_flags(flags, _GONE))
    return LearnReply(term, prev_index, prev_term, batch=batch, hint_index=hint_index, hint_term=hint_term, gone=gone)


_ENCODERS: Final[dict[type, Callable[[Any], list[bytes]]]] = {
    Promise: _encode_promise,
    LearnRequest: _encode_learn_request,
    LearnReply: _encode_learn_reply,
}
_DECODERS: Final[dict[int, Callable[[bytes], Any]]] = {
    **shared.DECODERS,
    _PROMISE: _decode_promise,
    _LEARN_REQUEST: _decode_learn_request,
    _LEARN_REPLY: _decode_learn_reply,
}
