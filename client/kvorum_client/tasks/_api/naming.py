"""
The default name of a task: its module and its function.

A script's module has the name under which a worker imports it, however the script was started.
"""

from __future__ import annotations

import inspect
import sys
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

_RUN_PATH: Final = "<run_path>"
_SCRIPTS: Final = frozenset({"__main__", "__mp_main__", _RUN_PATH})
"""What a script's module is called by Python, by a child of `multiprocessing`, and by `runpy.run_path`."""


def name_of(function: Any) -> str:
    """The name under which the function's jobs are stored."""
    module = getattr(function, "__module__", None)
    if module in _SCRIPTS and (script := _script_called(module)) is not None:
        module = importable_name(script) or "__main__"
    return f"{module}.{_own_name(function)}"


def former_name_of(function: Any) -> str:
    """The name that releases before 0.12.0 gave the function in this process, such as ``cProfile.publish``."""
    module = getattr(function, "__module__", None)
    if module == "__main__":
        main = vars(sys.modules[module])
        module = getattr(main.get("__spec__"), "name", None) or importable_name(main) or module
    return f"{module}.{_own_name(function)}"


def importable_name(script: Mapping[str, Any]) -> str | None:
    """The name under which a script with these global variables can be imported."""
    name: str | None = getattr(script.get("__spec__"), "name", None)
    if name is None or name in _SCRIPTS:  # not started with -m
        return inspect.getmodulename(script.get("__file__") or "")
    return name


def _script_called(module: str) -> Mapping[str, Any] | None:
    """
    The global variables of the innermost script of this name. A profiler keeps its script out of `sys.modules`.

    None if `runpy.run_path` has returned: the program has only loaded functions from that file.
    """
    frame = inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__") != module:
        frame = frame.f_back
    if frame is not None:
        return frame.f_globals
    return None if module == _RUN_PATH else vars(sys.modules["__main__"])


def _own_name(function: Any) -> str:
    return getattr(function, "__qualname__", type(function).__name__)
