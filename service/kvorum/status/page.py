"""
The status page of a node: what ``GET /status`` answers. Scripts read it, so fields are only ever added.

Any field may be missing: a part has nothing to say, the node runs an earlier release, or the reader has only what the
client port tells (`kvorum.admin.pages`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypedDict, cast

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.core.status import NodeReport

_STATE_OF_PARTS: Final = {
    "damage": ("fault",),
    "rebuild": ("phase", "last_done_ms"),
    "kubernetes": ("pod", "namespace", "state", "reason", "surplus_members", "missing_pods", "stop_deadline"),
}


class MemberPart(TypedDict, total=False):
    """A member, as the node of the page knows it."""

    node_id: int
    client_endpoint: str
    voter: bool
    health: str
    sickness: str | None
    aside: bool
    is_leader: bool
    last_contact_s: float | None
    applied_index: int | None
    """Only from the client port."""


class Spread(TypedDict):
    """How the voters are spread over the places of one kind. One machine or one zone is called a place."""

    voters: dict[str, list[int]]
    """The voters that are up, by place. A place whose voters are all down has an empty list."""
    survives: int
    """How many more places may fail, whichever they are."""
    critical: list[str]
    """Places with several voters whose failure would cost the quorum. Empty for a cluster in one place."""


type Placement = dict[str, Spread]
"""By kind of failure domain. A kind that can't be judged is missing."""


class KubernetesPart(TypedDict, total=False):
    """What the scaler of a pod does or waits for."""

    pod: str
    namespace: str
    desired_replicas: int | None
    read_age_s: float | None
    state: str
    reason: str
    stop_deadline: str | None
    missing_pods: list[str]
    surplus_members: list[int]
    api: str
    placement: Placement
    complaints: list[str]


class Connections(TypedDict):
    """The number of open client connections, their limit, and what sets that limit."""

    open: int
    limit: int
    set_by: str


class Space(TypedDict, total=False):
    """The store, its reserve for sessions and workers, and the volume of the data directory."""

    store_bytes: int
    quota_bytes: int
    reserve_bytes: float
    reserve_left_bytes: float
    volume_bytes: int
    volume_free_bytes: int


class AccessPart(TypedDict, total=False):
    """`closed` is None while the node cannot know it."""

    closed: bool | None
    closed_wanted: bool
    may_close: bool
    problems: list[str]


class DamagePart(TypedDict, total=False):
    """The first finding. `fault` is a `kvorum.core.damage.Fault`."""

    cause: str
    advice: str
    fault: str


class RebuildPart(TypedDict, total=False):
    """`reason` says why the last attempt was refused or has failed, or why the node makes none."""

    phase: str
    reason: str
    last_done_ms: int | None


class Moment(TypedDict, total=False):
    """When something happened, and at which entry of the log."""

    time: str
    time_ms: int
    index: int


class ScanPart(TypedDict, total=False):
    """The nodes of each differing group agree with each other."""

    last_complete: Moment | None
    running: bool
    progress: float | None
    incomplete: int
    differing_groups: list[list[int]]


class BackupPart(Moment, total=False):
    """The last good backup."""

    name: str
    bytes: int
    duration_ms: int
    doubtful: bool


class FailurePart(Moment, total=False):
    """The last failed save, unless a good one has followed."""

    text: str


class ArchivePart(Moment, total=False):
    """The archiver's last report (docs/internals/formats/archive.md)."""

    stored: int
    window: dict[str, int] | None
    began_ms: int
    behind_ms: int
    gap_ms: int | None
    failure: str | None
    waits: str
    doubtful: str


class Origin(TypedDict, total=False):
    """The backup that the cluster was restored from."""

    name: str
    cluster_id: str
    index: int
    replayed_to: str


class Page(TypedDict, total=False):
    """One node."""

    node_id: int
    version: str
    cluster_id: str
    cluster_version: int
    cluster_version_held_back_by: dict[str, str]
    algorithm: str
    warning: str
    engine: str
    read_consistency: str
    incarnation: str
    uptime_seconds: int

    role: str
    membership: str
    term: int
    leader_id: int | None
    leader_endpoint: str | None
    commit_index: int
    applied_index: int
    members: list[MemberPart]

    checks: dict[str, bool]
    stopping: bool
    advice: str
    waits_for: str
    refused_by: dict[str, str]
    called_from_cluster: str
    restored_from_older_copy: bool
    kubernetes: KubernetesPart

    space: Space
    lacks_inodes: bool
    connections: Connections
    limits_used: dict[str, float]
    """The share of each limit that all clients have in common."""
    certificate_unusable: bool
    certificates_expire_ms: dict[str, int]
    access: AccessPart

    damage: DamagePart
    rebuild: RebuildPart
    scan: ScanPart
    last_backup: BackupPart | None
    backup_failure: FailurePart
    archive: ArchivePart
    restored_from: Origin
    restore: dict[str, str | int]

    # Only while a full disk keeps the node from starting. The page then has little else.
    state: str
    reason: str
    free_bytes: int

    # Only from the client port:
    sickness: str | None
    store_full: str | None
    recent_calls: tuple[float, float]
    """How many calls the last half minute had, and how many of them have failed."""


def page_of_report(report: NodeReport) -> Page:
    """The node's place among the members."""
    return {
        "node_id": report.node_id,
        "cluster_id": (report.cluster_id or b"").hex(),
        "role": report.role,
        "term": report.term,
        "leader_id": report.leader_id,
        "leader_endpoint": report.leader_endpoint,
        "commit_index": report.commit_index,
        "applied_index": report.applied_index,
        "uptime_seconds": int(report.uptime_s),
        "members": [
            {
                "node_id": member.node_id,
                "client_endpoint": member.client_endpoint,
                "voter": member.voter,
                "health": member.health,
                "sickness": member.sickness,
                "aside": member.aside,
                "is_leader": member.is_leader,
                "last_contact_s": member.last_contact_age_s,
            }
            for member in report.members
        ],
    }


def state_of(page: Page) -> Page:
    """What the diagnosis needs of a node's state beyond the overview. It names no file or machine, and has no size."""
    state = _only(page, "stopping", "certificate_unusable", "lacks_inodes", "refused_by", "called_from_cluster", "scan")
    for name, fields in _STATE_OF_PARTS.items():
        if name in page:
            state[name] = _only(cast("Mapping[str, Any]", page)[name], *fields)
    return cast("Page", state)


def figures_of(page: Page) -> Page:
    """The same for the node's figures."""
    return cast("Page", _only(page, "space", "connections", "limits_used", "certificates_expire_ms"))


def _only(part: Mapping[str, Any], *names: str) -> dict[str, Any]:
    return {name: part[name] for name in names if name in part}
