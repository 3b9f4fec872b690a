"""Bugs in which a part of a node does not follow the plan for its disks, which `kvorum_sim.space` shows."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit
from kvorum_sim.space.story import KIND

_CUTTER: Final = "consensus.upkeep.compaction:LogCutter"
_UPKEEP: Final = "consensus.upkeep.upkeep:Upkeep"
_CONSENSUS: Final = "consensus.consensus:Consensus"
_DISCARD: Final = "rebuild.rules:flaw_of_discard"


def _bug(name: str, text: str, *edits: Edit) -> Bug:
    return Bug(f"space: {name}", 0, text, edits, kinds=(KIND,))


def _bug_of_a_case(name: str, text: str, test: str, *edits: Edit) -> Bug:
    """Random histories have no archiver, snapshot, slow compaction or large burst."""
    return Bug(f"space: {name}", 0, text, edits, tests=(f"sim/test_full_volumes.py::{test}",))


def _bug_of_healing(name: str, text: str, test: str, *edits: Edit) -> Bug:
    """Random histories have equal volumes, and no rebuild."""
    return Bug(f"space: {name}", 0, text, edits, tests=(f"sim/test_small_volumes_heal.py::{test}",))


BUGS: Final = (
    _bug_of_a_case(
        "archiver fills the disk",
        "The log is kept for an archiver although its room is used up.",
        "test_archiver_that_stands_still_keeps_the_log_only_while_that_costs_no_write",
        edit(f"{_CUTTER}._kept_for_archive", (" or lacks_space", "")),
    ),
    _bug_of_a_case(
        "sweep ignores short room",
        "Garbage waits for its usual share until the store is full.",
        "test_little_garbage_is_swept_before_it_fills_a_store",
        edit(f"{_UPKEEP}._is_worth_it", ("plan.store_may_grow_bytes", "float('inf')")),
    ),
    _bug_of_a_case(
        "snapshot has no room for its log",
        "The log is cut behind a slow snapshot although the disk has room.",
        "test_log_is_kept_for_a_slow_snapshot_while_the_disk_has_room",
        edit(f"{_CUTTER}.cut", ("plan.log_for_snapshot_bytes", "0")),
    ),
    _bug_of_a_case(
        "replay never ends",
        "Compactions leave space for a replay that is long over.",
        "test_merge_that_a_replay_has_held_back_follows_the_replay",
        edit(f"{_CONSENSUS}._plan_space", ("has_replayed=self._has_replayed()", "has_replayed=False")),
    ),
    _bug_of_a_case(
        "small volume is paced as a large one",
        "The leader takes writes at full speed while small files pile up.",
        "test_writes_slow_down_while_the_small_files_of_a_small_volume_pile_up",
        edit(f"{_UPKEEP}._work", (" / self._space.plan.file_scale", "")),
    ),
    _bug_of_a_case(
        "burst trusts old reports",
        "A burst fills the leader, which then takes any write because its peers were roomy a moment ago.",
        "test_burst_between_two_looks_leaves_the_headroom",
        edit("space.plan:_writable_on_roomy_peers", ("headroom.claimed_bytes - lows.lowest_bytes", "0")),
    ),
    _bug_of_a_case(
        "stream trusts old reports",
        "The leader forgets that the peers have grown since their last reports.",
        "test_stream_that_outruns_the_reports_of_the_peers_leaves_the_headroom",
        edit("space.plan:plan", ("last.lows.after", "Lows().after")),
    ),
    _bug_of_healing(
        "small volume has no room for a rebuild",
        "The plan keeps the whole of database.reserve_bytes free, even on a smaller volume.",
        "test_volume_below_the_default_reserve_takes_a_rebuild",
        edit("space.plan:plan", ("limits.min_free_on(disk)", "limits.min_free_bytes")),
    ),
    _bug_of_healing(
        "full node waits for ever",
        "Nodes don't tell how far they have applied, so a full node never learns that they hold its writes.",
        "test_full_node_returns_once_the_data_fit_its_volume",
        edit("rebuild.rebuilder:Rebuilder.report", ("applied_index=standing.applied_index", "applied_index=0")),
    ),
    _bug_of_healing(
        "full node discards in vain",
        "A full node discards its data although the new store will not fit.",
        "test_full_node_returns_once_the_data_fit_its_volume",
        edit(_DISCARD, ("> room_bytes", "< 0")),
    ),
    _bug_of_healing(
        "full node discards beside a minority",
        "A full node discards its data on the word of one other node.",
        "test_full_node_keeps_data_that_may_be_needed",
        edit(_DISCARD, ("max([quorum, *(each.quorum for each in voters)])", "1")),
    ),
    _bug_of_healing(
        "full node discards beside unread stores",
        "As in 0.13.0, a voter that knows of no damage counts as a holder.",
        "test_full_node_keeps_its_data_beside_a_flaw_that_nobody_has_met",
        edit("rebuild.rejoiner:Rejoiner._attempt", ("await self._rebuilder.compare(others, others)", "None")),
    ),
    _bug(
        "reserve is never opened",
        "A full store refuses sessions.",
        edit("space.reserve:Reserve.look", ("= size_bytes, spare_bytes", "= 0, 0")),
    ),
)
