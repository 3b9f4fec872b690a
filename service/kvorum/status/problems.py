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
    survey = Survey(pages, options)
    if not survey.pages:
        return [Problem(CRITICAL, "KvorumInsufficientMembers", silence, "check the address, and that the nodes run")]
    found = (
        *quorum.problems(survey),
        *sickness.problems(survey),
        *soundness.problems(survey, now_ms),
        *placement.problems(survey),
        *limits.problems(survey, now_ms),
        *access.problems(survey),
        *backups.problems(survey, now_ms),
    )
    return sorted(dict.fromkeys(found), key=lambda problem: problem.level != CRITICAL)
