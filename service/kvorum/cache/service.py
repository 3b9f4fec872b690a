"""Where a request for the cache goes: to this node's own entries if it leads, and else to the leader."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kvorum.cache import frames
from kvorum.cache.caches import CACHES_MAX, Caches
from kvorum.cache.forwarding import ANSWER_S, Forwarder
from kvorum.cache.leader import Leader, Waiting
from kvorum.cache.metrics import text_of
from kvorum.consensus.base.frames import CACHE, CACHE_REPLY
from kvorum.core.errors import ErrorCode, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.cache.requests import Pending, Reply, Request
    from kvorum.cluster.witnesses import Witnesses
    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import NodeId

LOG_INTERVAL_S: Final = 60.0
"""Between two warnings about caches without a place."""

_SWITCHED_OFF: Final = Refusal(
    ErrorCode.UNSUPPORTED, "the memory cache is switched off: raise cache.max_bytes in the settings of the nodes"
)


class CacheService:
    """The cache, as the Thrift edge and the peers see it."""

    def __init__(
        self,
        consensus: Consensus,
        dependencies: Dependencies,
        caches: Caches,
        *,
        redirects: bool,
        witnesses: Witnesses | None = None,
    ) -> None:
        """With ``redirects``, a follower names the leader to its client instead of forwarding."""
        self.leader = Leader(consensus, dependencies, caches, witnesses)
        self.get_at_once = self.leader.get_at_once
        self._forwarder = Forwarder(consensus, dependencies.loop.call_soon)
        self._standing = consensus.standing
        self._reads = consensus.reads
        self._send = consensus.manager.send
        self._clock = consensus.clock
        self._redirects = redirects
        self._logger = dependencies.logger
        self._logged_at = -math.inf
        self._logged_refusals = 0
        self.handlers = {CACHE: self._request_received, CACHE_REPLY: self._forwarder.reply_received}
        """For the frames of peers, by their kinds."""

    def ask(self, request: Request, pending: Pending, deadline: float) -> None:
        """Take a request of this node's own client."""
        standing = self._standing
        if self.leader.leads():
            self._serve(request, pending, deadline)
        elif standing.leader is None or standing.leader == standing.node_id:
            again = Waiting(lambda: self.ask(request, pending, deadline), pending.refused)
            self._reads.ask(again, self._clock(), deadline, confirm=False)  # this waits for a leader that serves
        elif self._redirects and (hint := standing.leader_hint()) is not None:
            pending.refused(Refusal(ErrorCode.NOT_LEADER, f"this node does not lead; send it to {hint[1]}", *hint))
        else:
            self._forwarder.forward(request, pending, deadline)

    def _serve(self, request: Request, pending: Pending, deadline: float) -> None:
        if self.leader.caches.max_bytes:
            self.leader.serve(request, pending, deadline)
        else:
            pending.refused(_SWITCHED_OFF)

    def _request_received(self, origin: NodeId, payload: bytes) -> None:
        number, request = frames.decode_request(payload)
        follower = _Follower(self._send, origin, number)
        if self.leader.leads():
            self._serve(request, follower, self._clock() + ANSWER_S)
        else:
            follower.refused(Refusal(ErrorCode.UNAVAILABLE, "the cache has no leader at the moment; retry"))

    def tick(self, now: float) -> None:
        """Called a few times a second."""
        self._forwarder.expire(now)
        self.leader.tick()
        if self.leader.caches.refused_writes > self._logged_refusals and now - self._logged_at >= LOG_INTERVAL_S:
            self._log_refusals(now)

    def _log_refusals(self, now: float) -> None:
        caches = self.leader.caches
        self._logger.warning(
            "a memory cache is refused and stores nothing: all places are taken; use fewer key prefixes",
            cache=text_of(caches.last_refused),
            places=CACHES_MAX,
            refused_writes=caches.refused_writes - self._logged_refusals,
        )
        self._logged_at, self._logged_refusals = now, caches.refused_writes


class _Follower:
    """A node that waits for the reply to one request; see `requests.Pending`."""

    def __init__(self, send: Callable[[NodeId, int, Sequence[bytes]], bool], node_id: NodeId, number: int) -> None:
        self._send = send
        self._node_id = node_id
        self._number = number

    def replied(self, reply: Reply) -> None:
        self._send(self._node_id, CACHE_REPLY, frames.encode_reply(self._number, reply))

    def refused(self, refusal: Refusal) -> None:
        self._send(self._node_id, CACHE_REPLY, frames.encode_refusal(self._number, refusal))
