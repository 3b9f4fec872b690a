"""What runs out: space, the limits that clients share, and certificates. The thresholds are those of the alerts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.status.survey import CRITICAL, WARNING, Problem

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.status.survey import Node, Survey

FILLING_SHARE: Final = 0.4
NEAR_SHARE: Final = 0.8
RESERVE_LEFT_SHARE: Final = 0.75
VOLUME_FREE_SHARES: Final = {CRITICAL: 0.05, WARNING: 0.15}
FAILED_SHARE: Final = 0.05
EXPIRY_DAYS: Final = 14
_DAY_MS: Final = 86_400_000

_MAKE_ROOM: Final = "`kvorum space --url URL`, with the URL of a program, shows what takes the space"


def problems(survey: Survey, now_ms: float) -> Iterator[Problem]:
    """The leader's store decides. A follower's stands in for it behind a port-forward."""
    yield from _of_store(survey)
    for limit, share in survey.best.get("limits_used", {}).items():
        if share > NEAR_SHARE:
            text = f"clients use {share:.0%} of the limit of {limit}"
            yield Problem(WARNING, "KvorumLimitNear", text, "find the program that makes so many")
    calls = [page["recent_calls"] for page in survey.pages if "recent_calls" in page]
    total, failed = sum(each[0] for each in calls), sum(each[1] for each in calls)
    if survey.has_leader and failed > FAILED_SHARE * total + 2:
        text = f"{failed / total:.0%} of the requests of the last half minute have failed"
        way_out = "this ends half a minute after an outage; if there was none, look for overload"
        yield Problem(WARNING, "KvorumRpcErrors", text, way_out)
    for node in survey.nodes:
        name = survey.site.name(node.node_id)
        yield from _of_room(name, node)
        yield from _of_certificates(name, node, now_ms)


def _of_store(survey: Survey) -> Iterator[Problem]:
    space, full = survey.best.get("space", {}), survey.best.get("store_full")
    share = space["store_bytes"] / space["quota_bytes"] if space.get("quota_bytes") else 0
    way_out = f"delete keys, or {'grow the volumes' if full == 'disk' else 'raise the quota'}. {_MAKE_ROOM}"
    if full:
        text = f"the store is full ({full}): only deletes, leases, locks, sessions and workers can write"
        yield Problem(CRITICAL, "KvorumQuotaLow", text, way_out)
    elif share > NEAR_SHARE:
        yield Problem(WARNING, "KvorumQuotaLow", f"the store uses {share:.0%} of its quota", way_out)
    elif share > FILLING_SHARE:
        text = f"the store uses {share:.0%} of its quota; from 50% on, durable caches shrink"
        yield Problem(WARNING, "KvorumStoreFilling", text, way_out)
    if space.get("reserve_left_bytes", 0) < RESERVE_LEFT_SHARE * space.get("reserve_bytes", 0):
        text = "the full store is using up its reserve; without it, workers wait and logins fail"
        yield Problem(CRITICAL, "KvorumReserveLow", text, way_out)


def _of_room(name: str, node: Node) -> Iterator[Problem]:
    space, used = node.page.get("space", {}), node.page.get("connections")
    free = space["volume_free_bytes"] / space["volume_bytes"] if space.get("volume_bytes") else 1
    if level := next((level for level, share in VOLUME_FREE_SHARES.items() if free < share), None):
        text = f"{name} has only {free:.0%} of its volume free"
        yield Problem(level, "KvorumVolumeLow", text, "free space, or grow the volume", node.node_id)
    if used and used["open"] > NEAR_SHARE * used["limit"]:
        text = f"{name} uses {used['open']:,} of its limit of {used['limit']:,} connections"
        yield Problem(WARNING, "KvorumLimitNear", text, f"close some, or raise {used['set_by']}", node.node_id)


def _of_certificates(name: str, node: Node, now_ms: float) -> Iterator[Problem]:
    if node.page.get("certificate_unusable"):
        text = f"{name} has unusable certificate files; its log says why"
        way_out = "replace the files before any restart, rollout or drain"
        yield Problem(WARNING, "KvorumCertificateUnusable", text, way_out, node.node_id, "CertificateUnusable")
    for file, expires_ms in node.page.get("certificates_expire_ms", {}).items():
        if (days := (expires_ms - now_ms) / _DAY_MS) < EXPIRY_DAYS:
            text = f"the {file} of {name} " + (f"expires in {days:.1f} days" if days > 0 else "has expired")
            yield Problem(WARNING, "KvorumCertificateExpires", text, "renew it; no restart is needed", node.node_id)
