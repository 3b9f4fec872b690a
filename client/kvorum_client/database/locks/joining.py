"""Gets a lease and a place in the queue of a lock with one request, and leaves neither behind."""

from __future__ import annotations

import asyncio
import os
from functools import partial
from typing import TYPE_CHECKING, Any

from kvorum_client._base.arguments import milliseconds
from kvorum_client._base.inline import here, the_loop
from kvorum_client._base.interrupts import pass_on
from kvorum_client._base.outage import Outage
from kvorum_client._base.retry import Deadline
from kvorum_client.database.locks.closing import held, must_be_open
from kvorum_client.database.locks.renewal import Renewal
from kvorum_client.errors import KvorumError

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client._api.client import KvorumClient


class Joining:
    """
    The request of one program.

    Only its reply names the lease. So it keeps one identity however often it is sent, and whoever gives up after it
    may have been done sends it until it is answered, and revokes that lease.
    """

    def __init__(self, client: KvorumClient, queue: bytes, holder: bytes, ttl: float) -> None:
        must_be_open(client)
        self._client = client
        self._caller = client.caller
        self._ttl = ttl
        self._fields: dict[str, object] = {"ttl_ms": milliseconds("ttl", ttl), "queue": queue, "holder": holder}
        self._return_identity: Callable[[], None] | None = None
        self._sent = 0.0
        """When it was sent first."""
        self._may_be_done = False
        self._undoing: asyncio.Task[None] | None = None
        held[self] = client, os.getpid()

    @staticmethod
    def is_possible(client: KvorumClient) -> bool:
        """Whether this client can repeat such a request."""
        caller = client.caller
        return caller.sessions is not None and not caller.join_in_doubt

    async def send(self, timeout_s: float | None = None) -> tuple[Renewal, Any]:
        """The lease, and the reply; also `inline`. After an error, send it again or give up."""
        if "client_id" not in self._fields:
            await self._identify()
        before, self._may_be_done = self._may_be_done, True
        try:
            reply = await self._caller.call("grantLease", self._fields, timeout_s=timeout_s, retry_unknown=True)
        except KvorumError as problem:
            pass_on(problem)
            self._may_be_done = before or not problem.outcome_known
            raise
        self._close()
        return Renewal(self._client, reply.lease_id, self._ttl, self._sent), reply

    async def _identify(self) -> None:
        sessions = self._caller.sessions
        assert sessions is not None
        self._sent = the_loop().time()
        if here.host is None:
            lane, request_id = await sessions.acquire(Deadline(self._caller.settings.timeout_s))
            self._return_identity = partial(sessions.release, lane, request_id)
        else:
            lane, request_id = sessions.borrow()
            self._return_identity = partial(sessions.give_back, lane)
        self._fields |= {"client_id": lane.client_id, "request_id": request_id}

    def give_up(self) -> asyncio.Task[None] | None:
        """Undo it in the background, if it may have been done."""
        if not self._may_be_done:
            self._close()
            return None
        self._caller.join_in_doubt = True
        self._undoing = asyncio.create_task(self._undo())
        return self._undoing

    async def _undo(self) -> None:
        outage = Outage(self._client, quota=False)
        try:
            while True:
                try:
                    lease, _ = await self.send()
                    break
                except KvorumError as problem:
                    if not outage.waits_out(problem):
                        return
                    await asyncio.sleep(outage.pause_s(problem))
        finally:
            self._close()
            self._caller.join_in_doubt = False
        await lease.give_up()

    async def close(self, closer: object) -> None:  # noqa: ARG002 - see `Held`
        """Wait for the reply, which any thread may get: only that names the lease."""
        while self in held:  # noqa: ASYNC110 - as above
            await asyncio.sleep(0.01)

    def _close(self) -> None:
        held.pop(self, None)
        give_back, self._return_identity = self._return_identity, None
        if give_back is not None:
            give_back()
