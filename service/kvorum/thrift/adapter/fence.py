"""fence: excludes writes that their client has given up (contract section 5.5)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.codec import decode_fence, encode_operation
from kvorum.core.errors import ErrorCode, LocalError
from kvorum.thrift.adapter.call import WriteCall
from kvorum.thrift.adapter.permissions import ForWriters
from kvorum.thrift.adapter.validation import refuse
from kvorum.thrift.protocol.codec import Request, encode_reply

if TYPE_CHECKING:
    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied


class FenceCall(ForWriters, WriteCall, method="fence"):
    """A fence needs no identity of its own, because a second one changes nothing."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Judge and hand to routing."""
        try:
            fence = decode_fence(request.identities)
        except LocalError as flaw:
            refuse(ErrorCode.INVALID_ARGUMENT, f"identities: {flaw}")
        self.propose(encode_operation(fence), None)

    def success_reply(self, index: Index, applied: Applied) -> bytes:  # noqa: ARG002 - the reply carries neither
        """Encode success."""
        return encode_reply(self.method.name, self.seqid, {"success": True})
