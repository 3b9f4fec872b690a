"""Puts the nodes' pages together to one cluster, which is what the rules read. They answer with problems."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from kvorum.status.advice import Options, Site, runbook_of
from kvorum.status.page import MemberPart

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.status.page import Page

CRITICAL: Final = "critical"
WARNING: Final = "warning"

SILENT_S: Final = 3.0
"""A member without a page counts as down if its peer has not heard it for this long."""


@dataclass(frozen=True, slots=True)
class Problem:
    """One thing that is wrong. `text` and `way_out` are sentences, which begin in lower case and lack the last stop."""

    level: str
    alert: str
    """Also the name of its runbook."""
    text: str
    way_out: str
    node_id: int | None = None
    """None if it concerns the whole cluster."""
    event: str = ""
    """The reason of its Kubernetes Event, if it gets one."""

    def __str__(self) -> str:
        """For a terminal."""
        return f"{self.level}: {self.text}.\n  what to do: {self.way_out}. See {runbook_of(self.alert)}"


@dataclass(frozen=True, slots=True)
class Node:
    """A member, or a node that has answered and is none."""

    node_id: int
    page: Page
    """Empty if the node has not answered."""
    seat: MemberPart
    """What the best informed node says of it; empty if it is no member."""

    @property
    def is_down(self) -> bool:
        """A member that only the reader cannot reach, as through a port-forward, is not."""
        silent_s = self.seat.get("last_contact_s")
        return not self.page and (silent_s is None or silent_s >= SILENT_S)

    @property
    def failed(self) -> list[str]:
        """The checks that keep it from being ready."""
        return [name for name, holds in self.page.get("checks", {}).items() if not holds]

    @property
    def sickness(self) -> str | None:
        """As the node says itself, or else as it has told its peer."""
        return self.page.get("sickness") or self._told.get("sickness")

    @property
    def aside(self) -> bool:
        """Whether it leaves its work to the others."""
        return self._told.get("aside", False)

    @property
    def _told(self) -> MemberPart:
        seats = self.page.get("members", []) if self.page or self.is_down else [self.seat]
        return next((seat for seat in seats if seat["node_id"] == self.node_id), MemberPart())


def knowledge(page: Page) -> tuple[bool, int, bool, bool, int]:
    """Sorts the page last that knows most about its cluster."""
    leads, has_leader = page.get("role") == "leader", page.get("leader_id") is not None
    return bool(page.get("members")), page.get("term", 0), leads, has_leader, page.get("commit_index", 0)


class Survey:
    """A cluster, as far as some pages tell. One node may have answered at several addresses."""

    def __init__(self, pages: Iterable[Page], options: Options | None = None) -> None:
        self.pages = sorted(pages, key=knowledge, reverse=True)
        """The best informed first."""
        self.best: Page = self.pages[0] if self.pages else {}
        seats = {seat["node_id"]: seat for seat in self.best.get("members", ())}
        by_id = {page["node_id"]: page for page in reversed(self.pages)}
        self.members = [Node(node_id, by_id.get(node_id, {}), seat) for node_id, seat in seats.items()]
        self.nodes = self.members + [Node(each, page, {}) for each, page in sorted(by_id.items()) if each not in seats]
        self.site = self._find_site(options or Options())

    def _find_site(self, options: Options) -> Site:
        pod = next((page["kubernetes"] for page in self.pages if "pod" in page.get("kubernetes", {})), None) or {}
        seats = (seat for page in reversed(self.pages) for seat in page.get("members", ()))
        endpoints = {seat["node_id"]: seat["client_endpoint"] for seat in seats}
        return Site(endpoints, pod.get("pod", "").rpartition("-")[0], pod.get("namespace", ""), options)

    @property
    def is_formed(self) -> bool:
        """Before that, the members are only a list of nodes that are expected."""
        return self.best.get("checks", {}).get("complete", True)

    @property
    def has_leader(self) -> bool:
        """Whether the best informed node knows one."""
        return self.best.get("leader_id") is not None

    def lag(self, node: Node) -> int | None:
        """How many committed entries a node has not applied; None if nobody says."""
        applied = node.page.get("applied_index", node.seat.get("applied_index"))
        return None if applied is None else max(0, self.best.get("commit_index", 0) - applied)
