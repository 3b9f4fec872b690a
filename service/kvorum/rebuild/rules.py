"""When a rebuild may begin, and when a full node may discard its data. Each refusal names the way that works."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.cluster.copies import contradict
from kvorum.core.damage import TABLE_SUFFIX, Fault, Finding
from kvorum.rebuild.report import Phase, Report
from kvorum.storage.layout import STORE_NAME

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from kvorum.cluster.copies import Groups
    from kvorum.core.ids import Index, NodeId

DAY_MS: Final = 24 * 60 * 60 * 1000

REPLACE_VOLUME: Final = "replace the node's volume (docs/operations/rebuild.md#replace-the-volume-instead)"
NO_HEALTHY_LEADER: Final = (
    "no healthy leader exists. Start the other nodes with their old data, and keep every volume. If all nodes have "
    "wrong checksums, stop the writers and run kvorum export (docs/operations/damage.md#if-no-healthy-majority-is-left)"
)
UNDECIDED: Final = (
    "the replicas differ, and no majority says which copy is right. Choose the leader, and run kvorum member rebuild "
    "with --trust-leader (docs/operations/runbooks.md#kvorumreplicasdiffer)"
)
TRUSTED: Final = "the node leads, so its copy is the one to trust. Rebuild the other nodes, or move the leader first"
ONLY_VOTER: Final = (
    "the node is the only voter, so no leader can send a snapshot; restore a backup instead "
    "(docs/operations/damage.md#if-no-healthy-majority-is-left)"
)
NOT_AUTOMATIC: Final = "cluster.rebuild_damaged is false"
MAY_BE_RIGHT: Final = "the replicas differ, and it may hold the only right copy"
TOO_SOON: Final = (
    "the node was rebuilt less than a day ago, so its disk may be dying. Have the disk checked; then run kvorum "
    f"member rebuild, or {REPLACE_VOLUME}"
)


def calls_for_rebuild(findings: Sequence[Finding]) -> bool:
    """Whether a node may rebuild by itself: a table has a wrong checksum, no read fails, and it is not outvoted."""
    only_checksums = all(finding.fault == Fault.CHECKSUM for finding in findings)
    return only_checksums and any(finding.file.endswith(TABLE_SUFFIX) for finding in findings)


def is_too_soon(last_rebuild_ms: int, now_ms: int) -> bool:
    """A date in the future counts as one in the past, so that a wrong clock cannot forbid rebuilds for years."""
    return abs(now_ms - last_rebuild_ms) < DAY_MS


def flaw_of_files(findings: Sequence[Finding]) -> str | None:
    """A rebuild replaces only the store."""
    for finding in findings:
        if finding.file and not STORE_NAME.fullmatch(finding.file.partition("/")[0]):
            way = REPLACE_VOLUME
            if finding.fault == Fault.READ:
                way = f"repair the storage. If the file stays unreadable on working storage, {REPLACE_VOLUME}"
            return f"a rebuild keeps the log and the other files outside the store, and {finding.cause}; {way}"
    return None


def flaw_of_source(source: Report, next_store_may_take_bytes: float) -> str | None:
    """Why a node may not copy the store of this peer."""
    if source.is_damaged:
        return NO_HEALTHY_LEADER
    if source.store_bytes > next_store_may_take_bytes:
        return (
            f"two stores don't fit: the new one needs {source.store_bytes / 1e6:,.0f} MB, and the volume has room for "
            f"{max(0, next_store_may_take_bytes) / 1e6:,.0f} MB beside its headroom. "
            f"Delete keys, enlarge the volume, or {REPLACE_VOLUME}"
        )
    return None


def flaw_of_comparison(groups: Groups, source: NodeId, awaited: Collection[NodeId], quorum: int) -> str | None:
    """Why the copy of this peer may be wrong. It needs the word of a majority, or of all ``awaited`` voters."""
    if contradict(groups, source, quorum):
        return UNDECIDED
    agreeing = groups[0] if groups else ()
    unread = sorted(set(awaited).difference(agreeing))
    if unread and (source in unread or len(agreeing) < quorum):
        return (
            f"node {unread[0]} has not confirmed the leader's data: it is down or lags. "
            "Start that node. To do without it, run kvorum member rebuild"
        )
    return None


def flaw_of_turn(peers: Sequence[Report], own_id: NodeId) -> str | None:
    """One node at a time. A node announces its attempt before it asks, so at least one of two sees the other."""
    busy = [peer.node_id for peer in peers if peer.phase in Phase.RUNNING]
    busy += [receiver for peer in peers for receiver in peer.receivers if receiver != own_id]
    return f"node {busy[0]} is getting a new store, and one node may do so at a time; wait for it" if busy else None


def flaw_of_discard(
    voters: Sequence[Report], quorum: int, last_index: Index, room_bytes: float, groups: Groups | None = None
) -> str | None:
    """
    Safety: a quorum without this node must hold all that it has acknowledged, and its log ends at ``last_index``.

    A full node hears no news. So the other voters' word counts too, on disputes and on the size of a quorum.
    Without the ``groups`` of a comparison, this only says whether one is worth its time.
    """
    if any(each.knows_dispute for each in voters):
        return MAY_BE_RIGHT
    quorum = max([quorum, *(each.quorum for each in voters)])
    holders = [each for each in voters if _holds(each, last_index)]
    if len(holders) < quorum:
        return "no healthy majority has confirmed that it holds all of this node's writes; start the other nodes"
    if max(each.store_bytes for each in holders) > room_bytes:
        return (
            f"the volume has room for a store of {room_bytes / 1e6:,.0f} MB, and the other nodes' stores are larger. "
            "Delete keys, or enlarge the volume"
        )
    return _flaw_of_agreement(groups, {each.node_id for each in holders}, quorum)


def _flaw_of_agreement(groups: Groups | None, holders: set[NodeId], quorum: int) -> str | None:
    if groups is None or any(len(holders.intersection(group)) >= quorum for group in groups):
        return None
    return "no majority has read all its data and found it equal: nodes differ, or did not answer"


def _holds(voter: Report, last_index: Index) -> bool:
    return voter.is_ready and not voter.is_damaged and voter.applied_index >= last_index
