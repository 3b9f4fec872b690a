"""
Elections: PreVote, votes, and who becomes leader (Raft paper 5.2 and 5.4.1, dissertation 9.6).

A node that hears no leader first asks whether it *would* be elected; only with a majority of such answers does it raise
its term. So a node that was cut off comes back with the term it left with and disturbs nobody (catalogue bug 9).

A node whose links report that the leader is gone does not wait for the timeout. It forgets the leader, and asks when it
is its turn. The others still refuse, unless they have lost the leader too.

A *suspect* may run on an older copy of its data. A majority with a suspect need not hold all committed entries, and
need not remember all votes. So a suspect gets no vote, and its own vote counts only if all voters agree.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.machine import Remind, Role
from kvorum.raft.messages import VoteReply, VoteRequest
from kvorum.raft.settings import FIRST_STAND_JITTER_S, FIRST_STAND_S, FIRST_STAND_STAGGER_S, TURN_S_MIN

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.ids import NodeId, Term
    from kvorum.core.machine import SuspectsChanged
    from kvorum.raft.messages import TimeoutNow
    from kvorum.raft.state import RaftState


class Elections:
    """A node's candidacies and the votes it gives. ``lead`` is called when an election is won."""

    def __init__(self, state: RaftState, lead: Callable[[], None]) -> None:
        self._state = state
        self._lead = lead
        self._prevote = False
        """A candidate only asks so far; its term has not been raised."""
        self._transfer = False
        """The leader asked for the candidacy under way."""
        self._answers: dict[NodeId, bool] = {}
        """Per voter, its answer to the candidacy under way; a repeated grant counts once (catalogue bug 5)."""
        self._suspects: frozenset[NodeId] = frozenset()
        self._asked_at = 0.0
        self._timer_armed = False
        self._round_s = 0.0
        """After the leader was reported gone: the time in which each voter has one turn. 0: only the timeout counts."""
        self.stood_total = 0
        self.won_total = 0
        self.lost_total = 0
        self.timed_out_total = 0
        self.prevotes_lost_total = 0

    @property
    def is_asking(self) -> bool:
        """Whether a candidate is in the PreVote phase."""
        return self._state.role == Role.CANDIDATE and self._prevote

    @property
    def _next_term(self) -> Term:
        """Term of this node's next candidacy."""
        return self._state.term + 1

    def _may_lead(self, request: VoteRequest) -> bool:
        """Whether the candidate's log allows it: nobody leads without what may be committed."""
        return self._state.log.is_behind_or_equal(request.last_index, request.last_term)

    def _answer(self, term: Term, *, prevote: bool, granted: bool) -> VoteReply:
        return VoteReply(term, prevote=prevote, granted=granted)

    # --- standing ---------------------------------------------------------------------------------

    def tick(self) -> None:
        """Stand when the timeout has passed; repeat unanswered questions each heartbeat interval."""
        state = self._state
        if not self._timer_armed:
            self._arm_first_timer()
        if state.clock >= state.election_deadline + state.defers * state.settings.election_timeout_s / 2:
            state.restart_election_timer()
            if state.may_stand:
                self._stand()
        elif state.role == Role.CANDIDATE and state.clock - self._asked_at >= state.settings.heartbeat_s:
            self._ask()

    def _arm_first_timer(self) -> None:
        """Early and staggered by rank: a fresh cluster must serve at once, and its nodes must not split the votes."""
        state = self._state
        self._timer_armed = True
        if state.has_seen_leader:
            return
        rank = sum(voter < state.node_id for voter in state.voters)
        delay_s = FIRST_STAND_S + rank * FIRST_STAND_STAGGER_S + state.drawn * FIRST_STAND_JITTER_S
        is_alone = state.voters == {state.node_id}  # nobody can contest it
        state.election_deadline = 0.0 if is_alone else min(delay_s, state.election_deadline)

    def peer_gone(self, peer: NodeId, exchange_s: float) -> None:
        """If that peer is the leader: protect it no longer, and stand after the voters with lower node ids."""
        state = self._state
        if peer != state.leader:
            return
        state.become_follower(state.term, None, f"node {peer} is gone")
        if state.may_stand and not state.defers:
            # An election takes two exchanges. The first voter waits a little, until the others have the news too.
            turn_s = min(max(TURN_S_MIN, 2 * exchange_s), state.settings.heartbeat_s)
            others = state.voters - {peer, state.node_id}
            self._round_s = turn_s * (len(others) + 1)
            state.effects.append(Remind(turn_s * (sum(voter < state.node_id for voter in others) + 0.25)))

    def reminded(self) -> None:
        """Stand for election on this node's turn. Rounds double in length until the timeout takes over."""
        state = self._state
        if state.leader is not None or not state.may_stand or self._round_s > state.settings.election_timeout_s:
            self._round_s = 0.0
        if not self._round_s:
            return
        state.effects.append(Remind(self._round_s))
        self._round_s *= 2
        # Votes that are only slow must not be thrown away: an election is repeated once a voter has refused.
        if state.role != Role.CANDIDATE or self._prevote or not all(self._answers.values()):
            self._stand()
            if state.role == Role.CANDIDATE:
                state.reason = "the leader is gone"

    def _give_way(self, sender: NodeId, request: VoteRequest) -> None:
        """A PreVote was granted. Of two nodes that ask at once, only the better one goes on: no vote is split."""
        state, log = self._state, self._state.log
        if self.is_asking:
            if (request.last_term, request.last_index, -sender) < (log.last_term, log.last_index, -state.node_id):
                return
            state.become_follower(state.term, None, f"gives way to node {sender}")
        state.effects.append(Remind(self._round_s))

    def _stand(self) -> None:
        """Ask everyone whether they would vote for this node."""
        state = self._state
        if state.role == Role.CANDIDATE:
            if self._prevote:
                self.prevotes_lost_total += 1
            else:
                self.timed_out_total += 1
        state.role = Role.CANDIDATE
        state.leader = None
        state.reason = "heard no leader for an election timeout" if state.has_seen_leader else "no leader known yet"
        self._prevote = True
        self._transfer = False
        self._answers = {state.node_id: True}
        if state.quorum == 1 and state.is_voter:
            self._campaign()
        else:
            self._ask()

    def _campaign(self) -> None:
        """Raise the term and ask for votes."""
        state = self._state
        assert state.may_stand, "only voters stand"
        state.enter_term(self._next_term, state.node_id)
        state.reason = "stands for election"
        self.stood_total += 1
        self._prevote = False
        self._answers = {state.node_id: True}
        if state.quorum == 1 and state.is_voter:
            self._win()
        else:
            state.restart_election_timer()
            self._ask()

    def timeout_told(self, sender: NodeId, _: TimeoutNow) -> None:
        """
        The leader hands over to this node: stand at once, without PreVote (dissertation 3.10).

        A configuration counts from its append on, so the forced candidacy cannot miss one that is committed and not
        yet applied (catalogue bug 17); who is no voter in its own log stays quiet (catalogue bug 16).
        """
        state = self._state
        if state.role != Role.FOLLOWER or not state.is_voter or state.leader != sender:
            return
        state.role = Role.CANDIDATE
        state.leader = None
        self._transfer = True
        self._campaign()
        state.reason = f"node {sender} handed over" if state.role == Role.CANDIDATE else state.reason

    def _ask(self) -> None:
        """Ask every voter that has not answered yet; the own vote must be durable first, `send` sees to that."""
        state = self._state
        self._asked_at = state.clock
        term = self._next_term if self._prevote else state.term
        request = VoteRequest(
            term, state.log.last_index, state.log.last_term, prevote=self._prevote, transfer=self._transfer
        )
        for voter in sorted(state.voters - self._answers.keys()):
            state.send(voter, request, urgent=True)

    def peer_reachable(self, peer: NodeId) -> None:
        """A link came up: a candidate asks at once what it could not ask before."""
        state = self._state
        if state.role == Role.CANDIDATE and peer in state.voters and peer not in self._answers:
            self._ask()

    def suspects_changed(self, event: SuspectsChanged) -> None:
        """A peer that is no suspect any more is asked again: its answer may rest on a shorter log."""
        for peer in self._suspects - event.peers:
            self._answers.pop(peer, None)
        self._suspects = event.peers

    def _win(self) -> None:
        self.won_total += 1
        self._round_s = 0.0
        self._lead()

    # --- voting -----------------------------------------------------------------------------------

    def vote_requested(self, sender: NodeId, request: VoteRequest) -> None:
        """
        Answer a candidate.

        Whether this node is a voter in its *own* configuration does not matter: it may not know yet that it was made
        one, and the candidate asks only voters of its configuration (dissertation 4.1).
        """
        if sender in self._suspects:
            return  # no refusal: the candidate asks again, and may have shown its log by then
        if request.prevote:
            self._prevote_requested(sender, request)
        else:
            self._vote(sender, request)

    def _vote(self, sender: NodeId, request: VoteRequest) -> None:
        state = self._state
        if request.term > state.term:
            if state.trusts_leader and not request.transfer:
                # Not even the term is taken over: a removed or isolated node must not depose a healthy leader. If the
                # candidate's term is real, the leader learns of it from the candidate's answer to its next message.
                return
            state.become_follower(request.term, None, f"node {sender} stands for election")
        granted = (
            request.term == state.term
            and (state.voted_for == sender or (state.voted_for is None and state.leader is None))
            and self._may_lead(request)
        )
        if granted:
            state.vote_for(sender)
            state.restart_election_timer()
            self._round_s = 0.0  # if the vote is split, its candidates repeat it
        state.send(sender, self._answer(state.term, prevote=False, granted=granted), urgent=True)

    def _prevote_requested(self, sender: NodeId, request: VoteRequest) -> None:
        state = self._state
        is_vacant = request.term > state.term and not state.trusts_leader
        granted = is_vacant and self._may_lead(request)
        term = request.term if granted else state.term
        state.send(sender, self._answer(term, prevote=True, granted=granted), urgent=True)
        if granted:
            if self._round_s:
                self._give_way(sender, request)
        elif is_vacant and state.defers and state.may_stand and state.role == Role.FOLLOWER:
            # A sick node with the longer log may be the only one that can win.
            self._stand()

    def vote_answered(self, sender: NodeId, reply: VoteReply) -> None:
        """Count an answer to the candidacy under way; everything older is ignored (catalogue bug 5)."""
        state = self._state
        is_prevote_grant = reply.prevote and reply.granted
        if reply.term > state.term and not is_prevote_grant:
            state.become_follower(reply.term, None, f"node {sender} is in a later term")
            return
        if sender in state.voters and self._answers_candidacy(reply):
            self._count(sender, reply)

    def _answers_candidacy(self, reply: VoteReply) -> bool:
        state = self._state
        if state.role != Role.CANDIDATE or reply.prevote != self._prevote:
            return False
        if reply.granted:
            return reply.term == (self._next_term if self._prevote else state.term)
        return reply.prevote or reply.term == state.term

    def _count(self, sender: NodeId, reply: VoteReply) -> None:
        state, answers = self._state, self._answers
        answers[sender] = reply.granted or answers.get(sender, False)
        if self._has_votes():
            if self._prevote:
                self._campaign()
            else:
                self._win()
        elif len(answers) - self._grants(state.voters) > len(state.voters) - state.quorum:
            self._lose()

    def _has_votes(self) -> bool:
        state = self._state
        has_trusted_majority = self._grants(state.voters - self._suspects) >= state.quorum
        is_unanimous = self._grants(state.voters) == len(state.voters)
        return has_trusted_majority or is_unanimous

    def _grants(self, voters: frozenset[NodeId]) -> int:
        return sum(self._answers.get(voter, False) for voter in voters)

    def _lose(self) -> None:
        """A majority refused: wait as a follower; the timer that was drawn when it stood goes on."""
        if self._prevote:
            self.prevotes_lost_total += 1
        else:
            self.lost_total += 1
        self._state.become_follower(self._state.term, None, "a majority refused its vote")
