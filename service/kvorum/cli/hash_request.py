"""Asks one node for its state hash, and waits for as long as the node advances."""

from __future__ import annotations

import asyncio
import json
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPException
from time import monotonic
from typing import TYPE_CHECKING, Final

from kvorum.admin.client import AdminError, read_answer
from kvorum.cli.status_pages import visit
from kvorum_client import KvorumError
from kvorum_idl.threads import in_own_thread

if TYPE_CHECKING:
    from http.client import HTTPConnection

    from kvorum.cli.nodes import Node

STALL_S: Final = 60.0
"""A node that has not advanced for so long is given up."""

LOOK_S: Final = 2.0
PAGE_TIMEOUT_S: Final = 10.0

_KEEPALIVE: Final = {"TCP_KEEPIDLE": 30, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 6}


class NoHashError(AdminError):
    """The node was reached, so its endpoint is right, but its hash did not come."""


class HashRequest:
    """A thread reads the answer, and the event loop watches the thread."""

    def __init__(self, node: Node, index: int) -> None:
        self._node = node
        self._index = index
        self._advanced_at = monotonic()
        self.progress: dict[str, int] = {}
        """The node's latest report."""

    async def run(self, is_futile: asyncio.Event) -> str | AdminError | None:
        """
        Get the hash; None if this node or another one has missed the index.

        Args:
            is_futile: Shared by the requests for one index, and set by the one that misses it.

        Raises:
            KvorumError: The node's store is damaged.
        """
        try:
            # A name may stand for several nodes, so the hash must come over the connection that showed the node's id.
            connection, _ = await in_own_thread(partial(visit, self._node, STALL_S))
        except AdminError as problem:
            return problem
        self._advanced_at = monotonic()
        # A thread of its own: the loop's pool may have fewer threads than the cluster has members.
        with closing(connection), ThreadPoolExecutor(1) as thread:
            try:
                link = _without_timeout(connection)
            except OSError as problem:
                return AdminError(str(problem))
            answer = asyncio.wrap_future(thread.submit(self._read, connection))
            try:
                return await self._watch(answer, is_futile)
            finally:
                with suppress(OSError):
                    link.shutdown(socket.SHUT_RDWR)  # wakes the thread, and ends the hash on the node

    async def _watch(
        self, answer: asyncio.Future[str | AdminError | None], is_futile: asyncio.Event
    ) -> str | AdminError | None:
        while True:
            await asyncio.wait([answer], timeout=LOOK_S)
            if answer.done():
                if answer.result() is None:
                    is_futile.set()
                return answer.result()
            if is_futile.is_set():
                return None
            if monotonic() - self._advanced_at >= STALL_S and not answer.done():
                return NoHashError(f"its hash has not advanced for {STALL_S:g} s; look at the node with kvorum status")

    def _note(self, progress: dict[str, int]) -> None:
        if progress != self.progress:
            self.progress, self._advanced_at = progress, monotonic()

    def _read(self, connection: HTTPConnection) -> str | AdminError | None:
        try:
            connection.request("GET", f"/state-hash?at={self._index}&progress=true")
            with connection.getresponse() as response:
                status, body = read_answer(response, self._note)
            if status == HTTPStatus.CONFLICT:
                return None
            if status == HTTPStatus.INTERNAL_SERVER_ERROR:
                text = f"{self._node.endpoint} cannot compute its hash: {body.decode(errors='replace').strip()}"
                raise KvorumError(text)
            answer = json.loads(body)
            return str(answer["hash"]) if answer["applied_index"] == self._index else None
        except (OSError, HTTPException, ValueError, KeyError, TypeError) as problem:
            return NoHashError(f"it did not return its hash: {str(problem) or type(problem).__name__}")


def _without_timeout(connection: HTTPConnection) -> socket.socket:
    """The connection's socket. From now on only TCP notices a dead link."""
    if connection.sock is None:  # a proxy has closed it after the status page
        connection.connect()
    link: socket.socket = connection.sock
    link.settimeout(None)
    link.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _KEEPALIVE.items():
        if link.family != socket.AF_UNIX and hasattr(socket, name):
            link.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
    return link
