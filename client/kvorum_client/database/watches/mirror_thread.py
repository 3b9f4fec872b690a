"""The thread for mirrors that outlive their loop. It runs no code of the program, so any reader can wait for it."""

from __future__ import annotations

import asyncio
import os
import threading
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.beside_gevent import RealLoop, is_patched, real_selector, start_thread, wait_for

if TYPE_CHECKING:
    from collections.abc import Coroutine

_loops: Final[dict[int, RealLoop]] = {}
"""By process id. A forked child keeps its parent's too: collecting that would close the parent's connections."""


def loop() -> RealLoop:
    """That of this process."""
    if (process := os.getpid()) not in _loops:
        made = RealLoop(real_selector() if is_patched() else None)
        if _loops.setdefault(process, made) is not made:
            made.close()
        elif is_patched():
            start_thread(made.run_forever)
        else:
            threading.Thread(target=made.run_forever, name="kvorum mirrors", daemon=True).start()
    return _loops[process]


def call(work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine in that thread, and wait for it."""
    return wait_for(loop(), work) if is_patched() else asyncio.run_coroutine_threadsafe(work, loop()).result()
