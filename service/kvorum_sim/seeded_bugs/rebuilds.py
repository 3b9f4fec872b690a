"""A bug for each safety rule of a rebuild."""

from __future__ import annotations

from typing import Final

from kvorum_sim import slow_voters
from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_REPLACEMENT: Final = "consensus.upkeep.replacement:Replacement"
_SNAPSHOTS: Final = "consensus.upkeep.snapshots:Snapshots"
_REBUILDER: Final = "rebuild.rebuilder:Rebuilder"
_SOURCE: Final = "rebuild.rules:flaw_of_source"

_EACH_STEP: Final = "test_node_acknowledges_at_each_step"


def _bug(name: str, text: str, story: str, *edits: Edit) -> Bug:
    return Bug(f"rebuild: {name}", 0, text, edits, tests=(f"sim/test_rebuilds.py::{story}",))


def _bug_of_comparing(name: str, text: str, story: str, *edits: Edit) -> Bug:
    return Bug(f"comparison: {name}", 0, text, edits, tests=(f"sim/{story}",))


BUGS: Final = (
    Bug(
        "comparison: majority waits for a slow voter",
        0,
        "As in 0.14.0, a comparison ends only when every voter has read its store.",
        (
            edit(
                "integrity.comparison:Comparison._ask", (" or self._has_majority(", " or False and self._has_majority(")
            ),
        ),
        kinds=tuple(slow_voters.KINDS),
    ),
    _bug_of_comparing(
        "any majority is enough",
        "A majority ends the comparison before the leader, whose copy is to spread, has read its store.",
        "test_slow_voters.py::test_majority_does_not_vouch_for_an_unread_leader",
        edit("integrity.comparison:Comparison._has_majority", ("not set(group).isdisjoint(kept)", "True")),
    ),
    _bug_of_comparing(
        "rebuild copies an unread leader",
        "As in 0.13.0, a leader that knows of no damage is copied, and its copy becomes the majority's.",
        "test_comparisons.py::test_rebuild_does_not_copy_a_leader_that_differs",
        edit(f"{_REBUILDER}._confirm", ("source != self._trusted", "False")),
    ),
    _bug_of_comparing(
        "silence counts as agreement",
        "A node rebuilds by itself although the only other voter has given no hash.",
        "test_comparisons.py::test_node_waits_for_a_voter_that_gives_no_hash",
        edit("rebuild.rules:flaw_of_comparison", ("len(agreeing) < quorum", "False")),
    ),
    _bug_of_comparing(
        "unread leader sends a snapshot",
        "As in 0.13.0, a node that lags or is empty gets whatever the leader holds.",
        "test_comparisons.py::test_leader_that_differs_sends_no_snapshot",
        edit(f"{_SNAPSHOTS}._make_offers", ("len(voters) <= 1", "True")),
    ),
    _bug_of_comparing(
        "pods leave beside an unread store",
        "As in 0.13.0, a scale-down keeps a pod of which no damage is known.",
        "test_pods_beside_damage.py::test_pods_stay_members_for_a_flaw_that_nobody_has_met",
        edit(
            "kubernetes.scaler:Scaler._compare_before_leaving",
            ("self._cluster.membership.compared(", "(lambda *_: [])("),
        ),
    ),
    _bug(
        "commit carries the manifest",
        "After a crash in the switch, the start resets the log and forgets acknowledged entries.",
        "test_crash_leaves_one_store_and_the_whole_log",
        edit(f"{_REPLACEMENT}._switch", ("commit(None)", "commit(manifest)")),
    ),
    _bug(
        "switch at the snapshot's index",
        "The new store does not catch up, so the applied index goes back.",
        _EACH_STEP,
        edit(f"{_REPLACEMENT}._apply_up_to", ("staged.applied_index) < index", "staged.applied_index) < 0")),
    ),
    _bug(
        "applier runs on",
        "The old store gets ahead of the new one before the switch.",
        _EACH_STEP,
        edit(f"{_REPLACEMENT}._come_level", ("applier.pause()", "pass")),
    ),
    _bug(
        "store ahead of the log",
        "The node switches to a snapshot that its durable log has not reached.",
        "test_switch_waits_for_the_own_log",
        edit(
            f"{_REPLACEMENT}._open",
            ("await self._until_passed(manifest.index)", "pass"),
            ("self._must_have_log_after(manifest.index)", "manifest.term"),
        ),
        edit(f"{_REPLACEMENT}.replace", ("await self._come_close(staged)", "pass")),
    ),
    _bug(
        "switch before the flush",
        "The last entries of the new store count as durable, but are only in memory.",
        _EACH_STEP,
        edit(f"{_REPLACEMENT}._come_level", ("await self._staging.seal()", "pass")),
    ),
    _bug(
        "switch before the copy is complete",
        "A stream that ends early counts as a whole snapshot.",
        "test_broken_copy_is_not_taken",
        edit(f"{_SNAPSHOTS}._fetch_rest", ("not check.finished", "False")),
    ),
    _bug(
        "node is silent",
        "The node acknowledges nothing during the copy, so the quorum shrinks.",
        _EACH_STEP,
        edit(f"{_SNAPSHOTS}.draw", ("try:", "self._standing.fall_silent(Silence.INSTALLING)\n    try:")),
    ),
    _bug(
        "log is not kept",
        "The log drops the entries with which the new store must catch up.",
        "test_log_is_kept_for_the_new_store",
        edit(f"{_SNAPSHOTS}.needed_index", ("self._reserved_at is not None", "False")),
    ),
    _bug(
        "stop cancels the switch",
        "A stop interrupts the commit of the new store.",
        "test_stop_waits_only_for_a_switch",
        edit(f"{_REBUILDER}.stop", ("self._consensus.replacement.may_be_cancelled", "True")),
    ),
    _bug(
        "damaged leader is copied",
        "The source's mark is ignored.",
        "test_damaged_leader_is_not_copied",
        edit(_SOURCE, ("source.is_damaged", "False")),
    ),
    _bug(
        "damaged log is kept",
        "A node counts as sound again although its log is damaged.",
        "test_damaged_log_is_refused",
        edit(f"{_REBUILDER}._attempt", ("await self._check_log()", "pass")),
    ),
    _bug(
        "two stores need not fit",
        "A rebuild begins on a volume that it will fill.",
        "test_lack_of_room_is_refused",
        edit(_SOURCE, ("source.store_bytes > next_store_may_take_bytes", "False")),
    ),
    _bug(
        "copy fills the volume",
        "The copy goes on without room, which costs the node's vote.",
        "test_room_runs_out_in_the_copy",
        edit(f"{_REBUILDER}._must_go_on", ("self._site.next_store_may_take_bytes() <= 0", "False")),
    ),
    _bug(
        "two nodes at once",
        "A node ignores a peer's rebuild.",
        "test_second_node_is_refused",
        edit("rebuild.rules:flaw_of_turn", ("peer.phase in Phase.RUNNING", "False")),
    ),
    _bug(
        "failed read starts it",
        "An outage of the storage makes a node replace its store.",
        "test_failed_read_starts_nothing",
        edit("rebuild.rules:calls_for_rebuild", ("finding.fault == Fault.CHECKSUM", "True")),
    ),
    _bug(
        "date is not recorded",
        "A dying disk is rebuilt again and again.",
        "test_node_rebuilds_by_itself_once_a_day",
        edit(f"{_REPLACEMENT}.replace", ("await last_step()", "pass")),
    ),
)
