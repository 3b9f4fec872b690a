"""
Connections that speak another form of Thrift: messages in frames, the compact protocol, or both.

They are translated on the way in and out, so that only one form has to be fast and to be judged. The first bytes of a
connection tell which it is: 80 binary, 82 compact, 00 or 01 a frame, whose content tells the protocol.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, NoReturn

from kvorum.core.errors import ErrorCode
from kvorum.thrift.adapter.validation import refuse
from kvorum.thrift.connection import Connection
from kvorum.thrift.protocol.compact import PROTOCOL, TURN, Feed, to_binary, to_compact
from kvorum.thrift.protocol.scanner import Malformed, MalformedError

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.security.handshakes import Secured
    from kvorum.thrift.connection import Server, Unsent
    from kvorum.thrift.protocol.compact import Steps

FRAME_HEAD_BYTES: Final = 4
BINARY: Final = 0x80
STARTS: Final = (PROTOCOL, 0x00, 0x01)
"""First bytes of connections for this module; a frame is below 32 MiB."""


class _Work:
    """One of the two directions as a job of the scheduler."""

    __slots__ = ("proceed", "used_s")

    def __init__(self, proceed: Callable[[], None]) -> None:
        self.proceed = proceed
        self.used_s = 0.0


class TranslatedConnection(Connection):
    """A connection in framed or compact Thrift, whose messages are translated on the way in and out."""

    __slots__ = (
        "_blocked",
        "_came",
        "_compact",
        "_ended_early",
        "_feed",
        "_frame_left",
        "_framed",
        "_head",
        "_reading",
        "_replies",
        "_reply",
        "_reply_feed",
        "_steps",
        "_translating",
        "_writing",
    )

    def __init__(self, server: Server, first: int, secured: Secured | None = None) -> None:
        """``first`` is the first byte of the connection."""
        super().__init__(server, secured)
        self._is_new = False
        self._framed = first != PROTOCOL
        self._compact: bool | None = None if self._framed else True
        self._came = 0
        """Bytes of the latest read."""
        self._head = bytearray()
        """Of a frame, as far as it has come."""
        self._frame_left = 0
        self._feed = Feed()
        self._steps: Steps = to_binary(self._feed)
        self._reading = _Work(self._read_on)
        self._translating = False
        """A request is being translated: nothing is read meanwhile."""
        self._ended_early = False
        """The client has sent its last byte while one was."""
        self._replies: deque[bytes] = deque()
        """To be translated, oldest first."""
        self._reply: Steps | None = None
        self._reply_feed = Feed()
        self._writing = _Work(self._write_on)
        self._blocked = False
        """The client does not take what was written."""

    # --- requests -----------------------------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """Take bytes in the client's form."""
        if self.stream.is_draining:
            return
        self._came = len(data)
        if not self._framed:
            self._take_in(data)
            return
        at = 0
        while at < len(data) and not self.stream.is_draining:
            if not self._frame_left:
                taken = FRAME_HEAD_BYTES - len(self._head)
                self._head += data[at : at + taken]
                at += taken
                if len(self._head) == FRAME_HEAD_BYTES and not self._begin_frame():
                    return
                continue
            if self._compact is None:
                if data[at] not in (BINARY, PROTOCOL):
                    self._reject(Malformed.START)
                    return
                self._compact = data[at] == PROTOCOL
            piece = data[at : at + self._frame_left]
            at += len(piece)
            self._frame_left -= len(piece)
            self._take_in(piece)
            if not self._frame_left and self._parser.partial and not self._parser.is_ready and not self._compact:
                self._reject(Malformed.LENGTH)  # a frame holds whole messages

    def shared_watches(self) -> NoReturn:
        """Refuse: the replies of this form are translated in the order of the calls."""
        refuse(ErrorCode.UNSUPPORTED, "watch_id needs the binary protocol without frames")

    def _begin_frame(self) -> bool:
        self._frame_left = int.from_bytes(self._head, "big")
        self._head.clear()
        if 0 < self._frame_left <= self.edge.settings.message_bytes_max:
            return True
        self._reject(Malformed.LENGTH)
        return False

    def _reject(self, reason: str, size: int = 0) -> None:
        self._feed, self._steps = Feed(), to_binary(Feed())  # nothing more of it is translated
        super()._reject(reason, max(size, self._came))

    def _take_in(self, data: bytes) -> None:
        if not self._compact:
            super().data_received(data)
            return
        self._feed.add(data)
        if not self._translating:
            self._read_on()

    def _read_on(self) -> None:
        """Translate until there are no more bytes, or others should have their turn."""
        self._translating = False
        if self.stream.is_draining:
            return
        try:
            state = next(self._steps)
        except MalformedError as malformed:
            self._reject(malformed.reason)
            return
        self._feed.add(b"")  # lets go of what was translated: the client may send nothing more for long
        self._charge_memory()
        out = self._feed.out
        if out:
            self._feed.out = bytearray()
            super().data_received(bytes(out))
        if state == TURN:
            self._translating = True
            self._pause()
            self.edge.scheduler.add(self._reading)
        elif self._ended_early:
            super().eof_received()
        else:
            self._resume_input()

    def _unparsed_bytes(self) -> int:
        """Count the unparsed bytes, including those that wait for their translation."""
        return super()._unparsed_bytes() + self._feed.kept_bytes

    def _resume_input(self) -> None:
        if not self._translating:
            super()._resume_input()

    def eof_received(self) -> bool:
        """Translate what has come before the end is looked at."""
        if self._translating:
            self._ended_early = True
            return True
        return super().eof_received()

    # --- replies ------------------------------------------------------------------------------------------------------

    def flush(self, now: float, unsent: Unsent | None = None) -> None:  # noqa: ARG002 - only for binary replies
        """Leave no reply to the caller, who would write it without translation."""
        super().flush(now)

    def _write(self, replies: list[bytes]) -> None:
        replies = [reply for reply in replies if reply]  # a call that has used `write_large` leaves an empty reply
        if self._compact:
            self._replies += replies
            if len(self._replies) == len(replies):
                self._write_on()
        else:
            super()._write([part for reply in replies for part in (_frame_head(len(reply)), reply)])

    def _write_parts(self, parts: list[bytes]) -> None:
        if self._compact:
            self._write([b"".join(parts)])
        else:
            super()._write_parts([_frame_head(sum(map(len, parts))), *parts])

    def _unsent_bytes(self) -> int:
        """Count the unsent bytes, including the replies that wait for their translation."""
        return super()._unsent_bytes() + sum(map(len, self._replies))

    def _write_on(self) -> None:
        """Translate replies until all are written, or others should have their turn."""
        while self._replies and not self.closed:
            feed = self._reply_feed
            if self._reply is None:
                feed.add(self._replies[0])
                self._reply = to_compact(feed)
            if next(self._reply, None) is not None:
                if not self.stream.is_blocked:
                    super().pause_writing()
                self.edge.scheduler.add(self._writing)
                return
            self._reply = None
            self._replies.popleft()
            if self.stream.transport is not None:
                head = _frame_head(len(feed.out)) if self._framed else b""
                self.stream.transport.write(head + feed.out)
            feed.out = bytearray()
            feed.add(b"")  # lets go of the reply: the client may take nothing for long
        if self.stream.is_blocked and not self._blocked and not self.closed:
            super().resume_writing()

    def pause_writing(self) -> None:
        """The client does not read; what it leaves is counted anew if it was counted for a translation."""
        self._blocked = True
        super().pause_writing()

    def resume_writing(self) -> None:
        """The client reads again."""
        self._blocked = False
        if not self._replies:
            super().resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """Let go of the replies too: megabytes must not wait for the garbage collector."""
        self._replies.clear()
        self._reply = None
        self._feed = self._reply_feed = Feed()
        self._reading.proceed = self._writing.proceed = lambda: None  # they refer to this connection
        super().connection_lost(exc)

    def _close_if_done(self) -> None:
        if not self._replies:
            super()._close_if_done()


def _frame_head(size: int) -> bytes:
    return size.to_bytes(FRAME_HEAD_BYTES, "big")
