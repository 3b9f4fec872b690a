"""Garbage collections that do take place: `gc.collect` does nothing while another thread is collecting."""

from __future__ import annotations

import contextlib
import gc
import weakref

from tests.support.waiting import until


class _Cycle:
    def __init__(self):
        self.itself = self


def _can_collect():
    cycle = weakref.ref(_Cycle())
    gc.collect(0)
    return cycle() is None


@contextlib.contextmanager
def manual_collections():
    """In this block only `gc.collect` collects. So a new object stays young, and no other thread finalizes it."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        until(_can_collect, "another thread's collection has ended")
        yield
    finally:
        if was_enabled:
            gc.enable()


def collect_garbage():
    """Make a full collection in this thread, and return the number of unreachable objects."""
    with manual_collections():
        return gc.collect()
