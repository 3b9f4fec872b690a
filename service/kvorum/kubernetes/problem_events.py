"""
Sends the problems that a node's own page shows as Events, and says when a node has recovered.

A node reports itself, because the cluster may have no leader. The leader reports the other members too, because a sick
node may not reach the API server.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from kvorum.core.status import Health
from kvorum.kubernetes.events import PERIOD_S
from kvorum.status.problems import diagnose
from kvorum.status.survey import Survey

if TYPE_CHECKING:
    from kvorum.core.ids import NodeId
    from kvorum.kubernetes.events import Events
    from kvorum.status.page import Page
    from kvorum.status.survey import Node, Problem

HEARD_S: Final = 2.0
"""A member that has been silent for longer is not known to be healthy."""

LASTING_S: Final = 30.0
_PASSING: Final = frozenset({"NodeWaits", "VotersShareMachine", "VotersShareZone"})
"""These are sent after `LASTING_S`. Installations, scaling and rollouts pass through shorter ones."""
_BY_LEADER: Final = frozenset({"VotersShareMachine", "VotersShareZone", "ReplicasDiffer"})
"""Every node sees these."""
_ILLNESSES: Final = frozenset({"NodeSick", "NodeDamaged", "NodeUnreachable"})
"""The end of these gets an Event too."""


@dataclass(slots=True)
class _Episode:
    """Trouble that was reported, until its end is reported."""

    recent_troubles: set[str]
    """What the node had recovered from shortly before this episode."""
    unwell_at: float
    troubles: set[str] = field(default_factory=set)


def _reports(page: Page, problem: Problem) -> bool:
    """Whether the node of this page is the one to send the Event."""
    is_own = problem.node_id in {None, page["node_id"]} and problem.event not in _BY_LEADER
    return is_own or page["leader_id"] == page["node_id"]


class ProblemEvents:
    """A node that falls sick again soon counts as recovered only after a whole period of health."""

    def __init__(self, events: Events) -> None:
        self._events = events
        self._since: dict[Problem, float] = {}
        self._episodes: dict[NodeId, _Episode] = {}
        self._recoveries: dict[NodeId, tuple[float, set[str]]] = {}
        """When each node recovered last, and from what."""

    def look(self, page: Page, now: float) -> None:
        """Queue the Events that this page calls for. `Events` leaves out repetitions."""
        survey = Survey([page])
        self._since = {each: self._since.get(each, now) for each in diagnose([page], time.time() * 1000) if each.event}
        for problem, since in self._since.items():
            if _reports(page, problem) and (problem.event not in _PASSING or now - since >= LASTING_S):
                self._warn(survey, problem, now)
        for node in survey.members:
            if node.node_id in self._episodes and self._has_recovered(node, now):
                self._recoveries[node.node_id] = (now, self._episodes.pop(node.node_id).troubles)
                self._events.add("NodeRecovered", f"{survey.site.name(node.node_id)} is healthy again.")

    def _warn(self, survey: Survey, problem: Problem, now: float) -> None:
        again = ""
        if problem.event in _ILLNESSES:
            again = self._note_illness(next(node for node in survey.nodes if node.node_id == problem.node_id), now)
        self._events.add(problem.event, f"{problem.text}.{again} What to do: {problem.way_out}.", warning=True)

    def _note_illness(self, node: Node, now: float) -> str:
        """Returns the words for a relapse, which would otherwise be left out as a repetition."""
        recovered_at, troubles = self._recoveries.get(node.node_id, (now, set()))
        recent = troubles if now - recovered_at < PERIOD_S else set()
        episode = self._episodes.setdefault(node.node_id, _Episode(recent, now))
        trouble = node.sickness or Health.UNREACHABLE
        episode.troubles.add(trouble)
        return " It had recovered only minutes before." if trouble in episode.recent_troubles else ""

    def _has_recovered(self, node: Node, now: float) -> bool:
        episode, seat = self._episodes[node.node_id], node.seat
        is_sick = node.sickness or "damage" in node.page
        if is_sick or seat["health"] != Health.HEALTHY or (seat["last_contact_s"] or 0) > HEARD_S:
            episode.unwell_at = now
            return False
        return not episode.recent_troubles or now - episode.unwell_at >= PERIOD_S
