"""Bugs that let an unsound copy replace the sound ones or reach a client, which `kvorum_sim.copies` shows."""

from __future__ import annotations

from typing import Final

from kvorum_sim.copies.episodes import BESIDE_DAMAGED, CALLED, IN_DISPUTE, LOST_KEY
from kvorum_sim.scans import SCANS
from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_MEMBERSHIP: Final = "cluster.membership:Membership"
_SCAN: Final = "integrity.scan:Scan"
_FLAW: Final = "cluster.copies:Copies.flaw"


def _bug(name: str, text: str, kind: str, *edits: Edit) -> Bug:
    return Bug(f"copies: {name}", 0, text, edits, kinds=(kind,))


def _bug_after_restart(name: str, text: str, test: str, *edits: Edit) -> Bug:
    """Random histories seldom meet the moment."""
    return Bug(f"copies: {name}", 0, text, edits, tests=(f"sim/test_copies_after_restarts.py::{test}",))


FALSE_VERDICT: Final = _bug(
    "sound node is outvoted",
    "One node hashes wrongly in each round, and another one after every third round.",
    SCANS,
    edit(
        "integrity.scan_reader:Reader._hash",
        (
            "piece.hash_before(order.end)",
            "piece.hash_before(order.end) + '!' * (self.replica.node_id == order.scan.number // 3 % 3)",
        ),
    ),
)

BUGS: Final = (
    _bug(
        "outvoted node stays sound",
        "As in 0.11.0, a replica that lacks a key leads, and its snapshots take that key from the other nodes.",
        LOST_KEY,
        edit("integrity.damage:Damage.take_verdict", ("self._mark(_OUTVOTED)", "pass")),
    ),
    _bug(
        "outvoted node only steps aside",
        "As in 0.12.0, an outvoted node sends clients that retry away once, and serves all others.",
        CALLED,
        edit("routing.manager:RoutingManager.barred", ("self._standing.damage.is_outvoted", "False")),
        edit("consensus.consensus:Consensus.condition_changed", ("standing.damage.is_outvoted", "False")),
        edit(
            "consensus.base.standing:Standing.condition_changed",
            ("self.takes_requests and not self.damage.is_outvoted", "self.takes_requests"),
        ),
    ),
    _bug(
        "open connections outlast the verdict",
        "An outvoted node refuses only the clients that connect after the verdict.",
        CALLED,
        edit("thrift.connection:Connection.bar", ("self.retries.screen_anew()", "return")),
        edit("thrift._connection.retries:Retries.send_away", ("self.screen_anew()", "pass")),
    ),
    _bug(
        "changes count only votes",
        "As in 0.11.0, a change of the members removes the last sound copy.",
        BESIDE_DAMAGED,
        edit(_FLAW, ("set(voters) <= set(remaining)", "True")),
    ),
    _bug(
        "outvoted node sends a snapshot",
        "An outvoted node steps aside, but spreads its loss if it has to lead.",
        LOST_KEY,
        edit(
            "consensus.upkeep.snapshots:Snapshots._must_not_be_outvoted", ("self._standing.damage.is_outvoted", "False")
        ),
    ),
    Bug(
        "copies: outvoted node counts for a majority",
        0,
        "A node that is still outvoted helps to outvote another one, so no majority is left.",
        (
            edit(
                "integrity.scan_state:ScanState.with_verdicts",
                ("in self._groups(without=outvoted).items()", "in self._groups(without=()).items()"),
            ),
        ),
        tests=("unit/integrity/test_scan_verdicts.py",),
    ),
    _bug_after_restart(
        "leader does not wait for word of damage",
        "A damaged node that has just started counts as sound.",
        "test_damaged_node_that_has_just_started_is_not_sound",
        edit(
            f"{_MEMBERSHIP}._confirmed_copies",
            ("reachable & self._consensus.health.ask_for_damage(since)", "reachable"),
        ),
    ),
    _bug(
        "changes ignore a dispute",
        "Without an agreeing majority, a change removes the only copy that has all keys.",
        IN_DISPUTE,
        edit("cluster.copies:Copies.of", ("differences.disputes", "()")),
    ),
    _bug(
        "empty directory takes the last sound seat",
        "The only sound node starts without its volume, and the leader gives its seat away.",
        BESIDE_DAMAGED,
        edit("cluster.seats:next_step", ("not step.gives_up_copy", "True")),
    ),
    _bug(
        "lost file ends the verdict",
        "An outvoted node counts as sound after it has lost the file of the scan.",
        LOST_KEY,
        edit(f"{_SCAN}._mark_by", ("own in before.outvoted", "True")),
    ),
    _bug_after_restart(
        "dispute ends the verdict",
        "The nodes have forgotten a verdict, and a scan without a majority ends the mark.",
        "test_mark_outlasts_a_scan_that_finds_no_majority",
        edit(f"{_SCAN}._mark_by", (" and not any(own in pair for pair in state.differences)", "")),
    ),
    _bug_after_restart(
        "old note ends the verdict",
        "A peer tells of a scan before the verdict, and that ends the mark.",
        "test_mark_outlasts_the_news_of_an_earlier_scan",
        edit(f"{_SCAN}._mark_by", (" and self._reader.has_walked(state.complete)", "")),
    ),
    _bug_after_restart(
        "power failure ends a dispute",
        "The differences are not synced.",
        "test_dispute_outlasts_a_power_failure",
        edit(f"{_SCAN}._save", ("bool(state.differences)", "False")),
    ),
    _bug_after_restart(
        "new leader has not heard of a dispute",
        "A node without its file leads before its peers repeat their notes.",
        "test_new_leader_without_its_file_knows_the_dispute",
        edit(f"{_SCAN}.link_up", ("self._cluster.members() is not None", "False")),
    ),
    FALSE_VERDICT,
)
