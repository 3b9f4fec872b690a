"""
The clocks of client, worker and node. Programs patch those of the module `time` in their tests.

Timeouts, leases and pauses count real seconds, with `monotonic` or on a `steady` event loop. Only dates follow a
patched clock, with `wall`.
"""

from __future__ import annotations

import time
from importlib.machinery import BuiltinImporter, ModuleSpec
from typing import TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

Loop = TypeVar("Loop", bound="asyncio.AbstractEventLoop")

# A second instance of the module: no patch of `time` reaches its functions, even one that is in force already.
_real: Final = BuiltinImporter.create_module(ModuleSpec("time", None))
assert _real is not None
BuiltinImporter.exec_module(_real)

monotonic: Final[Callable[[], float]] = _real.monotonic
"""Real seconds; all processes of a machine read the same."""
perf_counter: Final[Callable[[], float]] = _real.perf_counter
sleep: Final[Callable[[float], None]] = _real.sleep
"""Blocks the thread, also beside gevent."""


def wall() -> float:
    """The date as the program sees it, in seconds since 1970. It may stand still or jump, so it times no wait."""
    return time.time()


def steady(loop: Loop) -> Loop:
    """Keep a loop of asyncio on real seconds from now on. One with a clock of its own, real or virtual, keeps that."""
    if getattr(loop.time, "__module__", None) in {"asyncio.base_events", "freezegun.api"}:
        ahead = float(loop.time()) - monotonic()  # timers may have been set by a patched clock
        vars(loop)["time"] = monotonic if abs(ahead) < 1 else lambda: monotonic() + ahead
    return loop
