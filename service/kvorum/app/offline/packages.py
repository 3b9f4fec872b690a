"""What `kvorum check-config` finds out about the optional packages of algorithms and engines."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

from kvorum.core import algorithms, engines
from kvorum.core.advice import how_to_install

if TYPE_CHECKING:
    from kvorum.config.settings import Settings


def check_packages(settings: Settings) -> list[str]:
    """
    Import the algorithm and the engine, unless they are the defaults.

    Returns:
        A warning for each missing package. It is no error, because the node may have packages that this check lacks:
        the chart mounts `extraVolumeMounts` only into the node's container.
    """
    algorithm, engine = settings.consensus.algorithm, settings.database.engine
    missing = []
    if algorithm != algorithms.DEFAULT:
        missing += _try_import("[consensus] algorithm", algorithm, algorithms.ALGORITHMS[algorithm].module)
    if engine != engines.DEFAULT:
        missing += _try_import("[database] engine", engine, engines.ENGINES[engine])
    return missing


def _try_import(setting: str, name: str, module: str) -> list[str]:
    try:
        import_module(module)
    except ImportError as error:
        return [f"{setting} = {name!r} is not installed ({error}), so no node can start here: {how_to_install(name)}"]
    return []
