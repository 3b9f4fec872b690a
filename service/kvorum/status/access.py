"""Whether the cluster enforces the rights that its settings ask for."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.status.survey import CRITICAL, WARNING, Problem

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.status.survey import Survey


def is_closed(survey: Survey) -> bool | None:
    """As the node says that has applied most; None if no node knows."""
    pages = sorted(survey.pages, key=lambda page: -page.get("applied_index", 0))
    return next((closed for page in pages if (closed := page.get("access", {}).get("closed")) is not None), None)


def describe_access(*, closed: bool | None) -> list[str]:
    """The line of ``kvorum status`` and ``kvorum check``."""
    state = {True: ["closed: a request needs a right"], False: ["open: everybody may do everything"], None: []}
    return [f"access: {line}" for line in state[closed]]


def problems(survey: Survey) -> Iterator[Problem]:
    """What is not as it was asked for."""
    parts = [page["access"] for page in survey.pages if "access" in page]
    for text in dict.fromkeys(text for part in parts for text in part["problems"]):
        yield Problem(WARNING, "KvorumAccessNotApplied", text, "correct the declaration of users")
    if is_closed(survey) is False and any(part["closed_wanted"] for part in parts):
        close = survey.site.run(survey.best["node_id"], "access", "close")
        if survey.site.statefulset:
            close = "upgrade with access.closeExisting=true, or with closed=false if it is meant to be open"
        text = "the cluster is OPEN although its settings ask for a closed one"
        yield Problem(CRITICAL, "KvorumOpenToEverybody", text, f"give its programs rights, then {close}")
