"""Bugs that only Paxos can have: in ballots, promises, and what a proposer learns from them."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_PROMISE_ONLY: Final = """\
state.send(sender, self._answer(request.term, prevote=False, granted=True), urgent=True)
        return"""

_KEEP_OWN: Final = """\
    end = reply.batch.entries[-1].index
    own = log.slice(end + 1, log.last_index, 999, 2**30) if end < log.last_index else []
    self._take(reply.batch)
    if own and log.last_index == end:
        state.append(EntryBatch(own), configuration=False)
"""


def _bug(name: str, text: str, *edits: Edit) -> Bug:
    return Bug(f"paxos: {name}", 0, text, edits, algorithm="paxos")


BUGS: Final = (
    _bug(
        "promise forgotten",
        "A restarted acceptor knows the ballot of its last value and no promise after that.",
        edit(
            "raft.state:RaftState.persist",
            ("HardState(self.term, self.voted_for)", "HardState(max(1, self.log.last_term), None)"),
        ),
    ),
    _bug(
        "value accepted below the promise",
        "An acceptor that promised a ballot goes on accepting values of the one before, and says so to its proposer.",
        edit(
            "raft.elections:Elections._vote",
            (
                'state.become_follower(request.term, None, f"node {sender} stands for election")',
                _PROMISE_ONLY,
            ),
        ),
    ),
    _bug(
        "value not adopted",
        "A proposer with a majority of promises proposes its own log, whatever the others have accepted.",
        edit(
            "paxos.proposer:Proposer._win",
            ("if best is None or self._accepted[best] <= (log.last_term, log.last_index):", "if True:"),
        ),
    ),
    _bug(
        "value of any ballot adopted",
        "A proposer learns from the first acceptor that promised, not from the one with the highest ballot.",
        edit(
            "paxos.proposer:Proposer._win",
            ("max(promised, key=self._accepted.__getitem__, default=None)", "next(promised, None)"),
        ),
    ),
    _bug(
        "longest log adopted",
        "A proposer learns from the acceptor with most values, whatever their ballots.",
        edit(
            "paxos.proposer:Proposer._win",
            ("key=self._accepted.__getitem__", "key=lambda voter: self._accepted[voter][::-1]"),
            (
                "self._accepted[best] <= (log.last_term, log.last_index)",
                "self._accepted[best][::-1] <= (log.last_index, log.last_term)",
            ),
        ),
    ),
    _bug(
        "values of lower ballots kept",
        "What a proposer had accepted itself stays behind the log of the highest ballot: old proposals come back.",
        edit(
            "paxos.proposer:Proposer.learned",
            (
                "    self._take(reply.batch)\n",
                _KEEP_OWN,
            ),
        ),
    ),
    _bug(
        "promises of an old configuration",
        "A proposer that learns of new members leads with the promises of the old ones.",
        edit("paxos.proposer:Proposer._recount", ("self._has_votes()", "True")),
    ),
    _bug(
        "ballot reused",
        "A node stands again in the round that it knows, and so in its own ballot a second time.",
        edit(
            "paxos.ballots:next_ballot",
            ("(ballot // SEATS + 1) * SEATS", "max(1, ballot // SEATS) * SEATS"),
        ),
        edit("raft.state:RaftState.enter_term", ("assert term > self.term", "assert term >= self.term")),
    ),
    _bug(
        "late request answered",
        "An acceptor promises a ballot again in which it has accepted values already.",
        edit("paxos.proposer:Proposer._may_lead", (" and log.last_term < request.term", "")),
    ),
)
