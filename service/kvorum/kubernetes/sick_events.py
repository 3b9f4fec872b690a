"""
Events that say when a node falls sick or silent, and when it has recovered.

A node reports itself. The leader reports the other members too, because a sick node may not reach the API server.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from kvorum.core.status import Health, Sickness
from kvorum.kubernetes.events import PERIOD_S
from kvorum.observe.sickness import advise_on_damage, describe_sickness

if TYPE_CHECKING:
    from kvorum.config.pod import Pod
    from kvorum.core.ids import NodeId
    from kvorum.core.status import MemberStatus, NodeReport
    from kvorum.kubernetes.events import Events

HEARD_S: Final = 2.0
"""A member that has been silent for longer is not known to be healthy."""

SILENT_S: Final = 30.0
"""A member that is cut off can tell nobody, so its silence is reported. A usual restart is shorter."""


@dataclass(slots=True)
class _Episode:
    """Trouble that was reported, until its end is reported."""

    recent_troubles: set[str]
    """What the node had recovered from shortly before this episode."""
    unwell_at: float
    troubles: set[str] = field(default_factory=set)


class SickEvents:
    """A node that falls sick again soon counts as recovered only after a whole period of health."""

    def __init__(self, pod: Pod, events: Events) -> None:
        self._pod = pod
        self._events = events
        self._episodes: dict[NodeId, _Episode] = {}
        self._recoveries: dict[NodeId, tuple[float, set[str]]] = {}
        """When each node recovered last, and from what."""

    def look(self, report: NodeReport, now: float) -> None:
        """Queue the Events that this report calls for."""
        for member in report.members:
            node_id = member.node_id
            if report.node_id in {node_id, report.leader_id}:
                self._report_trouble(member, now)
            if node_id in self._episodes:
                self._report_recovery(member, now)

    def _report_trouble(self, member: MemberStatus, now: float) -> None:
        if member.sickness == Sickness.DAMAGED:
            reason, text = "NodeDamaged", self._describe_damage(member)
        elif member.sickness:
            reason, text = "NodeSick", describe_sickness(self._name(member), member.sickness, aside=member.aside)
        elif (member.last_contact_age_s or 0) > SILENT_S:
            reason, text = "NodeUnreachable", f"{self._name(member)} does not answer: it is down, frozen or cut off."
        else:
            return
        episode = self._episodes.setdefault(member.node_id, _Episode(self._recent_troubles(member.node_id, now), now))
        trouble = member.sickness or Health.UNREACHABLE
        episode.troubles.add(trouble)
        # Without words of its own, a relapse would be left out as a repetition.
        again = " It had recovered only minutes before." if trouble in episode.recent_troubles else ""
        self._events.add(reason, text + again, warning=True)

    def _describe_damage(self, member: MemberStatus) -> str:
        """A peer does not tell the cause of its damage, so the text covers all causes."""
        return (
            f"{self._name(member)} has damaged data, cannot read a file, or differs from the majority. It still votes. "
            "`kvorum status` names the cause. After a failed read, keep the volume and repair the storage. "
            "After a difference, first save a backup from this node. Then, or after a wrong checksum, or if a file "
            f"stays unreadable on working storage, {advise_on_damage(self._pod, member.node_id)}."
        )

    def _recent_troubles(self, node_id: NodeId, now: float) -> set[str]:
        recovered_at, troubles = self._recoveries.get(node_id, (now, set()))
        return troubles if now - recovered_at < PERIOD_S else set()

    def _report_recovery(self, member: MemberStatus, now: float) -> None:
        episode = self._episodes[member.node_id]
        if member.sickness or member.health != Health.HEALTHY or (member.last_contact_age_s or 0) > HEARD_S:
            episode.unwell_at = now
        elif not episode.recent_troubles or now - episode.unwell_at >= PERIOD_S:
            del self._episodes[member.node_id]
            self._recoveries[member.node_id] = (now, episode.troubles)
            self._events.add("NodeRecovered", f"{self._name(member)} is healthy again.")

    def _name(self, member: MemberStatus) -> str:
        return f"node {member.node_id} (pod {self._pod.name_of(member.node_id)})"
