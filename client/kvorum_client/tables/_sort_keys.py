"""The sort keys that the JSON of a row doesn't tell."""

from __future__ import annotations

import functools
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._order import has_order, sort_key
from kvorum_client.tables._values import fields_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum_client.tables._outline import Outline


@functools.lru_cache(maxsize=1024)
def _unwritten(cls: Any) -> dict[str, None]:
    """How an index sees the fields of a model if pydantic leaves them out, as it does computed ones."""
    return {name: None for name, field in fields_of(cls).items() if not field.exclude}


def _is_plain(value: Any, written: Any) -> bool:
    """Whether there are no sort keys in a value: its JSON is a list, or that very value."""
    return type(written) is list or (type(value) is type(written) and value == written)


def _differs(value: Any, written: Any) -> bool:
    """Whether a single value is another one than its JSON. Python takes True for 1, but an index does not."""
    return not isinstance(written, list | dict) and (
        value != written or (type(value) is bool) != (type(written) is bool)
    )


def sort_keys(outline: Outline, value: Any, written: Any, path: str) -> Iterator[tuple[str, str]]:
    """The items of `Row.sort` for a value, which JSON shows as ``written``."""
    cls: Any = type(value)
    if isinstance(written, dict | None) and (unwritten := _unwritten(cls)):
        for name, inner in (unwritten | (written or {})).items():
            held = getattr(value, name, inner)
            if name not in (written or ()) and (seen := outline.indexed(cls, name, held)) is not held:
                held = seen if has_order(seen) else outline.written(cls, name, seen)
            if not _is_plain(held, inner):
                yield from sort_keys(outline, held, inner, f"{path}.{name}" if path else name)
    elif isinstance(value, bytes) or _differs(value, written):
        with suppress(TypeError):  # such as a URL, which sorts as its text
            try:
                yield path, sort_key(value).hex()
            except ValueError as error:
                pass_on(error)
                yield path, ""
