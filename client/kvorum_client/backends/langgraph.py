"""
A checkpointer for LangGraph, for ``invoke`` and ``ainvoke`` alike.

```python
graph = builder.compile(checkpointer=KvorumSaver("file:./app-data"))
```
"""

from __future__ import annotations

import contextlib
import secrets
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from kvorum_client.backends.connection import Connection, Source
from kvorum_client.backends.extras import extra
from kvorum_client.toolkit import next_of, on_loop

with extra("langgraph"):
    from langgraph.checkpoint.base import BaseCheckpointSaver

    from kvorum_client.backends.checkpoints import Checkpoints

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Mapping, Sequence

    from langchain_core.runnables import RunnableConfig
    from langgraph.checkpoint.base import (
        ChannelVersions,
        Checkpoint,
        CheckpointMetadata,
        CheckpointTuple,
        SerializerProtocol,
    )

    from kvorum_client.backends.checkpoints import Horizons
    from kvorum_client.backends.values import Values
    from kvorum_client.database import AsyncLock
    from kvorum_client.toolkit import Seconds

__all__ = ["KvorumSaver"]

_held: ContextVar[Mapping[tuple[Connection, str], AsyncLock]] = ContextVar("held")
"""The locks around this run, by saver and thread. LangGraph copies the context to where it saves."""


async def _acquire(lock: AsyncLock, thread: str) -> None:
    if not await on_loop(lock.acquire()):
        msg = f"another run has the thread {thread!r}"
        raise TimeoutError(msg)


async def _release(lock: AsyncLock) -> None:
    """On the loop, so that it also finds a lock that was granted while its caller was interrupted."""

    async def release() -> None:
        if lock.token:
            await lock.release()

    await on_loop(release())


class KvorumSaver(BaseCheckpointSaver[str]):
    """
    A LangGraph checkpointer that stores the checkpoints of threads in kvorum. It implements `BaseCheckpointSaver`.

    Args:
        db: A URL or an open database; by default the URL in KVORUM_URL.
        serde: The serializer for values; by default LangGraph's.
    """

    def __init__(self, db: Source = None, *, serde: SerializerProtocol | None = None) -> None:
        super().__init__(serde=serde)
        self._connection = connection = Connection(db)
        connection.open()
        self._run, self._arun = connection.run, connection.arun
        self._horizons: Horizons = {}

    @property
    def _values(self) -> Values:
        return self._connection.values("langgraph")

    @property
    def _logic(self) -> Checkpoints:
        """Made for each call: LangGraph copies a saver to give it another ``serde``."""
        locks = {thread: lock for (of, thread), lock in _held.get({}).items() if of is self._connection}
        return Checkpoints(self._values, self.serde, locks, self._horizons)

    def get_next_version(self, current: str | int | None, channel: None = None) -> str:  # noqa: ARG002 - deprecated
        """Return a channel version above ``current``, which no other branch of the thread has."""
        return f"{int(str(current or 0).partition('.')[0]) + 1:012}.{secrets.token_hex(8)}"

    # --- one run at a time --------------------------------------------------------------------------------------------

    @contextlib.contextmanager
    def lock(self, thread_id: str, *, timeout: Seconds | None = None, ttl: Seconds = 10.0) -> Iterator[None]:
        """
        Lock a graph's thread across all processes for the duration of the block.

        If the lock is lost, saving a checkpoint raises LeaseLostError.

        Args:
            thread_id: The id of the graph's thread.
            timeout: Seconds to wait for the lock before TimeoutError is raised. 0 does not wait; None waits forever.
            ttl: Seconds after which the lock of a dead process is released.
        """
        with self._noted(str(thread_id), timeout, ttl) as lock:
            try:
                self._run(_acquire(lock, thread_id))
                yield
            finally:
                self._run(_release(lock))

    @contextlib.asynccontextmanager
    async def alock(
        self, thread_id: str, *, timeout: Seconds | None = None, ttl: Seconds = 10.0
    ) -> AsyncIterator[None]:
        """Lock a graph's thread across all processes for the duration of the block. Async version of `lock`."""
        with self._noted(str(thread_id), timeout, ttl) as lock:
            try:
                await self._arun(_acquire(lock, thread_id))
                yield
            finally:
                await self._connection.clean_up(_release(lock))

    @contextlib.contextmanager
    def _noted(self, thread: str, timeout: Seconds | None, ttl: Seconds) -> Iterator[AsyncLock]:
        lock = self._values.db.lock(thread, timeout=timeout, ttl=ttl)
        before = _held.get({})
        _held.set({**before, (self._connection, thread): lock})
        try:
            yield lock
        finally:
            _held.set(before)  # a reset would fail in a generator that ends in another context

    # --- blocking -----------------------------------------------------------------------------------------------------

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """Return the checkpoint that ``config`` names, or else the thread's latest."""
        return self._run(self._logic.get(config))

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002 - LangGraph's name
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        """Iterate over the matching checkpoints, newest first."""
        search = self._logic.search(config, filter or {}, before, limit)
        while (found := self._run(next_of(search))) is not None:
            yield found

    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Save a checkpoint, in one commit."""
        return self._run(self._logic.put(config, checkpoint, metadata, new_versions))

    def put_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        """Save the writes of a task, in one commit."""
        self._run(self._logic.put_writes(config, writes, task_id, task_path))

    def delete_thread(self, thread_id: str) -> None:
        """Delete a thread."""
        self._run(self._logic.delete(thread_id))

    def delete_for_runs(self, run_ids: Sequence[str]) -> None:
        """
        Delete the checkpoints of these runs. This scans the checkpoints of all threads.

        Raises ValueError, and deletes nothing, if another run rebuilds a ``DeltaChannel`` from the writes of these.
        """
        self._run(self._logic.delete_runs(run_ids))

    def copy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        """Copy a thread, in several commits."""
        self._run(self._logic.copy(source_thread_id, target_thread_id))

    def prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        """Delete the checkpoints that the threads' latest state does not need. ``strategy="delete"`` deletes all."""
        self._run(self._logic.prune(thread_ids, strategy))

    # --- async --------------------------------------------------------------------------------------------------------

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        """Return the checkpoint that ``config`` names, or else the thread's latest. Async version of `get_tuple`."""
        return await self._arun(self._logic.get(config))

    async def alist(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002 - LangGraph's name
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        """Iterate over the matching checkpoints, newest first. Async version of `list`."""
        search = self._logic.search(config, filter or {}, before, limit)
        while (found := await self._arun(next_of(search))) is not None:
            yield found

    async def aput(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Save a checkpoint, in one commit. Async version of `put`."""
        return await self._arun(self._logic.put(config, checkpoint, metadata, new_versions))

    async def aput_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        """Save the writes of a task, in one commit. Async version of `put_writes`."""
        await self._arun(self._logic.put_writes(config, writes, task_id, task_path))

    async def adelete_thread(self, thread_id: str) -> None:
        """Delete a thread. Async version of `delete_thread`."""
        await self._arun(self._logic.delete(thread_id))

    async def adelete_for_runs(self, run_ids: Sequence[str]) -> None:
        """Delete the checkpoints of these runs. Async version of `delete_for_runs`."""
        await self._arun(self._logic.delete_runs(run_ids))

    async def acopy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        """Copy a thread, in several commits. Async version of `copy_thread`."""
        await self._arun(self._logic.copy(source_thread_id, target_thread_id))

    async def aprune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        """Delete the checkpoints that the threads' latest state does not need. Async version of `prune`."""
        await self._arun(self._logic.prune(thread_ids, strategy))
