"""The diagnosis: from the nodes' pages to the list of what is wrong."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.status import access, backups, limits, placement, quorum, sickness, soundness
from kvorum.status.survey import CRITICAL, Problem, Survey

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.status.advice import Options
    from kvorum.status.page import Page


def diagnose(
    pages: Iterable[Page], now_ms: float, options: Options | None = None, silence: str = "no node answers"
) -> list[Problem]:
    """
    What is wrong, the critical problems first. One page is enough, and each further one tells more.

    Args:
        pages: Of the nodes that have answered.
        now_ms: The time of day.
        options: For the commands in the ways out.
        silence: The text of the only problem if there is no page.
    """
    surveys = [Survey(each, options) for each in _by_cluster(pages)]
    if not surveys:
        return [Problem(CRITICAL, "KvorumInsufficientMembers", silence, "check the address, and that the nodes run")]
    found = dict.fromkeys(problem for survey in surveys for problem in _apply_rules(survey, now_ms))
    return sorted(found, key=lambda problem: problem.level != CRITICAL)


def _by_cluster(pages: Iterable[Page]) -> Iterable[list[Page]]:
    """Clusters share node ids, and advice must not name a node of another one. An empty node counts for the first."""
    clusters: dict[str, list[Page]] = {}
    for page in sorted(pages, key=lambda page: not page.get("cluster_id")):
        clusters.setdefault(page.get("cluster_id") or next(iter(clusters), ""), []).append(page)
    return clusters.values()


def _apply_rules(survey: Survey, now_ms: float) -> Iterable[Problem]:
    return (
        *quorum.problems(survey),
        *sickness.problems(survey),
        *soundness.problems(survey, now_ms),
        *placement.problems(survey),
        *limits.problems(survey, now_ms),
        *access.problems(survey),
        *backups.problems(survey, now_ms),
    )
