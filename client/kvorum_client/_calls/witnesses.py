"""
The client's side of a quorum round that a blocking caller makes itself (kvorum/cluster/DESIGN.md#one-round-trip).

The request names the marks that some followers have given in their status. The caller asks those *witnesses* for their
marks again while it waits for the leader. Safety: no reply to such a request counts unless `Round.confirms`.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kvorum_client._base import times
from kvorum_client._base.interrupts import pass_on
from kvorum_client._calls.calls import Sent
from kvorum_client._calls.prepared import BOOL, CALL, END, REPLY, STRING, STRUCT, field, message, u32
from kvorum_client._connections.wire import Method
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    import selectors

    from kvorum_client._connections.line import Line
    from kvorum_client._connections.pool import NodePool
    from kvorum_client._monitor.leader import LeaderTracker

ROUNDS_BEFORE_DIAL: Final = 32
"""A program looks for witnesses after it has waited for so many rounds. Fewer would not pay for a connection."""

CROWDED_S: Final = 0.002
"""If calls take this much longer than two of the fastest, they mostly wait in queues. Then shared rounds cost less."""

FASTEST_FADES: Final = 1.001
"""With each call. The way to the leader may have become longer."""

_METHOD: Final = Method("witness")
_QUESTION: Final = message(CALL, b"witness")
_NO_FIELDS: Final = field(STRUCT, 1) + END
_ANSWER: Final = message(REPLY, b"witness")
_BEFORE_MARK: Final = field(STRUCT, 0) + field(BOOL, 1) + b"\1" + field(STRING, 57)


def repeats_mark(answer: bytes, sequence: int, mark: bytes) -> bool:
    """Whether these bytes answer this very question, with the mark that the leader was told."""
    return answer == b"".join((_ANSWER, u32(sequence), _BEFORE_MARK, u32(len(mark)), mark, END))


class Witnesses:
    """Asks followers to confirm the leader, for one client. While a thread has their lines, the others go without."""

    def __init__(self, nodes: LeaderTracker, *, may_dial: bool) -> None:
        self.nodes = nodes
        self._may_dial = may_dial
        self.selector: selectors.BaseSelector | None = None
        self.credit_s = times.WITNESS_S
        """How long a caller may still wait for witnesses. So a slow one costs no more time than it has saved."""
        self._usual_s = 0.0
        self._fastest_s = math.inf
        self._is_crowded = False
        self._rounds = 0
        self._sought_at = -math.inf

    def round_for(self, leader: NodePool, now: float) -> Round | None:
        """Take the lines for a call that has begun; None if the leader has to make the round."""
        quorum = self.nodes.quorum
        if self._is_crowded or quorum is None or quorum.leader is not leader:
            return None
        questions: list[tuple[NodePool, bytes, Line, int]] = []
        for pool, mark in quorum.witnesses:
            line = pool.lines.take()
            if line is None:
                for other, _, taken, _ in questions:
                    other.lines.give_back(taken)
                return None
            questions.append((pool, mark, line, line.connection.next_sequence()))
        return Round(self, quorum.marks, questions, now)

    def note(self, took_s: float) -> None:
        """The leader has answered a call after this time."""
        self._usual_s += (took_s - self._usual_s) / times.LATENCY_CALLS
        self._fastest_s = min(self._fastest_s * FASTEST_FADES, took_s)
        self._is_crowded = self._usual_s > 2 * self._fastest_s + CROWDED_S

    def missed(self, line: Line, now: float) -> None:
        """A call on this line was answered in time, but after the leader's round."""
        self.note(monotonic() - now)
        if self._is_crowded:
            return
        self._rounds += 1
        gap_s = times.QUESTION_S if self.nodes.quorum is None else times.USUAL_REPLY_S
        if self._rounds >= ROUNDS_BEFORE_DIAL and now >= self._sought_at + gap_s:
            self._sought_at = now
            line.loop.call_soon_threadsafe(self._seek)

    def _seek(self) -> None:
        if self.nodes.quorum is None:
            self.nodes.seek_witnesses(may_dial=self._may_dial)
        self.lend()

    def lend(self) -> None:
        """On the loop: have the lines ready for the next call."""
        if self.nodes.quorum is not None and self.selector is not None:
            for pool, _ in self.nodes.quorum.witnesses:
                pool.lend(self.selector, needs_login=False)

    def dismiss(self, question: Sent) -> None:
        """On the loop: take back the line of a witness that has failed, and choose another witness."""
        line, pool = question.line, question.pool
        has_new_mark = bool(line.received) and line.connection.node_id == pool.address.node_id
        question.discard(_METHOD)
        self.credit_s = times.WITNESS_S
        self.nodes.dismiss(pool, has_new_mark=has_new_mark)


class Round:
    """The open questions of one call."""

    __slots__ = ("_began", "_questions", "_witnesses", "marks")

    def __init__(
        self, witnesses: Witnesses, marks: bytes, questions: list[tuple[NodePool, bytes, Line, int]], began: float
    ) -> None:
        self._witnesses = witnesses
        self.marks = marks
        self._questions = questions
        self._began = began

    def ask(self) -> None:
        """Send the questions."""
        for _, _, line, sequence in self._questions:
            try:
                line.send(_QUESTION + u32(sequence) + _NO_FIELDS)
            except OSError as problem:  # no answer will come
                pass_on(problem)

    def drop(self) -> None:
        """Give up the lines: the caller was interrupted."""
        for _, _, line, _ in self._questions:
            line.drop()

    def confirms(self) -> bool:
        """Wait for the answers, after the leader's reply: whether every witness has repeated its mark."""
        witnesses, now = self._witnesses, monotonic()
        saved_s = now - self._began  # about what the leader's round would have taken
        witnesses.note(saved_s)
        until = now + min(witnesses.credit_s + saved_s, times.WITNESS_S)
        all_agree = True
        while self._questions:
            pool, mark, line, sequence = self._questions[0]
            agrees = repeats_mark(line.receive(max(0.0, until - now)), sequence, mark)
            del self._questions[0]  # another thread may have the line before this one is interrupted
            if agrees:
                line.connection.heard_at = now = monotonic()
                witnesses.credit_s = until - now
                pool.lines.give_back(line)
            else:
                all_agree, now = False, monotonic()
                question = Sent(pool, line, sequence, self._began, times.QUESTION_S)
                line.loop.call_soon_threadsafe(witnesses.dismiss, question)
        return all_agree
