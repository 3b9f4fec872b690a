"""Long work in steps: a generator that yields where others may be served, and returns its result."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Generator


def finished[T](steps: Generator[None, None, T]) -> T:
    """Do all of it now."""
    try:
        while True:
            next(steps)
    except StopIteration as done:
        result: T = done.value
        return result
