"""What a fork inherits from the program's import, and what makes it begin and end like a process of its own."""

from __future__ import annotations

import atexit
import contextlib
import gc
import io
import logging
import os
import random
import signal
import site
import sys
import sysconfig
import threading
import time
import weakref
from pathlib import Path
from types import CellType, FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final

from kvorum_idl import clock

OWN_THREADS: Final = ("kvorum", "rocksdb")
"""How the names of a database's threads begin. A fork starts these anew."""
SETTLE_S: Final = 0.2
"""A thread that was joined takes a moment to vanish."""
_FILES: Final = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
_CONTAINERS: Final = (dict, list, tuple, set, CellType, SimpleNamespace)
_LOCKS: Final = "multiprocessing.synchronize"
"""Also the module of `multiprocessing.Event` and `multiprocessing.Barrier`, which hold locks."""


def lost_threads() -> list[str]:
    """The names of the threads that a fork would lack, also of those that Python does not know."""
    if _threads():
        if (pid := os.fork()) == 0:  # some pools, such as that of NumPy's OpenBLAS, stop for a fork and start again
            os._exit(0)
        with contextlib.suppress(ProcessLookupError, ChildProcessError):
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
    deadline = clock.monotonic() + SETTLE_S
    while (names := _threads()) and clock.monotonic() < deadline:
        time.sleep(SETTLE_S / 10)
    return names


def _threads() -> list[str]:
    names: dict[int | None, str] = {}
    for entry in Path("/proc/self/task").glob("*"):
        with contextlib.suppress(OSError):
            names[int(entry.name)] = (entry / "comm").read_text(errors="replace").strip()
    names |= {each.native_id: each.name for each in threading.enumerate() if each is not threading.current_thread()}
    names.pop(threading.get_native_id(), None)
    return sorted({name for name in names.values() if not name.startswith(OWN_THREADS)})


def instances(*kinds: type) -> list[Any]:
    """All objects of these classes that are not frozen."""
    return [each for each in gc.get_objects() if issubclass(type(each), kinds)]


def has_process_lock(tasks: list[Any]) -> bool:
    """Whether the program's tasks or modules hold a lock or a value of `multiprocessing`. Only forks share these."""
    own = _own_modules({str(getattr(each, "__module__", "")).partition(".")[0] for each in tasks})
    left, seen, homes = [*tasks, *own.values()], set[int](), {*own, _LOCKS}
    while left and _LOCKS in sys.modules:
        kind = type(each := left.pop())
        home = str(getattr(each if issubclass(kind, type | FunctionType) else kind, "__module__", ""))
        if home.startswith("multiprocessing.") and hasattr(each, "acquire"):
            return True
        if id(each) not in seen and (home in homes or issubclass(kind, _CONTAINERS)):
            seen.add(id(each))
            left += filter(gc.is_tracked, gc.get_referents(each))
    return False


def _own_modules(packages: set[str]) -> dict[str, dict[str, Any]]:
    """The globals of all modules but libraries: each child may well have its own lock of a progress bar or a pool."""
    libraries = (sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages())
    modules = {name: vars(each) for name, each in [*sys.modules.items()] if type(each) is ModuleType}
    foreign = {name for name, names in modules.items() if (names.get("__file__") or libraries[0]).startswith(libraries)}
    return {name: each for name, each in modules.items() if name not in foreign or name.partition(".")[0] in packages}


def _flush(objects: list[Any]) -> None:
    for each in objects:
        with contextlib.suppress(Exception):  # closed, or the program's own
            if isinstance(each, logging.Handler) or each.writable():
                each.flush()


def flush_files() -> None:
    """An exit handler. Python's exit leaves a file's buffer unwritten if a daemon thread can reach the file."""
    gc.unfreeze()
    _flush(instances(*_FILES))


class Inherited:
    """Make it just before the fork. It empties the buffers, whose content every child would write again."""

    def __init__(self) -> None:
        gc.unfreeze()
        numpy = getattr(sys.modules.get("numpy.random"), "BitGenerator", random.Random)
        self._generators = instances(random.Random, numpy)
        self._files = weakref.WeakSet(instances(*_FILES))
        _flush([*instances(logging.Handler), *self._files])
        gc.freeze()  # a collection would write to every shared page

    def begin(self) -> None:
        """In the child: draw other random numbers, and leave the parent's temporary files and processes alone."""
        for each in self._generators:
            with contextlib.suppress(Exception):  # a subclass that needs a seed
                if isinstance(each, random.Random):
                    each.seed()
                else:
                    each.state = type(each)().state
        if numpy := sys.modules.get("numpy.random"):
            numpy.seed()  # it may keep a normal deviate in stock
        if sqlite := sys.modules.get("sqlite3"):
            with contextlib.suppress(sqlite.Error):
                sqlite.connect(os.devnull).close()  # SQLite seeds its generator anew when a fork opens a file
        for finalizer in [*vars(weakref.finalize)["_registry"]]:
            finalizer.atexit = False
        getattr(sys.modules.get("multiprocessing.process"), "_children", set()).clear()
        if forkserver := sys.modules.get("multiprocessing.forkserver"):
            forkserver._forkserver._forkserver_pid = None  # noqa: SLF001 - so that it starts a server of its own

    def end(self) -> None:
        """In the child: do what Python does at its exit. A fork cannot exit so, since its stack is the parent's."""
        atexit.unregister(flush_files)  # its search would copy all shared pages
        vars(threading)["_shutdown"]()
        atexit._run_exitfuncs()  # noqa: SLF001 - there is no other way
        _flush([*self._files, *instances(*_FILES)])
