"""Makes a status page of what a node tells on its client port, for readers that do not reach its HTTP port."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.status.page import Page
    from kvorum_client import NodeStatus, Tls

RECENT_SAMPLES: Final = 15
"""Half a minute of the overview's traffic."""
_WITHHELD: Final = "kvorum status says more"
"""The overview has no text that may name a user or a bucket."""


def page_of(status: NodeStatus, overview: Mapping[str, Any]) -> Page:
    """``overview`` is that of `kvorum.app.administration.overview`; it may be empty."""
    page: Page = {
        "node_id": status.node_id,
        "version": status.server_version,
        "cluster_id": status.cluster_id or "",
        "role": status.role,
        "term": status.term,
        "leader_id": status.leader_id,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "sickness": status.sickness,
        "store_full": status.store_full,
        "members": [
            {
                "node_id": member.node_id,
                "client_endpoint": member.kv_endpoint,
                "voter": member.voter,
                "sickness": member.sickness,
                "aside": member.aside,
                "last_contact_s": None if member.last_contact_ms is None else member.last_contact_ms / 1000,
                "applied_index": overview.get("applied", {}).get(str(member.node_id)),
            }
            for member in status.members
        ],
    }
    return page | _of_overview(overview) if overview else page


def _of_overview(overview: Mapping[str, Any]) -> Page:
    recent = overview.get("traffic", [])[-RECENT_SAMPLES:]
    calls, failed = (overview["step_s"] * sum(sample[column] for sample in recent) for column in (1, 2))
    page: Page = {
        "checks": overview["checks"],
        "advice": overview.get("advice", ""),
        "waits_for": overview.get("waits_for", ""),
        "space": {"store_bytes": overview.get("bytes", 0), "quota_bytes": overview.get("quota_bytes", 0)},
        "recent_calls": (calls, failed),
        "last_backup": overview["last_backup"],
        "access": {
            "closed": overview["closed"],
            "closed_wanted": overview["closed_wanted"],
            "problems": [f"some declared users cannot be applied: {_WITHHELD}"] if overview["access_problems"] else [],
        },
    }
    if overview.get("backup_failed"):
        page["backup_failure"] = {"text": _WITHHELD}
    if archive := overview.get("archive"):
        page["archive"] = archive | {"failure": _WITHHELD if archive["failure"] else None}
    page |= overview.get("page", {})
    page["kubernetes"] = page.get("kubernetes", {}) | {"placement": overview.get("placement", {})}
    return page


def tls_flags(tls: Tls | None) -> tuple[str, ...] | None:
    """The options with which an advised command connects as the reader does."""
    if tls is None:
        return None
    files = {"--ca-file": tls.ca_file, "--cert-file": tls.cert_file, "--key-file": tls.key_file}
    return tuple(word for flag, file in files.items() if file for word in (flag, str(file)))
