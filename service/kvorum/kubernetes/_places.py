"""
Finds the machine and the zone of each member.

The places come from the members' pods. Every node reads the pods.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.kubernetes.client import Failure
from kvorum.observe.metrics import Metric
from kvorum.status.placement import DOMAINS, find_spread

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping

    from kvorum.config.pod import Pod
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import NodeId
    from kvorum.kubernetes.api import KubernetesApi
    from kvorum.status.page import Placement

REREAD_S: Final = 60.0
"""A pod never moves, but may get its zone's label late. The pod of a member that has restarted is read at once."""


class _Reading(NamedTuple):
    places: Mapping[str, str]
    process: int | None
    """The member's process at that time; None without a link to the member."""
    at: float


class Places:
    """Call `read` in each round of the scaler."""

    def __init__(self, pod: Pod, consensus: Consensus, clock: Callable[[], float]) -> None:
        self._pod = pod
        self._consensus = consensus
        self._clock = clock
        self._readings: dict[NodeId, _Reading] = {}

    def _process(self, node_id: NodeId) -> int | None:
        greeting = self._consensus.contacts.greetings.get(node_id)
        return None if greeting is None else greeting.process

    def _reading(self, node_id: NodeId) -> _Reading | None:
        """The last reading, unless the member has restarted since: its new pod may be elsewhere."""
        reading = self._readings.get(node_id)
        return reading if reading and self._process(node_id) in (None, reading.process) else None

    async def read(self, api: KubernetesApi) -> Failure | None:
        """Read the pods that are due, up to the first failure."""
        for member in self._consensus.standing.members.members:
            node_id, now = member.node_id, self._clock()
            last, process = self._reading(node_id), self._process(node_id)
            if last is not None and now - last.at < REREAD_S:
                continue
            places = await api.read_pod_places(self._pod.name_of(node_id))
            if isinstance(places, Failure):
                return places
            # A member whose pod is gone or Pending keeps its last place.
            self._readings[node_id] = _Reading(places or (last.places if last else {}), process, now)
        return None

    def placement(self, surplus: Collection[NodeId] = ()) -> Placement:
        """The spread of the voters, as this node sees them now. A surplus voter is about to stop, so it is not up."""
        standing, contacts = self._consensus.standing, self._consensus.contacts
        if standing.machine is None or not standing.is_participating:
            return {}
        voters, quorum = standing.members.voters, standing.members.quorum
        heard = contacts.reachable(self._clock(), self._consensus.settings.node_timeout_s)
        up = heard.intersection(voters, {standing.node_id, *contacts.greetings}).difference(surplus)
        known = {voter: reading.places if (reading := self._reading(voter)) else {} for voter in voters}
        return {
            domain: spread
            for domain in DOMAINS
            if (spread := find_spread({voter: known[voter].get(domain) for voter in voters}, up, quorum))
        }


def placement_metrics(placement: Placement) -> Iterable[Metric]:
    """The same figures for Prometheus."""
    yield Metric(
        "kvorum_placement_failures_survived",
        "gauge",
        (
            "How many more machines or zones may fail. `domain` is `machine` or `zone`. Absent while this node hears "
            "no quorum, or does not know where the voters run."
        ),
        [({"domain": domain}, spread["survives"]) for domain, spread in placement.items()],
    )
    yield Metric(
        "kvorum_placement_critical",
        "gauge",
        (
            "1 if several voters share the machine or zone `name`, and its failure would cost the quorum. Always 0 "
            "if the cluster has only this one."
        ),
        [
            ({"domain": domain, "name": name}, float(name in spread["critical"]))
            for domain, spread in placement.items()
            for name in spread["voters"]
        ],
    )
