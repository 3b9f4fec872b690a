"""Keeps the imports of recipes written against 0.3.0 working. New ones use `kvorum_client.toolkit`."""

from __future__ import annotations

from kvorum_client.recipes.checks import must_be, must_be_async
from kvorum_client.toolkit import Bridge, monotonic, on_loop, sleep

__all__ = ["Bridge", "monotonic", "must_be", "must_be_async", "on_loop", "sleep"]
