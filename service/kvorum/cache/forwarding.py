"""
A follower's requests for the cache, on their way to the leader.

They share the link with the log's entries, so only a few are under way at once. A follower repeats nothing: if the
answer is late or the leader changes, the client is told, and asks again.
"""

from __future__ import annotations

import math
from collections import deque
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.cache import frames
from kvorum.cache.requests import Reply
from kvorum.consensus.base.frames import CACHE
from kvorum.core.errors import ErrorCode, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.cache.requests import Pending, Request
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import NodeId

UNDER_WAY_MAX: Final = 16

LARGE_BYTES: Final = 256 * 1024
LARGE_UNDER_WAY_MAX: Final = 2
LARGE_S: Final = 5.0
"""Each request and each reply may have a megabyte. For so long after a large one, fewer are under way."""

ANSWER_S: Final = 2.0
"""A request without an answer for this long was lost with its link."""

_UNANSWERED: Final = Refusal(ErrorCode.TIMEOUT, "the leader has not answered for the cache; retry")


class _Queued(NamedTuple):
    request: Request
    pending: Pending
    deadline: float


class _Sent(NamedTuple):
    leader: NodeId
    pending: Pending
    expires: float


class Forwarder:
    """A follower's side of the cache: sends requests to the leader, a few at a time, and repeats none."""

    def __init__(self, consensus: Consensus, call_soon: Callable[[Callable[[], None]], object]) -> None:
        self._call_soon = call_soon
        self._standing = consensus.standing
        self._send = consensus.manager.send
        self._clock = consensus.clock
        self._numbers = count(consensus.nonce >> 1)
        """Safety: different for each process, or a late reply to the process before this one would fit a request."""
        self._queue: deque[_Queued] = deque()
        """Bounded, because each connection has one request under way."""
        self._sent: dict[int, _Sent] = {}
        self._large_until = -math.inf

    def forward(self, request: Request, pending: Pending, deadline: float) -> None:
        """Pass a request to the leader when it is its turn."""
        self._queue.append(_Queued(request, pending, deadline))
        self._send_queued()

    def _send_queued(self) -> None:
        while self._queue and len(self._sent) < self._window():
            queued = self._queue.popleft()
            if (refusal := self._send_one(queued)) is not None:
                queued.pending.refused(refusal)

    def _window(self) -> int:
        return LARGE_UNDER_WAY_MAX if self._clock() < self._large_until else UNDER_WAY_MAX

    def _note_size(self, size: int) -> None:
        if size >= LARGE_BYTES:
            self._large_until = self._clock() + LARGE_S

    def _send_one(self, queued: _Queued) -> Refusal | None:
        leader, now = self._standing.leader, self._clock()
        if now >= queued.deadline:
            return Refusal(ErrorCode.OVERLOADED, "too many requests for the cache wait on this node; ask the leader")
        number = next(self._numbers)
        self._note_size(sum(map(len, queued.request.values)))
        if leader is None or not self._send(leader, CACHE, frames.encode_request(number, queued.request)):
            return self._standing.unavailable("the cache is in the leader's memory, and this node does not reach it")
        self._sent[number] = _Sent(leader, queued.pending, min(queued.deadline, now + ANSWER_S))
        return None

    def reply_received(self, _: NodeId, payload: bytes) -> None:
        """The leader has answered."""
        number, outcome = frames.decode_reply(payload)
        self._note_size(len(payload))
        sent = self._sent.pop(number, None)
        if sent is None:
            return
        if isinstance(outcome, Reply):
            sent.pending.replied(outcome)
        else:
            sent.pending.refused(outcome)
        if self._queue:
            self._call_soon(self._send_queued)  # at once, the loop could go on reading replies and never end its turn

    def expire(self, now: float) -> None:
        """Give up the requests whose answers may be lost; called a few times a second."""
        leader = self._standing.leader
        for number, sent in list(self._sent.items()):
            if now >= sent.expires or sent.leader != leader:
                del self._sent[number]
                sent.pending.refused(_UNANSWERED)
        self._send_queued()
