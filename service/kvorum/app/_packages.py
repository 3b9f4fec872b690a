"""What `kvorum check-config` finds out about the optional packages of algorithms and engines."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

from kvorum.core import algorithms, engines
from kvorum.core._advice import how_to_install
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from kvorum.config.settings import Settings


def check_packages(settings: Settings) -> list[str]:
    """
    Import the algorithm and the engine, unless they are the defaults.

    Returns:
        A warning for each missing package. Outside a pod, the node may run from another installation than this check.

    Raises:
        StartupError: The image of this pod lacks a package.
    """
    algorithm, engine = settings.consensus.algorithm, settings.database.engine
    missing = []
    if algorithm != algorithms.DEFAULT:
        missing += _try_import("[consensus] algorithm", algorithm, algorithms.ALGORITHMS[algorithm].module)
    if engine != engines.DEFAULT:
        missing += _try_import("[database] engine", engine, engines.ENGINES[engine])
    if missing and settings.pod is not None:
        raise StartupError("\n".join(missing))
    return missing


def _try_import(setting: str, name: str, module: str) -> list[str]:
    try:
        import_module(module)
    except ImportError as error:
        return [f"{setting} = {name!r} is not installed ({error}), so no node can start here: {how_to_install(name)}"]
    return []
