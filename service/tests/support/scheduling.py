"""The pytest plugin that decides in which order tests run, and on which worker."""

from __future__ import annotations

import gc
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
    """Long tests first, so that no worker ends alone; within each kind the order stays random."""
    yield
    items.sort(key=lambda item: [not item.get_closest_marker(name) for name in ("process", "slow")])


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Let one garbage collection walk the million objects of modules and tests, and spare all others."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()
