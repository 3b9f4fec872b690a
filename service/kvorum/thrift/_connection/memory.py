"""
The memory that one connection holds, as an account with the budgets that all connections share.

- Unparsed bytes, calls and unsent replies count in a `budget.Backlog`. A full backlog aborts the connections that have
  held most for longest.
- Clients without rights have a backlog of their own, so they take no memory from the others.
- A large reply to a range counts in `Edge.large_replies` instead, until the client has taken the reply.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio

    from kvorum.thrift._connection.caller import Caller
    from kvorum.thrift._connection.parser import Parser
    from kvorum.thrift._connection.stream import Stream
    from kvorum.thrift.adapter.edge import Edge

UNCOUNTED_BYTES_MAX: Final = 8 * 1024
"""Calls count only above this sum. So a connection that merely waits in a small watch is not aborted for memory."""

LARGE_REPLY_S: Final = 60.0
"""Time within which a client must take a large reply, whose memory others wait for: 9 Mbit/s for the largest."""


class Memory:
    """One connection's account. The backlog sees it as a `budget.Holder`."""

    __slots__ = (
        "_backlog",
        "_caller",
        "_edge",
        "_is_evicted",
        "_large_reply_bytes",
        "_large_reply_timer",
        "_parser",
        "_paused_since",
        "_stream",
        "_unsent_bytes",
        "held",
        "held_since",
    )

    def __init__(self, edge: Edge, caller: Caller, parser: Parser, stream: Stream) -> None:
        self._edge, self._caller, self._parser, self._stream = edge, caller, parser, stream
        self._backlog = edge.backlog
        self.held = 0
        """The bytes that count in the backlog. Only the backlog changes this number."""
        self.held_since = 0.0
        """The start of the *age* by which the backlog judges the held bytes."""
        self._paused_since = 0.0
        self._is_evicted = False
        """The bytes are about to be freed. To charge them again would evict other connections for nothing."""
        self._unsent_bytes = 0
        """The replies in a blocked stream, without the large ones. 0 while the stream is not blocked."""
        self._large_reply_bytes = 0
        """What the connection owes to `Edge.large_replies`."""
        self._large_reply_timer: asyncio.TimerHandle | None = None

    def charge(self, unparsed_bytes: int, call_bytes: int, received: float) -> None:
        """Tell the backlog what the connection holds now. The backlog may abort this connection, or others."""
        held = unparsed_bytes + self._unsent_bytes
        if call_bytes > UNCOUNTED_BYTES_MAX:
            held += call_bytes
        if held != self.held and not self._is_evicted:
            if not self.held:
                self.held_since = received
            self._backlog.hold(self, held)

    def choose_backlog(self) -> bool:
        """Leave a backlog that no longer fits the caller's rights. True: the other backlog needs a `charge`."""
        backlog = self._edge.strangers if self._caller.is_stranger else self._edge.backlog
        if backlog is self._backlog:
            return False
        self._backlog.hold(self, 0)
        self._backlog = backlog
        return True

    # --- replies ------------------------------------------------------------------------------------------------------

    def note_unsent(self, size: int) -> None:
        """Have the next `charge` include the replies of a stream that has blocked."""
        self._unsent_bytes = max(0, size - self._large_reply_bytes)

    def add_large_reply(self, size: int) -> None:
        """Take over the bytes that a call has borrowed from `Edge.large_replies`."""
        self._large_reply_bytes += size

    def await_large_reply(self) -> None:
        """Abort the connection unless `free_replies` comes within `LARGE_REPLY_S`."""
        if self._large_reply_timer is None:
            self._large_reply_timer = self._edge.later(LARGE_REPLY_S, self.abort)

    def free_replies(self) -> None:
        """Stop counting replies, because the client has taken them or is gone."""
        self._edge.large_replies.give_back(self._large_reply_bytes)
        self._unsent_bytes = self._large_reply_bytes = 0
        if self._large_reply_timer is not None:
            self._large_reply_timer.cancel()
            self._large_reply_timer = None

    # --- age ----------------------------------------------------------------------------------------------------------

    def message_began(self, received: float) -> None:
        """Begin the age anew: each partial message has its own time limit."""
        self.held_since = received

    def replies_written(self, now: float) -> None:
        """Begin the age anew for a client that takes its replies, unless the age is that of a partial message."""
        if not self._parser.partial and not self._stream.is_blocked:
            self.held_since = self._paused_since = now

    def reading_paused(self) -> None:
        """Note the start of a time in which the client cannot send."""
        self._paused_since = self._edge.clock()

    def reading_resumed(self) -> None:
        """Take the time since `reading_paused` off the age."""
        self.held_since += self._edge.clock() - self._paused_since

    # --- for the backlog ----------------------------------------------------------------------------------------------

    @property
    def address(self) -> str:
        """The client's address, for the log."""
        return self._caller.address

    @property
    def is_receiving(self) -> bool:
        """Whether a message is not complete and the client could send the rest."""
        return bool(self._parser.partial) and not self._stream.is_paused

    def abort(self) -> None:
        """Evict the connection: close it without answering."""
        self._is_evicted = True
        self._backlog.hold(self, 0)
        self._stream.abort()
