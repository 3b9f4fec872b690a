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


def _left_out(outline: Outline, model: Any, name: str) -> Any:
    """What an index takes for a field that the JSON of its model lacks."""
    seen = outline.indexed(type(model), name, held := getattr(model, name, None))
    return seen if seen is held or has_order(seen) else outline.written(type(model), name, seen)


def sort_keys(outline: Outline, value: Any, written: Any, path: str) -> Iterator[tuple[str, str]]:
    """The items of `Row.sort` for a value, which JSON shows as ``written``."""
    if isinstance(written, dict | None) and (unwritten := _unwritten(value.__class__)):
        members = written or {}
        for name, inner in (unwritten | members).items():
            held = getattr(value, name, inner) if name in members else _left_out(outline, value, name)
            if not _is_plain(held, inner):
                yield from sort_keys(outline, held, inner, f"{path}.{name}".removeprefix("."))
    elif isinstance(value, bytes) or _differs(value, written):
        with suppress(TypeError):  # such as a URL, which sorts as its text
            try:
                yield path, sort_key(value).hex()
            except ValueError as error:
                pass_on(error)
                yield path, ""
