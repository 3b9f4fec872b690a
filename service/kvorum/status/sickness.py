"""What keeps a single node from its work: it is down, stops, is sick, lags, or waits for something."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.limits import LAG_MAX
from kvorum.core.status import Sickness
from kvorum.status.quorum import needs_surplus, scaled_away
from kvorum.status.survey import CRITICAL, WARNING, Problem

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.status.advice import Site
    from kvorum.status.survey import Node, Survey

UNREACHABLE_S: Final = 30.0
"""A silent member gets an Event after this time. A usual restart is shorter."""

CAUSES: Final = {
    Sickness.DISK: "its disk is slow or hangs",
    Sickness.FULL: "its disk is full",
    Sickness.STORE: "its store reads or writes slowly",
    Sickness.CPU: "it gets too little CPU time",
    Sickness.NETWORK: "its network links are slow or cut",
    Sickness.DAMAGED: "its data is damaged",
}
_REMEDIES: Final = {
    Sickness.DISK: "check its disk",
    Sickness.FULL: "delete keys, free space, or grow its volume",
    Sickness.STORE: "check its disk and its memory limit",
    Sickness.CPU: "give it a whole core, without a CPU limit",
    Sickness.NETWORK: "check the network policies, and the network of its machine",
}


def describe_sickness(site: Site, node: Node, sickness: str) -> str:
    """What a node suffers from, and whether it has stepped aside."""
    cause = CAUSES.get(sickness, "the cause is one that only a later release knows")
    if sickness == Sickness.FULL and node.page.get("lacks_inodes"):
        cause = "its disk has no inodes left (see df -i)"
    effect = "It has stepped aside, and the other nodes do its work" if node.aside else "It has not stepped aside"
    source = "" if node.page else ". Its peers say so"
    return f"{site.name(node.node_id)} is sick ({sickness}): {cause}. {effect}{source}"


def problems(survey: Survey) -> Iterator[Problem]:
    """Damage is the subject of `soundness`."""
    stopped, blames_network = scaled_away(survey), not needs_surplus(survey)
    for node in survey.nodes:
        if node.is_down:
            if survey.is_formed and node.node_id not in stopped:
                yield _of_silence(survey.site, node)
        elif node.page.get("stopping"):
            yield _of_stop(survey.site, node)
        else:
            found = [*_of_sickness(survey.site, node, blames_network=blames_network), *_of_waits(survey.site, node)]
            yield from found or _of_progress(survey, node)
            yield from _of_readiness(survey, node, is_explained=bool(found))


def _of_silence(site: Site, node: Node) -> Problem:
    text = f"{site.name(node.node_id)} does not answer: it is down, frozen or cut off"
    way_out = "start it again. If it does not start, its log says why"
    if site.statefulset:
        way_out = f"run `{site.kubectl('describe', 'pod', site.pod(node.node_id))}`, and bring the pod back"
    event = "NodeUnreachable" if (node.seat.get("last_contact_s") or 0) > UNREACHABLE_S else ""
    return Problem(WARNING, "KvorumMembersDown", text, way_out, node.node_id, event)


def _of_stop(site: Site, node: Node) -> Problem:
    text, pod = f"{site.name(node.node_id)} is stopping", node.page.get("kubernetes", {})
    if missing := ", ".join(pod.get("missing_pods", ())):
        text += f", but the quorum needs it while {missing} is down or stopping"
        way_out = f"bring {missing} back before {pod['stop_deadline']}: then node {node.node_id} stops anyway"
        return Problem(WARNING, "KvorumNoFaultTolerance", text, way_out, node.node_id, "QuorumNeedsPod")
    return Problem(WARNING, "KvorumNodeNotReady", text, "stop no other node meanwhile", node.node_id)


def _of_sickness(site: Site, node: Node, *, blames_network: bool) -> Iterator[Problem]:
    is_full = "disk_space" in node.failed
    sickness = Sickness.FULL if is_full else node.sickness
    if not sickness or sickness == Sickness.DAMAGED or (sickness == Sickness.NETWORK and not blames_network):
        return
    has_withdrawn = is_full or (sickness == Sickness.DISK and "log_writable" in node.failed)
    level, alert = (CRITICAL, "KvorumAlarm") if has_withdrawn else (WARNING, "KvorumNodeSick")
    way_out = f"{_REMEDIES.get(sickness, 'read its log')}. The node then goes on by itself"
    yield Problem(level, alert, describe_sickness(site, node, sickness), way_out, node.node_id, "NodeSick")


def _of_waits(site: Site, node: Node) -> Iterator[Problem]:
    """Why a node takes no part in its cluster."""
    page, name, found = node.page, site.name(node.node_id), []
    if advice := page.get("advice"):
        found.append((f"{name} takes no part in the cluster", advice))
    if awaited := page.get("waits_for"):
        found.append((f"{name} waits for {awaited}", "the node goes on by itself once it has that"))
    if other := page.get("called_from_cluster"):
        text = f"{name} is listed in cluster {other} too: clients of one may write to the other"
        found.append((text, "remove it from the members of one of them"))
    for peer, why in page.get("refused_by", {}).items():
        found.append((f"node {peer} refuses {name}, because {why}", "correct that; the node keeps trying"))
    for text, way_out in found:
        yield Problem(WARNING, "KvorumNodeNotReady", text, way_out, node.node_id, "NodeWaits")


def _of_progress(survey: Survey, node: Node) -> Iterator[Problem]:
    name, lag = survey.site.name(node.node_id), survey.lag(node) or 0
    if not node.seat:
        yield Problem(WARNING, "KvorumNodeNotReady", f"{name} is no member", "read its log", node.node_id)
    elif not node.seat["voter"]:
        text = f"{name} is a learner, and does not vote yet"
        yield Problem(WARNING, "KvorumLearnerStuck", text, "wait until it has caught up", node.node_id)
    elif lag > LAG_MAX:
        way_out = "if that number does not fall, check its disk and its CPU"
        yield Problem(WARNING, "KvorumApplyLag", f"{name} is {lag:,} entries behind", way_out, node.node_id)


def _of_readiness(survey: Survey, node: Node, *, is_explained: bool) -> Iterator[Problem]:
    """The fault tolerance counts votes, but a disruption budget counts Ready pods."""
    if not (node.failed and survey.has_leader and node.seat.get("voter")):
        return
    site, checks = survey.site, f"it fails the checks {', '.join(node.failed)}"
    if site.statefulset:
        text = f"pod {site.pod(node.node_id)} is not Ready: {checks}"
        way_out = "repair it first, because the disruption budget can block the drain of another pod's machine"
        yield Problem(WARNING, "KvorumNodeNotReady", text, way_out, node.node_id)
    elif not (is_explained or node.sickness):
        text = f"{site.name(node.node_id)} is not ready: {checks}"
        yield Problem(WARNING, "KvorumNodeNotReady", text, "if that lasts, read its log", node.node_id)
