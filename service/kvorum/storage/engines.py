"""Opens a store with the engine that wrote it."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Protocol, Self, cast

from kvorum.core.advice import how_to_install
from kvorum.core.engines import DEFAULT, ENGINES
from kvorum.core.errors import StartupError
from kvorum.core.ports import StorageEngine
from kvorum_idl.extras import advice

if TYPE_CHECKING:
    from collections.abc import Generator
    from pathlib import Path
    from weakref import WeakSet

    from kvorum.core.ports import OwnedView
    from kvorum.storage.rocksdb import EngineTuning


class Engine(StorageEngine, Protocol):
    """What an engine offers beside the port."""

    views: WeakSet[OwnedView]
    """The views that are not dropped yet. They need the store's files, even after `close`."""

    @classmethod
    def open(cls, path: Path, tuning: EngineTuning | None = None) -> Self:
        """
        Open a directory, creating it if it is missing.

        Raises:
            OutOfSpaceError: The disk is full.
            StorageFailedError: It cannot be created, is damaged, or another process has it open.
        """
        ...

    @property
    def path(self) -> Path:
        """The directory, as it was given to `open`."""
        ...

    def table_ends(self) -> list[tuple[bytes, int]]:
        """The last key and the size of each table in use."""
        ...

    def property_text(self, name: str) -> str | None:
        """A property of RocksDB; from any thread."""
        ...

    def table_sizes(self) -> dict[int, int]:
        """The size of each table in use, by the table's number; from any thread."""
        ...

    def uncached_snapshot(self) -> OwnedView:
        """As `snapshot`, but it fills no cache, if the binding allows that."""
        ...

    def empty_cache(self) -> Generator[None]:
        """Have the next read of each block go to its file, if the binding allows that; in short steps."""
        ...

    def copy_to(self, path: Path) -> None:
        """Copy all data to a new directory; raises like `open`."""
        ...


def open_engine(name: str, path: Path, tuning: EngineTuning | None = None) -> Engine:
    """
    Open a store.

    Args:
        name: One of `core.engines.ENGINES`.
        path: Its directory, created if it is missing.
        tuning: Sizes and numbers.

    Raises:
        OutOfSpaceError: The disk is full.
        StartupError: This engine is not installed.
        StorageFailedError: The directory cannot be created, is damaged, or another process has it open.
    """
    try:
        engine = cast("type[Engine]", import_module(ENGINES[name]).Engine)
    except ImportError as error:
        lack = advice("a data directory", (name,), "server") if name == DEFAULT else None
        msg = lack or f"[database] engine = {name!r} is not installed ({error}): {how_to_install(name)}"
        raise StartupError(msg) from error
    return engine.open(path, tuning)
