"""The thread for mirrors that outlive their loop. It runs no code of the program, so any reader can wait for it."""

from __future__ import annotations

import asyncio
import os
import threading
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.beside_gevent import RealLoop

if TYPE_CHECKING:
    from collections.abc import Coroutine
    from concurrent.futures import Future

_loops: Final[dict[int, RealLoop]] = {}
"""By process id. A forked child keeps its parent's too: collecting that would close the parent's connections."""


def submit(work: Coroutine[Any, Any, None]) -> Future[None]:
    """Run a coroutine in that thread."""
    if (process := os.getpid()) not in _loops:
        if _loops.setdefault(process, loop := RealLoop()) is loop:
            threading.Thread(target=loop.run_forever, name="kvorum mirrors", daemon=True).start()
        else:
            loop.close()
    return asyncio.run_coroutine_threadsafe(work, _loops[process])
