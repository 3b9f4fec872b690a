"""
The stores of a data directory: the current one, and one that is being built from a snapshot.

A new store has a directory of its own, which is never renamed: RocksDB opens files by path, and a scan may keep the old
store open for a while. A file names the directory that is the current store (`DataDirectory.set_store`).
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final, cast

from kvorum.core.errors import OutOfSpaceError, StorageFailedError

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from kvorum.core.ports import StorageEngine
    from kvorum.core.snapshot import Manifest
    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.engines import Engine

READERS_POLL_S: Final = 0.1


class StagedStores:
    """Implements `core.ports.StagingArea`, and owns the open engine."""

    def __init__(self, directory: DataDirectory, open_engine: Callable[[Path], StorageEngine]) -> None:
        """
        Open the current store.

        Args:
            directory: The data directory, locked by this process.
            open_engine: Opens a directory as a storage engine.

        Raises:
            StorageFailedError: It cannot be opened.
        """
        self.engine = open_engine(directory.store_route())
        self._directory = directory
        self._open_engine = open_engine
        self._staged: StorageEngine | None = None
        self._path: Path | None = None
        self._old: StorageEngine | None = None
        self._old_path = directory.state_path
        self._deletions: set[asyncio.Task[None]] = set()

    @property
    def has_other_store(self) -> bool:
        """Whether a new store is being built, or a replaced one is still on the disk."""
        return self._path is not None or bool(self._deletions)

    async def begin(self) -> StorageEngine:
        """Create an empty store in a new directory."""
        await self.abandon()
        self._path = await asyncio.to_thread(self._directory.new_store_path)
        try:
            route = await asyncio.to_thread(self._directory.store_route, self._path)
            self._staged = await asyncio.to_thread(self._open_engine, route)
        except StorageFailedError:
            await self._delete(self._path)  # or each attempt on a full disk would leave a directory
            self._path = None
            raise
        return self._staged

    async def seal(self) -> None:
        """Flush the new store."""
        assert self._staged is not None
        await asyncio.to_thread(self._staged.flush)

    async def commit(self, manifest: Manifest | None) -> None:
        """Make the new store the current one. Without a manifest, the log stays as it is."""
        assert self._staged is not None
        assert self._path is not None
        self._old_path = self._directory.state_path
        await asyncio.to_thread(self._directory.set_store, self._path, manifest)
        self._old, self.engine, self._staged = self.engine, self._staged, None

    async def settle(self) -> None:
        """Record that the log continues after the snapshot; close the old store, and delete it once it is unread."""
        assert self._path is not None
        await asyncio.to_thread(self._directory.set_store, self._path, None)
        old, self._old = cast("Engine", self._old), None
        with contextlib.suppress(StorageFailedError):  # the old store is not needed any more, and may be damaged
            await asyncio.to_thread(old.close)
        deletion = asyncio.get_running_loop().create_task(self._delete_when_unread(old, self._old_path))
        self._deletions.add(deletion)
        deletion.add_done_callback(self._deletions.discard)
        self._path = None
        if not old.views:
            await deletion

    async def _delete_when_unread(self, old: Engine, path: Path) -> None:
        # Safety: RocksDB opens a table only when a view reaches it. A backup would break off, or miss rows.
        while old.views:  # noqa: ASYNC110 - rare
            await asyncio.sleep(READERS_POLL_S)
        await self._delete(path)

    async def _delete(self, path: Path) -> None:
        with contextlib.suppress(OSError):  # the next start tries again
            await asyncio.to_thread(self._directory.remove_store, path)

    async def abandon(self) -> None:
        """Close and delete the new store."""
        staged, self._staged = self._staged, None
        if staged is not None:
            assert self._path is not None
            # On a full disk closing may fail, because RocksDB flushes first; that data is not needed.
            with contextlib.suppress(StorageFailedError):
                await asyncio.to_thread(staged.close)
            await self._delete(self._path)
            self._path = None

    def close(self) -> None:
        """
        Close all engines; the next start deletes the other stores.

        On a full disk, data that cannot be flushed is dropped: the log still has it.

        Raises:
            DirectoryLostError: The directory was deleted, moved or replaced. The engines are closed all the same.
        """
        for deletion in self._deletions:
            deletion.cancel()
        engines = self.engine, self._old, self._staged
        self._staged = self._old = None
        with contextlib.ExitStack() as closing:
            for engine in filter(None, engines):
                closing.enter_context(contextlib.suppress(OutOfSpaceError))
                closing.callback(engine.close)
            self._directory.pin.check()  # Safety: closing flushes, and must not do so into files that were replaced
