"""Whether the cluster has a quorum and a leader, and can follow its StatefulSet."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from kvorum.status.survey import CRITICAL, WARNING, Problem

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.status.survey import Node, Survey

_VOTING: Final = frozenset({"member", "disk_space"})
"""A node that fails one of these checks answers, but is of no use to a quorum."""


def problems(survey: Survey) -> Iterator[Problem]:
    """A blocked scale-down comes first, because it causes the others."""
    if not survey.is_formed:
        yield Problem(CRITICAL, "KvorumNodeNotReady", "no cluster has been formed yet", "start all listed nodes")
        return
    yield from _of_scaling(survey)
    yield from _of_votes(survey)
    yield from of_absent_pods(survey)
    releases = sorted({page["version"] for page in survey.pages if "version" in page}, key=_release_order)
    if len(releases) > 1:
        text = f"the nodes run different releases: {', '.join(releases)}"
        yield Problem(WARNING, "KvorumVersionSkew", text, "finish the upgrade, or roll it back")


def _release_order(release: str) -> list[int]:
    """As text, 0.10.0 would come before 0.9.0."""
    return [int(number) for number in re.findall(r"\d+", release)]


def _votes(survey: Survey) -> tuple[int, int, int]:
    """How many voters take part, how many there are, and how many are needed."""
    voters = [node for node in survey.members if node.seat["voter"]]
    up = sum(not node.is_down and _VOTING.isdisjoint(node.failed) for node in voters)
    return up, len(voters), len(voters) // 2 + 1


def _of_votes(survey: Survey) -> Iterator[Problem]:
    up, voters, needed = _votes(survey)
    if up < needed:
        text = f"no quorum: {up} of {voters} voters take part, and {needed} are needed. Reads and writes fail"
        way_out = "bring the other voters back with their data. Until then, delete no volume and no data directory"
        yield Problem(CRITICAL, "KvorumInsufficientMembers", text, way_out)
    elif not survey.has_leader:
        text = "no leader: reads and writes wait until one is elected"
        yield Problem(CRITICAL, "KvorumNoLeader", text, "if that lasts, check the links between the nodes")
    elif up == needed > 1:
        way_out = "postpone drains and upgrades until " + ("all voters take part" if up < voters else "there are three")
        yield Problem(WARNING, "KvorumNoFaultTolerance", "one more failure would cost the quorum", way_out)


def _surplus(survey: Survey) -> list[Node]:
    """The members that the StatefulSet does not want."""
    named = {each for page in survey.pages for each in page.get("kubernetes", {}).get("surplus_members", ())}
    return [node for node in survey.members if node.node_id in named]


def needs_surplus(survey: Survey) -> bool:
    """Whether the wanted members alone are no quorum. They count as cut off as soon as the other pods end."""
    _, voters, needed = _votes(survey)
    return voters - sum(node.seat["voter"] for node in _surplus(survey)) < needed


def scaled_away(survey: Survey) -> list[int]:
    """The members that a scale-down has stopped, if the quorum is lost."""
    up, _, needed = _votes(survey)
    return [node.node_id for node in _surplus(survey) if node.is_down and up < needed]


def _of_scaling(survey: Survey) -> Iterator[Problem]:
    parts = (page.get("kubernetes", {}) for page in survey.pages)
    reasons = [part["reason"] for part in parts if part.get("state") in {"blocked", "no_quorum"}]
    if stopped := scaled_away(survey):
        pods = ", ".join(map(survey.site.pod, stopped))
        level, text = CRITICAL, f"the scale-down is blocked: it has stopped {pods}, which the quorum still needs"
        text += f" ({reasons[0]})" if reasons else ""
    elif reasons:
        level, text = WARNING, f"scaling is blocked: {reasons[0]}"
    else:
        return
    yield Problem(level, "KvorumScaleBlocked", text, _undo_scaling(survey), event="ScalingBlocked")


def of_absent_pods(survey: Survey) -> Iterator[Problem]:
    """The pods that the StatefulSet wants, and that are no members. Only the leader's reason has their ordinals."""
    part, site = survey.best.get("kubernetes", {}), survey.site
    if part.get("state") == "growing":
        pods = [site.pod(int(ordinal)) for ordinal in re.findall(r"\d+", part["reason"])]
        text = f"the cluster still waits for {', '.join(pods)} to join"
        way_out = f"if that lasts, run `{site.kubectl('describe', 'pod', *pods)}`. Remove the cause, or scale back"
        yield Problem(WARNING, "KvorumMembershipDrift", text, way_out)


def _undo_scaling(survey: Survey) -> str:
    """More replicas bring back only the highest ordinals."""
    site, ordinals = survey.site, [node.node_id for node in survey.members]
    if not any(node.node_id == max(ordinals) for node in _surplus(survey)):
        return "undo the change of the StatefulSet"
    scale = site.kubectl("scale", "statefulset", site.statefulset, f"--replicas={max(ordinals) - min(ordinals) + 1}")
    return f"scale back up: run `{scale}`. Scale down again once all pods are Ready"
