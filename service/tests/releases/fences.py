"""Fences for the recorded data, and the writes that they exclude, in the bytes of the protocol."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.wire import _binary, _call, _i64, get

if TYPE_CHECKING:
    from tests.support.harness import Node

IN_STORE, IN_LOG = b"fenced, in store", b"fenced, in a log"
"""Client ids. The first is fenced before a clean stop and a cut of the log, the second shortly before a kill."""
REQUEST = 7


async def fence(node: Node, client: bytes) -> None:
    reply = await node.call(_call("fence", _binary(1, client + REQUEST.to_bytes(8, "big"))))
    assert reply.ok, reply


async def excludes(node: Node, client: bytes) -> None:
    """The write that was given up is refused, and the next one of its client lands."""
    key = b"\xf0" + client

    def write(request: int):
        return node.call(_call("setKey", _binary(1, key), _binary(2, b"v"), _binary(22, client), _i64(23, request)))

    assert (await write(REQUEST)).code == "INVALID_ARGUMENT"
    assert (await node.call(get(key))).value is None
    assert (await write(REQUEST + 1)).ok
