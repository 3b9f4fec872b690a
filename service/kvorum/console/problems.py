"""What is wrong with a cluster, in words, and the section of docs/operations/runbooks.md that says what to do."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvorum.core.limits import LAG_MAX
from kvorum.core.status import Sickness
from kvorum.observe.placement import describe_risks
from kvorum.observe.sickness import describe_sickness

if TYPE_CHECKING:
    from collections.abc import Iterator

Problem: TypeAlias = tuple[str, str, str]
"""Its level, the name of its alert, and its text."""

CRITICAL, WARNING = "critical", "warning"
QUOTA_SHARE: Final = 0.8
FAILED_SHARE: Final = 0.05
BEHIND_MS: Final = 60_000
GAP_MS: Final = 3_600_000
"""These are the thresholds of the alerts."""
ARCHIVER_GONE_MS: Final = 7 * 86_400_000
"""After this silence an archiver counts as switched off."""
RECENT_SAMPLES: Final = 15
_VOTING: Final = frozenset({"member", "disk_space"})
"""A node that fails one of these checks answers, but is of no use to a quorum."""


def problems(view: dict[str, Any], silence: str | None) -> list[dict[str, str]]:
    """The worst first; ``silence`` is why no node has answered, if so."""
    if silence is not None:
        found = [(CRITICAL, "KvorumInsufficientMembers", f"No node answers: {silence}")]
    elif not view["formed"]:
        found = [(CRITICAL, "KvorumNodeNotReady", f"No cluster has been formed yet: {view['advice'] or 'it starts'}.")]
    else:
        checks = _of_quorum, _of_members, _of_store, _of_access, _of_traffic, _of_backups
        found = [problem for check in checks for problem in check(view)]
    return [
        {"level": level, "runbook": name, "text": text} for level, name, text in sorted(found, key=lambda each: each[0])
    ]


def _of_quorum(view: dict[str, Any]) -> Iterator[Problem]:
    voters = [member for member in view["members"] if member["voter"]]
    up = sum(member["health"] != "down" and _VOTING.isdisjoint(member["failed"]) for member in voters)
    needed = len(voters) // 2 + 1
    if up < needed:
        text = f"No quorum: {up} of {len(voters)} voters take part, and {needed} are needed. Reads and writes fail."
        yield CRITICAL, "KvorumInsufficientMembers", text
    elif view["leader"] is None:
        yield CRITICAL, "KvorumNoLeader", "No leader. Reads and writes wait until one is elected."
    elif up == needed > 1:
        yield WARNING, "KvorumNoFaultTolerance", "One more failure would cost the quorum."
    for reason, text in describe_risks(view.get("placement", {})):
        yield WARNING, f"Kvorum{reason}", text


def _of_member(member: dict[str, Any], *, has_leader: bool) -> Iterator[Problem]:
    node, failed = f"Node {member['id']}", set(member["failed"])
    if member["health"] == "down":
        yield WARNING, "KvorumMembersDown", f"{node} does not answer at {member['endpoint']}."
    elif "disk_space" in failed:
        yield CRITICAL, "KvorumAlarm", f"{node} has a full disk, and takes no part until there is space."
    elif member["health"] == "sick":
        alert = "KvorumNodeDamaged" if member["sickness"] == Sickness.DAMAGED else "KvorumNodeSick"
        yield WARNING, alert, describe_sickness(node, member["sickness"], aside=member["aside"])
    elif not member["voter"]:
        yield WARNING, "KvorumLearnerStuck", f"{node} is a learner, and does not vote yet."
    elif member["lag"] is not None and member["lag"] > LAG_MAX:
        yield WARNING, "KvorumApplyLag", f"{node} is {member['lag']:,} entries behind."
    elif failed:
        yield from _of_readiness(node, member, has_leader=has_leader)


def _of_readiness(node: str, member: dict[str, Any], *, has_leader: bool) -> Iterator[Problem]:
    if has_leader or member["advice"]:
        why = member["advice"] or ", ".join(sorted(member["failed"]))
        yield WARNING, "KvorumNodeNotReady", f"{node} is not ready: {why}."


def _of_members(view: dict[str, Any]) -> Iterator[Problem]:
    for member in view["members"]:
        yield from _of_member(member, has_leader=view["leader"] is not None)
    for outsider in view["outsiders"]:
        yield (
            WARNING,
            "KvorumNodeNotReady",
            f"Node {outsider['id']} is no member: {outsider['advice'] or 'see its log'}.",
        )
    releases = sorted({member["release"] for member in view["members"] if not member["stale"]}, key=_release_order)
    if len(releases) > 1:
        yield WARNING, "KvorumVersionSkew", f"The nodes run different releases: {', '.join(releases)}."


def _release_order(release: str) -> list[int]:
    """As text, 0.10.0 would come before 0.9.0."""
    return [int(number) for number in re.findall(r"\d+", release)]


def _of_store(view: dict[str, Any]) -> Iterator[Problem]:
    share = view["bytes"] / view["quota_bytes"] if view["quota_bytes"] else 0
    if share >= 1:
        yield (
            CRITICAL,
            "KvorumQuotaLow",
            "The store has reached its quota: only deletes, sessions and workers can write.",
        )
    elif share > QUOTA_SHARE:
        yield WARNING, "KvorumQuotaLow", f"The store uses {share:.0%} of its quota."


def _of_access(view: dict[str, Any]) -> Iterator[Problem]:
    if view["closed"] is False and view["closed_wanted"]:
        yield CRITICAL, "KvorumOpenToEverybody", "The cluster is open, although its settings ask for a closed cluster."
    if view["access_problems"]:
        yield WARNING, "KvorumAccessNotApplied", "Some declared users cannot be applied; kvorum status names them."


def _of_traffic(view: dict[str, Any]) -> Iterator[Problem]:
    recent = [sample for sample in view["traffic"][-RECENT_SAMPLES:] if sample]
    requests, failed = (sum(sample[column] for sample in recent) for column in (1, 2))
    if view["leader"] is not None and failed > FAILED_SHARE * requests + 1:
        yield (
            WARNING,
            "KvorumRpcErrors",
            f"{failed / requests:.0%} of the requests of the last half minute have failed.",
        )


def _of_backups(view: dict[str, Any]) -> Iterator[Problem]:
    if view.get("backup_failed"):
        yield WARNING, "KvorumBackupFailed", "The last backup has failed; kvorum status says why."
    archive = view.get("archive")
    if not archive or view["now_ms"] - archive["time_ms"] > ARCHIVER_GONE_MS:
        return
    if archive["behind_ms"] > BEHIND_MS:
        minutes = archive["behind_ms"] // 60_000
        yield WARNING, "KvorumArchiveBehind", f"A restore would lose the writes of the last {minutes:,} min."
    elif archive["failure"]:
        yield WARNING, "KvorumArchiveBehind", "The archiver fails; kvorum status says why."
    if archive.get("doubtful"):
        yield WARNING, "KvorumBackupPrefixDoubtful", "A restore would have to name a backup; kvorum status says why."
    if archive["gap_ms"] and view["now_ms"] - archive["gap_ms"] < GAP_MS:
        yield WARNING, "KvorumArchiveGap", "The archive has a gap: some recent moments cannot be restored."
