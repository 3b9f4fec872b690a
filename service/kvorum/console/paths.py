"""A path as text: ``shop/eu``. An element that is no string stands in brackets: ``tenant/[42]``."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from kvorum_client._api.notation import read_key
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum_client.tuples import Element


def element_of(part: str) -> Element:
    """Brackets around anything but one element, as Python writes it, belong to the name."""
    if part.startswith("[") and part.endswith("]"):
        with contextlib.suppress(ValueError, TypeError):
            (element,) = elements = tuple(read_key(f"({part[1:-1]},)"))  # type: ignore[arg-type]
            pack(elements)
            return element
    return part


def show_path(path: Iterable[Element]) -> str:
    """The string "[42]" stands in brackets too: ``['[42]']``."""
    return "/".join(each if isinstance(each, str) and element_of(each) == each else f"[{each!r}]" for each in path)
