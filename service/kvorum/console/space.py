"""The request of the view *Space*: one step of the count, among the keys that the visitor may read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum.console import tree, usage

if TYPE_CHECKING:
    from kvorum.console.question import Question


async def measure(question: Question) -> dict[str, Any]:
    """The rows of a folder's next keys, which the page adds up, and where to go on."""
    folder = question.folder()
    spans = tree.within(await question.spans(folder.span, None), question.hex("from"))
    if not spans:
        return {"rows": [], "next": None}
    rows, following = await usage.step(question.inspector, folder.prefix, *spans[0])
    if following is None and len(spans) > 1:
        following = spans[1][0]
    return {"rows": [row.shown() for row in rows], "next": following and following.hex()}
