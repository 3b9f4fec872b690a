"""
Keeps Python's garbage collector away from a command's imports, which make many objects and little garbage.

Only the command may do so: a library leaves the collector to its program.
"""

from __future__ import annotations

import gc


def pause() -> None:
    """Collect nothing until `resume`."""
    gc.disable()


def resume() -> None:
    """After a pause, collect again. What exists by then is never traced, not even at the exit."""
    if not gc.isenabled():
        gc.freeze()
        gc.enable()
