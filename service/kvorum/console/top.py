"""The request of the view *Top*: the load since the page's previous request."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum.console import load
from kvorum.console.question import invalid

if TYPE_CHECKING:
    from kvorum.console.question import Question


async def look(question: Question) -> dict[str, Any]:
    """The page names its look with a random number. The nodes judge whether the visitor is an administrator."""
    source, home = question.source, question.home.prefix
    if source.is_embedded:
        invalid("Only the nodes of a cluster measure their load.")
    reports = await load.ask(
        lambda endpoint: source.status_client(endpoint, question.visitor),
        source.endpoints(),
        question.get("look", int),
        home,
        is_last=question.get("last", bool),
    )
    sums = load.Sums(home)
    sums.add(reports)
    return sums.shown()
