"""How ``--subspace`` is written: ``shop/eu``. An element that is no string stands in brackets: ``tenant/[42]``."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from kvorum.console.paths import element_of, show_path

if TYPE_CHECKING:
    from kvorum_client.tuples import Element

__all__ = ["HERE", "SUBSPACE_HELP", "path_of", "show_path"]

HERE: Final = "."
"""As ``--subspace``: the path of the URL itself. An import takes it even if the export came from below it."""
SUBSPACE_HELP: Final = r"Write shop/eu, or tenant/\[42] for a number. It is relative to the path of the URL."

_PART: Final = re.compile(r"""\[b?(?:'[^']*'|"[^"]*")\](?=/|$)|[^/]+""")
"""A slash between quotes in brackets belongs to the element."""


def path_of(subspace: str) -> tuple[Element, ...]:
    """The elements of ``shop/eu``."""
    return () if subspace == HERE else tuple(map(element_of, _PART.findall(subspace)))
