"""The field `history`: a point of the store's history, as 48 hexadecimal digits (contract section 3.7)."""

from __future__ import annotations

import binascii
import struct
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode
from kvorum.thrift.adapter.validation import refuse

if TYPE_CHECKING:
    from kvorum.core.ids import Index, Term
    from kvorum.thrift.adapter.ports import AppliedState

_POINT: Final = struct.Struct(">QQQ")


def checked_point(history: bytes) -> tuple[Index, Term, int]:
    """The version, the term and the term's number that a request names."""
    try:
        return _POINT.unpack(binascii.unhexlify(history))
    except binascii.Error, struct.error:
        refuse(ErrorCode.INVALID_ARGUMENT, "history is not what a node has sent; pass it on unchanged")


def newest_point(state: AppliedState) -> bytes:
    """That of what is applied; empty while the node knows no term."""
    if not (starts := state.terms.starts):
        return b""
    _, term, number = starts[-1]
    return binascii.hexlify(_POINT.pack(state.applied_index, term, number))


def start_of_term(state: AppliedState) -> bytes:
    """That at which the newest term began; empty unless all changes after it can be read."""
    starts = state.terms.starts
    if not starts or starts[-1].version < state.low_watermark:
        return b""
    return binascii.hexlify(_POINT.pack(*starts[-1]))
