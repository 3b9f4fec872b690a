"""Builds the machine of the algorithm that the configuration names."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, cast

from kvorum.core.advice import how_to_install
from kvorum.core.algorithms import ALGORITHMS
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from kvorum.core.machine import MachineFactory


def machine_factory(algorithm: str) -> MachineFactory:
    """
    Import an algorithm; only the one in use costs memory and time.

    Raises:
        StartupError: There is no such algorithm here, or its package is not installed.
    """
    known = ALGORITHMS.get(algorithm)
    if known is None:
        msg = f"[consensus] algorithm = {algorithm!r}: this release has {', '.join(sorted(ALGORITHMS))}"
        raise StartupError(msg)
    try:
        return cast("MachineFactory", import_module(known.module).create_machine)
    except ImportError as error:
        msg = f"[consensus] algorithm = {algorithm!r}: {error}; {how_to_install(algorithm)}"
        raise StartupError(msg) from error
