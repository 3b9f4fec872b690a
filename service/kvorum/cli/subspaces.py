"""How ``--subspace`` is written: ``shop/eu``. An element that is no string stands in brackets: ``tenant/[42]``."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Final

from kvorum_client._api.notation import read_key
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum_client.tuples import Element

HERE: Final = "."
"""As ``--subspace``: the path of the URL itself. An import takes it even if the export came from below it."""
SUBSPACE_HELP: Final = r"Write shop/eu, or tenant/\[42] for a number. It is relative to the path of the URL."

_PART: Final = re.compile(r"""\[b?(?:'[^']*'|"[^"]*")\](?=/|$)|[^/]+""")
"""A slash between quotes in brackets belongs to the element."""


def path_of(subspace: str) -> tuple[Element, ...]:
    """The elements of ``shop/eu``."""
    return () if subspace == HERE else tuple(map(_element, _PART.findall(subspace)))


def _element(part: str) -> Element:
    """Brackets around anything but one element, as Python writes it, belong to the name."""
    if part.startswith("[") and part.endswith("]"):
        with contextlib.suppress(ValueError, TypeError):
            (element,) = elements = tuple(read_key(f"({part[1:-1]},)"))  # type: ignore[arg-type]
            pack(elements)
            return element
    return part


def show_path(path: Iterable[Element]) -> str:
    """The name of a subspace in an export."""
    return "/".join(each if isinstance(each, str) and _element(each) == each else f"[{each!r}]" for each in path)
