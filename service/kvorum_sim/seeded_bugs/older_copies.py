"""Bugs in how a node notices a peer's older copy after its own restart, and in the election that follows."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_RESTORED_DISK: Final = 29
"""The number of these bugs in the catalogue."""

_VOTES: Final = "raft.elections:Elections._has_votes"
_SUSPECTS: Final = "consensus._suspects:Suspects"
_PROMISES: Final = "consensus.promises:Promises"

_WAITS: Final = "test_restarted_node_elects_nobody_with_an_older_copy"
_HALF_WAY: Final = "test_copy_that_has_caught_up_with_the_note_alone_stays_a_suspect"


def _bug(name: str, text: str, change: Edit, story: str) -> Bug:
    return Bug(f"older copy: {name}", _RESTORED_DISK, text, (change,), tests=(f"sim/test_noted_peers.py::{story}",))


BUGS: Final = (
    Bug(
        "older copy: notes are not read",
        _RESTORED_DISK,
        "A restarted node knows nothing of what its peers have held.",
        (edit(f"{_SUSPECTS}.recall", ("in self._written:", "in ():")),),
        kinds=("restored disk",),
    ),
    _bug("its vote counts", "A suspect's vote makes a majority.", edit(_VOTES, (" - self._suspects", "")), _WAITS),
    _bug(
        "it gets a vote",
        "A node votes for a suspect. With Paxos, the suspect then leads.",
        edit("raft.elections:Elections.vote_requested", ("if sender in self._suspects:", "if False:")),
        _WAITS,
    ),
    _bug(
        "all voters are too few",
        "Suspects' votes never count, so a cluster with reverted volumes elects nobody.",
        edit(_VOTES, (" or is_unanimous", "")),
        "test_cluster_starts_with_the_newest_of_three_reverted_volumes",
    ),
    _bug(
        "unheard peer is trusted",
        "A peer's vote counts before the peer has said where its log ends.",
        edit(f"{_SUSPECTS}._update", ("in self.unheard", "in ()")),
        "test_peer_is_a_suspect_until_it_has_shown_its_log",
    ),
    _bug(
        "healthy peer is not asked again",
        "A candidate waits out its timeout if a peer's vote came before the end of that peer's log.",
        edit("raft.elections:Elections.suspects_changed", ("self._answers.pop(peer, None)", "pass")),
        "test_healthy_peer_that_shows_its_log_after_its_answer_is_asked_again",
    ),
    _bug(
        "only lengths are compared",
        "A node shows its current term instead of its last entry's, so a long log passes for a complete one.",
        edit(f"{_PROMISES}.told", ("self.log_end", "self.position")),
        "test_longer_copy_that_ends_in_replaced_entries_is_noticed",
    ),
    _bug(
        "trusted half way",
        "A copy counts again once it has reached the note, although it had acknowledged more.",
        edit(f"{_SUSPECTS}.reported", ("held.term == term", "True")),
        _HALF_WAY,
    ),
    _bug(
        "forgotten at a restart",
        "A restarted node no longer knows that a peer is still catching up.",
        edit(f"{_SUSPECTS}.recall", ("if note.is_older_copy:", "if False:")),
        _HALF_WAY,
    ),
    _bug(
        "never trusted again",
        "A copy that has caught up stays a suspect, so the next failure costs the quorum.",
        edit(f"{_SUSPECTS}.reported", ("held.term == term", "False")),
        _WAITS,
    ),
    _bug(
        "note exceeds the own log",
        "A node demands more of its peers than it holds itself, so all nodes can suspect each other.",
        edit(f"{_SUSPECTS}.recall", ("min(note.last, own.last)", "note.last")),
        "test_notes_beyond_every_log_stop_no_election",
    ),
    _bug(
        "commit index is noted",
        "A leader is held to entries that it has committed before its own disk had them.",
        edit("cluster.peers:Peers._report_received", ("report.applied_index", "report.commit_index")),
        "test_any_two_nodes_elect_at_once_after_a_power_cut_that_takes_commits_from_the_leader",
    ),
    _bug(
        "late copy is not told",
        "A restarted leader counts the acknowledgements of a copy that starts after the election.",
        edit(f"{_PROMISES}.tick", ("if self._standing.may_serve:", "if False:")),
        "test_restarted_leader_tells_a_late_copy_that_it_is_one",
    ),
)
