"""Marks a plain ``def`` that returns a coroutine, so that `unittest.mock` replaces it with an `AsyncMock`."""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Callable
from typing import Any, TypeVar

F = TypeVar("F", bound=Callable[..., Any])


def awaited(function: F) -> F:
    """Return the same function, which `unittest.mock` then takes for an ``async def``."""
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(function)
    else:
        vars(function)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return function
