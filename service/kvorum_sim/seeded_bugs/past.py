"""Bugs that kvorum really had, put back: the track record names them, and each must still be noticed today."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

BUGS: Final = (
    Bug(
        "past: scan bounds freed too early",
        0,
        "The bytes of a scan's upper bound are freed while RocksDB still reads them, so scans end anywhere.",
        (
            edit(
                "storage.rocksdict_engine:RocksdictEngine._walk_up",
                ("    del bounds\n", ""),
                ("    while valid():\n", "    del bounds\n    while valid():\n"),
            ),
        ),
        tests=("conformance/test_storage_engine.py", "unit/statemachine/test_on_rocksdb.py"),
    ),
    Bug(
        "past: birth waits for a leader that nobody can elect",
        0,
        "A peer that was born a moment ago counts as one that has data, so the others wait for a leader for ever.",
        (edit("cluster.peers:Peers._tell", ("has_data=not standing.holds_nothing", "has_data=machine is not None")),),
        tests=("sim/test_births.py::test_node_in_a_cluster_without_a_majority_follows_its_founder_into_the_next",),
    ),
    Bug(
        "past: two wiped disks found a cluster at once",
        0,
        "A majority of empty directories forms a cluster, whatever the listed nodes hold that have not answered yet.",
        (edit("cluster.birth:obstacle", ("if not silent:", "if 2 * len(silent) < len(listed.members.members):")),),
        tests=("sim/test_member_changes.py::test_two_wiped_disks_found_no_cluster_beside_the_node_that_remembers",),
    ),
    Bug(
        "past: late follower is not told the commit index",
        0,
        "A follower that was still probed when the commit index moved is told nothing until the next write.",
        (
            edit(
                "raft.replication:Replicator.append_answered",
                ("if progress.commit_told < state.commit_index:", "if False:"),
            ),
        ),
    ),
    Bug(
        "past: restarted follower never learns what is committed",
        0,
        "A follower whose log is complete and that was restarted gets heartbeats only, which verify nothing.",
        (
            edit(
                "raft.progress:Progress.is_stuck",
                ("self.match + 1 == self.next and verified >= self.match", "self.match + 1 == self.next"),
            ),
        ),
    ),
    Bug(
        "past: short write of a segment's head",
        0,
        "When the system takes only a part of a new segment's head, the rest is never written.",
        (
            edit(
                "storage.wal.writer:SegmentWriter.begin_segment",
                ("self._write_fully(descriptor,", "self._system.write(descriptor,"),
            ),
        ),
        kinds=("disk failure",),
        tests=("unit/storage/test_segmented_log.py",),
    ),
    Bug(
        "past: snapshot of an unknown leader refused",
        0,
        "A member that lags takes no snapshot from a leader that its own log does not show yet, and lags for ever.",
        (
            edit(
                "consensus.consensus:Consensus.frame_received",
                ("elif seated or kind == frames.SNAPSHOT_OFFER:", "elif seated:"),
            ),
        ),
        tests=(
            "sim/test_member_changes.py::test_member_behind_the_log_takes_the_snapshot_of_a_leader_it_never_heard_of",
        ),
    ),
    Bug(
        "past: lost answer to a read",
        0,
        "An answer that is lost with the leader's own link leaves its reads waiting until their deadline.",
        (edit("consensus.requests.reads:Reads.expire", ("if now >= asked_at + ASK_AGAIN_S", "if False")),),
        tests=("unit/consensus/test_reads.py",),
    ),
    Bug(
        "past: write refused whose first copy was taken",
        0,
        "A late refusal of a forward's first copy refuses a write that was sent again and may commit.",
        (edit("consensus.requests.proposals:Proposals._resend", ("proposal.resent = True", "pass")),),
        tests=("unit/consensus/test_proposals.py",),
    ),
    Bug(
        "past: slow loop never ticks",
        0,
        "A loop on which every turn is slow postpones its ticks for ever and sends no heartbeat.",
        (
            edit(
                "consensus.loop.ticker:Ticker._tick",
                ("if lag > STALL_S and not self._postponed:", "if lag > STALL_S:"),
            ),
        ),
        tests=("unit/consensus/test_manager.py",),
    ),
    Bug(
        "past: replay runs into closed storage",
        0,
        "A replay under way goes on after the stop has closed its store.",
        (edit("consensus.base.applier:Applier.halt", ("self._halted = True", "self._halted = False")),),
        tests=("unit/consensus/test_applier.py", "unit/consensus/test_manager.py"),
    ),
    Bug(
        "past: leader whose disk hangs leads on",
        0,
        "A leader whose sync never ends sends heartbeats for ever and commits nothing.",
        (
            edit(
                "consensus.driver.manager:ConsensusManager.watch_log", ("and not self._standing.log_hangs", "and False")
            ),
        ),
        tests=("unit/consensus/test_manager.py",),
    ),
    Bug(
        "past: failed task of a link in silence",
        0,
        "A task of the peer links that failed leaves its link dead, and nobody is told.",
        (edit("peers.tcp:TcpPeerLinks._task_ended", ("if error is not None:", "if False:")),),
        tests=("unit/peers/test_peer_tasks.py",),
    ),
    Bug(
        "past: void files deleted from the oldest on",
        0,
        "A second crash, while a recovery deletes void files, leaves a torn head without the segment before it.",
        (
            edit(
                "storage.wal.segmented_log:_take_over",
                ("for file in reversed(recovery.files):", "for file in recovery.files:"),
            ),
        ),
        tests=("unit/storage/test_wal_recovery.py",),
    ),
    Bug(
        "past: members told once to a node that hears nothing",
        0,
        "An empty directory that is short of space when it gets its seat is never told so again, and waits for ever.",
        (edit("cluster.peers:Peers.tick", ("if now - self._reported_at >= interval_s:", "if False:")),),
        tests=(
            "sim/test_member_changes.py::test_empty_directory_that_was_short_of_space_when_it_got_its_seat_joins_later",
        ),
    ),
    Bug(
        "past: client looks for the leader beyond its time",
        0,
        "A call of kvorum_client that knows no leader waits for status calls after its own time is over.",
        (
            Edit(
                "kvorum_client._monitor.leader:LeaderTracker._await_target",
                (("timeout(max(0.0, deadline.remaining))", "timeout(None)"),),
            ),
        ),
        tests=("unit/client/test_client_and_sick_nodes.py::test_search_for_the_leader_ends_with_the_call",),
    ),
)
