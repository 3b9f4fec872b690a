"""
What Paxos nodes say to each other beyond the messages that they share with Raft.

========================  ==========================================================
Paxos                     message
========================  ==========================================================
prepare (phase 1a)        `raft.messages.VoteRequest`, whose term is the ballot
promise (phase 1b)        `Promise`; its values come by `LearnRequest`, `LearnReply`
accept (phase 2a)         `raft.messages.AppendRequest`
accepted (phase 2b)       `raft.messages.AppendReply`
chosen                    the commit index in appends, heartbeats and `CommitNotice`
========================  ==========================================================
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.raft.messages import Message, RaftMessage, VoteReply

if TYPE_CHECKING:
    from kvorum.core.entries import EntryBatch
    from kvorum.core.ids import Index, Term


class Promise(VoteReply):
    """
    Answer to a prepare: granted, the sender accepts nothing of a lower ballot any more.

    ``last_index`` is the last slot in which it has accepted a value, and ``last_term`` the ballot in which it accepted
    its log up to there.
    """

    __slots__ = ("last_index", "last_term")

    def __init__(self, term: Term, *, prevote: bool, granted: bool, last_index: Index, last_term: Term) -> None:
        super().__init__(term, prevote=prevote, granted=granted)
        self.last_index = last_index
        self.last_term = last_term


class LearnRequest(Message):
    """Whoever has the promise asks for the values that its sender accepted after this slot."""

    __slots__ = ("prev_index", "prev_term", "term")

    def __init__(self, term: Term, prev_index: Index, prev_term: Term) -> None:
        self.term = term
        self.prev_index = prev_index
        self.prev_term = prev_term


class LearnReply(Message):
    """
    Accepted values after the slot that was asked for, or where to ask instead.

    Without values the logs differ at that slot: ``hint_index`` with its term ``hint_term`` is the last place where they
    may agree. With ``gone`` the sender has cut what was asked for from its log.
    """

    __slots__ = ("batch", "gone", "hint_index", "hint_term", "prev_index", "prev_term", "term")

    def __init__(
        self,
        term: Term,
        prev_index: Index,
        prev_term: Term,
        *,
        batch: EntryBatch | None = None,
        hint_index: Index = 0,
        hint_term: Term = 0,
        gone: bool = False,
    ) -> None:
        self.term = term
        self.prev_index = prev_index
        self.prev_term = prev_term
        self.batch = batch
        self.hint_index = hint_index
        self.hint_term = hint_term
        self.gone = gone


type PaxosMessage = RaftMessage | LearnRequest | LearnReply
