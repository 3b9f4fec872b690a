"""
Phase 1: how a node becomes the one that proposes (Lamport, "Paxos Made Simple", sections 2.2 and 3).

A node that hears no leader takes a ballot of its own and asks all voters to promise that they accept nothing of a lower
one. Any node may do so, whatever its log lacks. Of those that promised, the log that was accepted in the highest ballot
holds every value that may be chosen: the node learns it from there, drops what it has itself beyond that, and proposes
all of it under its own ballot with the first entry that it appends (`raft.replication.Replicator.lead`).

Whom to ask, when, and how answers are counted is as in Raft (`raft.elections`), the question before the question
included: a node that was cut off takes no new ballot before a majority would promise it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.entries import EntryBatch
from kvorum.core.machine import Role
from kvorum.paxos.ballots import next_ballot
from kvorum.paxos.messages import LearnReply, LearnRequest, Promise
from kvorum.raft.elections import Elections

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.ids import Index, NodeId, Term
    from kvorum.raft.messages import VoteReply, VoteRequest
    from kvorum.raft.state import RaftState


class Proposer(Elections):
    """
    A node's ballots, and the promises it gives. ``lead`` is called when nothing is missing for phase 2.

    ``take`` puts entries into the log and drops what conflicts with them.
    """

    def __init__(self, state: RaftState, lead: Callable[[], None], take: Callable[[EntryBatch], None]) -> None:
        super().__init__(state, lead)
        self._take = take
        self._accepted: dict[NodeId, tuple[Term, Index]] = {}
        """Per voter that promised the ballot under way: in which ballot it accepted its log, and where that ends."""
        self._question: tuple[NodeId, LearnRequest] | None = None
        """Who was asked for values last, and for which."""

    # --- asking for promises ------------------------------------------------------------------------

    @property
    def _next_term(self) -> Term:
        return next_ballot(self._state.term, self._state.node_id)

    def _stand(self) -> None:
        self._question = None
        super()._stand()

    def _campaign(self) -> None:
        self._accepted = {}
        self._question = None
        super()._campaign()

    def _ask(self) -> None:
        super()._ask()
        if self._question is not None:
            self._state.send(*self._question, urgent=True)

    def vote_answered(self, sender: NodeId, reply: VoteReply) -> None:
        """Count a promise, and remember what its sender has accepted."""
        assert isinstance(reply, Promise)
        if reply.granted and not reply.prevote and reply.term == self._state.term:
            self._accepted[sender] = (reply.last_term, reply.last_index)
        super().vote_answered(sender, reply)

    # --- learning what may be chosen ----------------------------------------------------------------

    def _win(self) -> None:
        """
        A majority has promised: lead, once the own log holds all that it has accepted.

        Safety: the whole log of the highest ballot counts, and nothing of lower ones beyond its end. Whoever proposed
        in that ballot had learned before what might be chosen; so the rest is not, and never will be. That keeps terms
        from falling along the log: what nodes wait for is lost once they apply an entry of a later term.
        """
        state, log = self._state, self._state.log
        promised = (voter for voter in self._accepted if voter in state.voters)
        best = max(promised, key=self._accepted.__getitem__, default=None)
        if best is None or self._accepted[best] <= (log.last_term, log.last_index):
            self._question = None
            super()._win()
        elif self._question is None or self._question[0] != best:
            self._learn(best, log.last_index, log.last_term)

    def _learn(self, teacher: NodeId, prev_index: Index, prev_term: Term) -> None:
        self._question = (teacher, LearnRequest(self._state.term, prev_index, prev_term))
        self._state.send(*self._question, urgent=True)

    def learned(self, sender: NodeId, reply: LearnReply) -> None:
        """Take accepted values into the log, or look for the place where both logs agree."""
        state, log = self._state, self._state.log
        if state.role != Role.CANDIDATE or self._question is None:
            return
        teacher, question = self._question
        if sender != teacher or (reply.prev_index, reply.prev_term) != (question.prev_index, question.prev_term):
            return
        if reply.batch is None:
            agreed = log.last_at_most(min(reply.hint_index, question.prev_index - 1), reply.hint_term)
            agreed = max(agreed, state.commit_index)
            if reply.gone or agreed >= question.prev_index:
                state.become_follower(state.term, None, f"needs entries that node {teacher} has cut from its log")
            else:
                self._learn(teacher, agreed, log.term_at(agreed))
            return
        state.restart_election_timer()
        self._take(reply.batch)
        last = reply.batch.entries[-1]
        if (last.term, last.index) < self._accepted[teacher]:
            self._learn(teacher, last.index, last.term)
        else:
            self._question = None
            self._recount()

    def _recount(self) -> None:
        """
        The log has changed, and with it perhaps who votes.

        Safety: a majority of the voters that the *learned* log names must have promised. The majority of an older
        configuration may have chosen the newer one and know nothing of what was chosen since.
        """
        state = self._state
        if not state.may_stand:
            state.become_follower(state.term, None, "has no vote in the configuration that it learned")
        elif self._has_votes():
            self._win()
        else:
            self._ask()

    # --- promising ------------------------------------------------------------------------------------

    def _may_lead(self, request: VoteRequest) -> bool:
        """
        Whether a promise makes sense.

        Whatever a node lacks it can learn, unless it was cut from the log here: then it needs a snapshot first. A
        ballot in which something was accepted is beyond phase 1, and the request a late copy.
        """
        log = self._state.log
        return request.last_index >= log.base_index and log.last_term < request.term

    def _answer(self, term: Term, *, prevote: bool, granted: bool) -> Promise:
        log = self._state.log
        return Promise(term, prevote=prevote, granted=granted, last_index=log.last_index, last_term=log.last_term)

    def teach(self, sender: NodeId, request: LearnRequest) -> None:
        """Answer whoever has this node's promise: one message of accepted values, or where the logs may agree."""
        state, log = self._state, self._state.log
        prev_index, prev_term = request.prev_index, request.prev_term
        if state.voted_for != sender or log.last_term >= request.term:
            return  # a late copy: its sender has learned enough, and proposes
        reply = LearnReply(state.term, prev_index, prev_term)
        if prev_index < log.base_index:
            reply.gone = True
        elif log.term_at(prev_index) != prev_term:
            reply.hint_index = log.last_at_most(prev_index - 1, prev_term)
            reply.hint_term = log.term_at(reply.hint_index)
        elif prev_index < log.last_index:
            settings = state.settings
            reply.batch = EntryBatch(
                log.slice(prev_index + 1, log.last_index, settings.max_batch_entries, settings.append_bytes_max)
            )
        else:
            return  # nothing is after it, which the promise has said
        state.send(sender, reply)
