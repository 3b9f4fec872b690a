"""
The clocks of client, worker and node. Programs patch those of the module `time` in their tests.

Timeouts, leases and pauses count real seconds, with `monotonic` or on a `steady` event loop. Only dates follow a
patched clock, with `wall`.
"""

from __future__ import annotations

import sys
import time
from importlib.machinery import BuiltinImporter, ModuleSpec
from types import BuiltinFunctionType
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable


# A second instance of the module: no patch of `time` reaches its functions, even one that is in force already.
_real: Final = BuiltinImporter.create_module(ModuleSpec("time", None))
assert _real is not None
BuiltinImporter.exec_module(_real)

monotonic: Final[Callable[[], float]] = _real.perf_counter  # time-machine 2 replaces the C function of `monotonic`
"""Real seconds; all processes of a machine read the same."""
perf_counter: Final = monotonic
sleep: Final[Callable[[float], None]] = _real.sleep
"""Blocks the thread, also beside gevent."""
_time_ns: Final[Callable[[], int]] = _real.time_ns


def wall() -> float:
    """The date as the program sees it, in seconds since 1970. It may stand still or jump, so it times no wait."""
    return time.time()


def wall_ns() -> int:
    """The same in nanoseconds."""
    return time.time_ns()


def may_be_patched() -> bool:
    """False if `wall_ns` is certain to be `machine_ns`."""
    return type(time.time_ns) is not BuiltinFunctionType or "time_machine" in sys.modules


def patched_wall_ms() -> int | None:
    """`wall` in milliseconds if a test has patched it; None if it is the machine's."""
    if type(time.time) is BuiltinFunctionType:
        is_real = "time_machine" not in sys.modules or machine_ns() <= time.time_ns() <= machine_ns()
        if is_real:
            return None
    return max(1, round(time.time() * 1000))


def machine_ns() -> int:
    """The true date, in nanoseconds since 1970."""
    if "time_machine" not in sys.modules or sys.platform == "win32":
        return _time_ns()
    import ctypes  # noqa: PLC0415 - time-machine replaces the C functions behind every instance of the module

    ctypes.pythonapi.clock_gettime(time.CLOCK_REALTIME, parts := (ctypes.c_long * 2)())
    return int(parts[0] * 1_000_000_000 + parts[1])


def steady[Loop: "asyncio.AbstractEventLoop"](loop: Loop) -> Loop:
    """Keep a loop of asyncio on real seconds from now on. One with a clock of its own, real or virtual, keeps that."""
    if getattr(loop.time, "__module__", None) in {"asyncio.base_events", "freezegun.api"}:
        ahead = float(loop.time()) - monotonic()  # timers may have been set by a patched clock
        vars(loop)["time"] = monotonic if abs(ahead) < 1 else lambda: monotonic() + ahead
    return loop
