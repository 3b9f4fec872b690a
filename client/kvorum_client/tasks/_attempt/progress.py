"""What a task reports of its progress. It has a key of its own, so that it wakes no waiter and conflicts with none."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import threading
from contextvars import Context, ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.database import AsyncDatabase, KvorumError
from kvorum_client.tasks._stored import schema
from kvorum_client.tasks._stored.store import encode
from kvorum_client.toolkit import Bridge

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client import Transaction
    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._stored.records import Record

BYTES_MAX: Final = 1000
APART_S: Final = 0.5
"""The time between two writes."""

present: Final[ContextVar[Progress | None]] = ContextVar("the progress of a job", default=None)
announce: Final[ContextVar[Callable[[], None] | None]] = ContextVar("tells that a job has progress", default=None)
"""A child sets it: its parent needs to know, to end the job after a crash."""


def report_progress(value: Any) -> None:
    """Set `JobInfo.progress` of the running job to a little JSON. It never waits; outside of a job it does nothing."""
    try:
        stored = json.dumps(value, allow_nan=False).encode()
    except (TypeError, ValueError) as problem:
        msg = f"a job's progress must be JSON: {problem}"
        raise type(problem)(msg) from None
    if len(stored) > BYTES_MAX:
        msg = f"a job's progress may have {BYTES_MAX} bytes, not {len(stored)}"
        raise ValueError(msg)
    if (progress := present.get()) is not None:
        progress.report(stored)


class Progress:
    """That of one attempt. The client's loop writes the latest value, and the attempt's end writes the last."""

    def __init__(self, app: Tasks, record: Record) -> None:
        self.latest = b""
        self._app, self._record, self._pid = app, record, os.getpid()
        self._loop = asyncio.get_running_loop() if isinstance(app.connection.source, AsyncDatabase) else None
        self._first = threading.Lock()
        self._writer: asyncio.Task[None] | None = None
        self._is_over = False

    def report(self, stored: bytes) -> None:
        """From any thread."""
        self.latest = stored
        if self._first.acquire(blocking=False) and not self._is_over and os.getpid() == self._pid:
            self._record["progress"] = True
            if (tell := announce.get()) is not None:
                tell()
            self._loop = self._loop or Bridge(self._app.db).thread.loop
            self._loop.call_soon_threadsafe(self._begin, context=Context())

    def close(self) -> None:
        """Write no more."""
        self._is_over = True
        if self._writer is not None and os.getpid() == self._pid:
            self._writer.get_loop().call_soon_threadsafe(self._writer.cancel)

    def _begin(self) -> None:
        self._writer = asyncio.create_task(self._keep_writing())

    async def _keep_writing(self) -> None:
        written = b""
        while not self._is_over:
            if (stored := self.latest) != written:
                with contextlib.suppress(KvorumError):  # the next turn tries again
                    await self._app.connection.db.client.run(partial(self._write, stored))
                    written = stored
            await asyncio.sleep(APART_S)

    async def _write(self, stored: bytes, tr: Transaction) -> None:
        store, job_id = self._app.store, self._record["id"]
        entry, job = await tr.get_many([store.entry(self._record), schema.JOB.key(store.space, job_id)])
        if entry is None or job is None:  # the attempt has lost its job
            self._is_over = True
            return
        if (marked := store.set_progress(tr, record := json.loads(job), stored)) != record:
            tr.set(schema.JOB.key(store.space, job_id), encode(marked))
