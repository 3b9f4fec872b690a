"""Consensus in Prometheus' words (docs/operations/metrics.md); runs when somebody scrapes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.machine import Role
from kvorum.core.status import Sickness
from kvorum.observe.metrics import Metric, counter, gauge, histogram

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import NodeId
    from kvorum.core.status import NodeReport

PRECANDIDATE = "precandidate"
ROLES = (Role.LEADER, Role.FOLLOWER, Role.CANDIDATE, PRECANDIDATE, Role.LEARNER)
ELECTIONS = {
    "won": "elections_won_total",
    "lost": "elections_lost_total",
    "timeout": "elections_timed_out_total",
    "prevote_failed": "prevotes_lost_total",
}
"""Result of a candidacy, and what `Machine.statistics` calls its counter."""


def consensus_metrics(consensus: Consensus) -> Iterable[Metric]:
    """Role, term, indexes, elections, members, proposals, reads, apply, snapshots, expiry and peers of one node."""
    report = consensus.status.report()
    figures = consensus.standing.machine.statistics() if consensus.standing.machine is not None else {}
    yield from _leadership(consensus, report, figures)
    yield from _sickness(report)
    yield from _indexes(consensus, report)
    yield from _members(consensus, report)
    yield from _peers(consensus, report)
    yield from _proposals(consensus)
    yield from _applying(consensus)
    yield from _snapshots(consensus)
    yield _expiry_lag(consensus)


def _leadership(consensus: Consensus, report: NodeReport, figures: Mapping[str, object]) -> Iterable[Metric]:
    yield gauge("kvorum_raft_has_leader", "1 if this node knows a leader.", report.leader_id is not None)
    yield gauge(
        "kvorum_raft_is_leader", "1 if this node is the leader, as far as it knows.", consensus.standing.is_leader
    )
    present = PRECANDIDATE if figures.get("is_asking") else report.role
    roles = [({"role": role}, float(role == present)) for role in ROLES]
    yield Metric(
        "kvorum_raft_role",
        "gauge",
        (
            "1 for the role of this node: `leader`, `follower`, `candidate`, `precandidate` or `learner`. A "
            "precandidate asks whether it would win an election before it starts one."
        ),
        list(roles),
    )
    yield gauge("kvorum_raft_term", "Current term.", report.term)
    yield counter(
        "kvorum_raft_leader_changes_total", "Leader changes seen by this node.", consensus.manager.leader_changes_total
    )
    yield gauge(
        "kvorum_raft_leader_contact_seconds",
        "Time since this node's last contact with a leader; on the leader, with a quorum.",
        consensus.status.contact_age_s(),
    )
    elections = [({"result": result}, _whole(figures.get(key))) for result, key in ELECTIONS.items()]
    yield Metric(
        "kvorum_raft_elections_total",
        "counter",
        (
            "Elections in which this node stood. `result` is `won`, `lost` (a majority refused), `timeout` "
            "(nobody won in time) or `prevote_failed` (the attempt ended before the term rose)."
        ),
        list(elections),
    )


def _sickness(report: NodeReport) -> Iterable[Metric]:
    text = "1 for what makes this node slower than its peers. `reason` is `disk`, `full`, `store`, `cpu` or `network`."
    reasons = [({"reason": reason}, float(reason == report.sickness)) for reason in Sickness.ALL]
    yield Metric("kvorum_node_sick", "gauge", text, list(reasons))
    yield gauge("kvorum_node_aside", "1 while this node is sick and leaves its work to the others.", report.aside)


def _whole(value: object) -> int:
    return value if isinstance(value, int) else 0


def _indexes(consensus: Consensus, report: NodeReport) -> Iterable[Metric]:
    machine = consensus.standing.machine
    yield gauge("kvorum_raft_commit_index", "Highest log index known to be committed.", report.commit_index)
    yield gauge("kvorum_raft_applied_index", "Highest log index applied by this node.", report.applied_index)
    yield gauge("kvorum_raft_last_index", "Last entry of the log.", machine.last_index if machine else 0)
    yield gauge(
        "kvorum_raft_snapshot_index",
        "Last entry that was removed from the log. A follower that lacks this entry needs a snapshot.",
        machine.base_index if machine else 0,
    )
    yield _apply_lag(consensus)
    text = (
        "Version of the rules by which entries are applied. The version rises once every member can apply"
        " the new rules."
    )
    yield gauge("kvorum_cluster_version", text, consensus.standing.cluster_version)
    entries, progress = consensus.status.replay()
    yield gauge("kvorum_wal_replay_entries", "Entries that had to be applied again at the start.", entries)
    yield gauge(
        "kvorum_startup_replay_progress_ratio",
        "Part of the log beyond the store that was applied since the start, from 0 to 1.",
        progress,
    )


def _members(consensus: Consensus, report: NodeReport) -> Iterable[Metric]:
    voters = sum(member.voter for member in report.members)
    members = [({"type": "voter"}, voters), ({"type": "learner"}, len(report.members) - voters)]
    yield Metric(
        "kvorum_raft_members", "gauge", "Members of the cluster. `type` is `voter` or `learner`.", list(members)
    )
    machine = consensus.standing.machine
    yield gauge(
        "kvorum_raft_configuration_index",
        "Log index of the newest committed list of members. It rises with each change of the members.",
        machine.configuration_at(machine.commit_index)[0] if machine else 0,
    )
    yield gauge("kvorum_raft_quorum_size", "Voters that make a majority.", consensus.standing.members.quorum)
    reachable = consensus.status.voters_reachable()
    yield gauge(
        "kvorum_raft_voters_reachable", "Voters heard within `cluster.node_timeout_ms`, this node included.", reachable
    )
    checks = [({"type": "readyz", "name": name}, float(ok)) for name, ok in consensus.status.readiness()]
    yield Metric(
        "kvorum_health_check",
        "gauge",
        "1 if a check of /readyz passes. `type` is `readyz`, and `name` is as in `/readyz?verbose`.",
        list(checks),
    )


def _apply_lag(consensus: Consensus) -> Metric:
    """Indexes do not begin at 0, so the distance from an empty node's index is no number of entries."""
    text = "Entries that the leader reported as committed and this node has not applied. 0 while the node is empty."
    lag = consensus.status.apply_lag() if consensus.standing.applied_index else 0
    return gauge("kvorum_raft_apply_lag_entries", text, lag)


def _unconfirmed(consensus: Consensus) -> dict[NodeId, int]:
    """On the leader, by peer. A peer that has confirmed nothing lacks the entries that the log holds."""
    machine = consensus.standing.machine
    if machine is None or not consensus.standing.is_leader:
        return {}
    return {peer: machine.last_index - (match or machine.base_index) for peer, match in machine.matches().items()}


def _peers(consensus: Consensus, report: NodeReport) -> Iterable[Metric]:
    others = [member for member in report.members if member.node_id != report.node_id]
    ages: list[tuple[NodeId, float]] = [
        (member.node_id, member.last_contact_age_s) for member in others if member.last_contact_age_s is not None
    ]
    yield Metric(
        "kvorum_peer_last_contact_seconds",
        "gauge",
        "Age of the last frame from a peer.",
        [({"peer": str(peer)}, age) for peer, age in ages],
    )
    yield Metric(
        "kvorum_raft_peer_match_lag_entries",
        "gauge",
        "On the leader: entries of its log that a peer has not confirmed.",
        [({"peer": str(peer)}, entries) for peer, entries in _unconfirmed(consensus).items()],
    )
    yield Metric(
        "kvorum_raft_heartbeat_send_failures_total",
        "counter",
        "Heartbeats and votes that could not be sent to a peer.",
        [
            ({"peer": str(member.node_id)}, consensus.manager.heartbeat_failures.get(member.node_id, 0))
            for member in others
        ],
    )


def _proposals(consensus: Consensus) -> Iterable[Metric]:
    proposals = consensus.proposals
    yield gauge("kvorum_raft_proposals_pending", "Writes that were not answered yet.", proposals.pending_count)
    yield Metric(
        "kvorum_raft_proposals_total",
        "counter",
        (
            "Writes of this node's clients. `result` is `committed`, `refused` (certainly not applied) or "
            "`timeout` (may still take effect)."
        ),
        [
            ({"result": "committed"}, proposals.committed_total),
            ({"result": "refused"}, proposals.refused_total),
            ({"result": "timeout"}, proposals.timeouts_total),
        ],
    )
    yield counter(
        "kvorum_raft_proposals_revived_total",
        "Writes that were proposed again after a change of leader had lost them.",
        proposals.revived_total,
    )
    yield counter("kvorum_rpc_forwarded_total", "Writes forwarded to the leader.", proposals.forwarded_total)
    yield gauge(
        "kvorum_raft_reads_pending",
        "Reads that wait for the leader's index, or until this node has applied it.",
        consensus.reads.pending_count,
    )
    yield histogram(
        "kvorum_raft_read_index_duration_seconds",
        ("Time until the leader has confirmed the index for linearizable reads. Concurrent reads share one request."),
        consensus.reads.index_times,
    )
    yield histogram(
        "kvorum_raft_commit_duration_seconds",
        "On the leader: time until a batch is committed and on its own disk.",
        consensus.manager.commit_times.histogram,
    )


def _applying(consensus: Consensus) -> Iterable[Metric]:
    applier = consensus.applier
    yield histogram("kvorum_raft_apply_duration_seconds", "Time to apply one group of entries.", applier.histogram)
    yield counter(
        "kvorum_backend_write_stalls_total",
        "Groups of entries that had to wait because RocksDB was busy.",
        applier.stalls_total,
    )
    yield counter(
        "kvorum_backend_paced_seconds_total",
        "Time by which this leader has spread writes out, so that RocksDB's compactions keep up.",
        consensus.proposals.grouping.paced_s_total,
    )
    yield counter("kvorum_backend_flushes_total", "Flushes of the store to disk.", applier.flushes_total)
    yield histogram("kvorum_backend_flush_duration_seconds", "Time of one flush.", applier.flush_histogram)
    yield gauge(
        "kvorum_backend_durable_index",
        "Index up to which the store is on disk, without help of the log.",
        applier.durable_index,
    )
    yield counter("kvorum_wal_cut_entries_total", "Entries removed from the log.", consensus.cutter.cut_total)
    alarms = [
        ({"type": "nospace"}, float(not consensus.standing.has_space)),
        ({"type": "log_hangs"}, float(consensus.standing.log_hangs)),
    ]
    yield Metric(
        "kvorum_alarm_active",
        "gauge",
        (
            "1 while this node takes no writes. `type` is `nospace` (the disk is full) or `log_hangs` (a sync"
            " of the log does not end)."
        ),
        list(alarms),
    )
    yield histogram(
        "kvorum_event_loop_lag_seconds",
        "Delay of a timer that is due every 20 ms. A node with long delays also sends its heartbeats late.",
        consensus.ticker.lag,
    )


def _expiry_lag(consensus: Consensus) -> Metric:
    text = (
        "On the leader: how long ago the oldest TTL ended whose key is still to be deleted. 0 if no key is due, and on"
        " the other nodes. Leases don't count."
    )
    return gauge("kvorum_keys_expiry_lag_seconds", text, consensus.timekeeper.lag_s())


def _snapshots(consensus: Consensus) -> Iterable[Metric]:
    snapshots = consensus.snapshots
    yield Metric(
        "kvorum_snapshots_total",
        "counter",
        "Snapshots. `action` is `sent`, `installed`, `failed` or `resumed`.",
        [
            ({"action": "sent"}, snapshots.sent_total),
            ({"action": "installed"}, snapshots.installed_total),
            ({"action": "failed"}, snapshots.failed_total),
            ({"action": "resumed"}, snapshots.resumed_total),
        ],
    )
    yield Metric(
        "kvorum_snapshot_bytes_total",
        "counter",
        "Bytes of snapshots. `direction` is `sent` or `received`.",
        [
            ({"direction": "sent"}, snapshots.sent_bytes_total),
            ({"direction": "received"}, snapshots.received_bytes_total),
        ],
    )
    yield Metric(
        "kvorum_snapshot_duration_seconds",
        "histogram",
        (
            "Time of each successful step. `op` is `send`, `receive` or `install`. A node serves nothing "
            "during an install, which usually takes much less than a second."
        ),
        [({"op": step}, duration) for step, duration in snapshots.durations.items()],
    )
