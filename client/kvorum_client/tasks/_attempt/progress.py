"""What a task reports of its progress. It has a key of its own, so that it wakes no waiter and conflicts with none."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import threading
from contextvars import Context, ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.database import AsyncDatabase, KvorumError
from kvorum_client.database.values.codecs import check_dict_keys
from kvorum_client.tasks._logging import failures
from kvorum_client.tasks._stored import steps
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
announce: Final[ContextVar[Callable[[Record], None] | None]] = ContextVar("tells of a job's new fields", default=None)
"""A child sets it: its parent ends the job from a copy of the record, also after a crash."""

log: Final = logging.getLogger("kvorum")


def report_progress(value: Any) -> None:
    """
    Report the running job's progress, which appears as `JobInfo.progress`. The call never blocks.

    ``value`` must fit into 1,000 bytes of JSON in UTF-8. In a job, an invalid value is skipped with a warning. Only
    outside of jobs and workers does an invalid value raise TypeError or ValueError.

    The worker stores the latest value twice a second, and the last value when the attempt ends. Progress is not part of
    the task's transaction, so it shows before the commit.

    The progress is None until the first report. The last stored value stays until a later attempt reports, also after a
    crash, a timeout or a cancel. `JobHandle.retry` of a finished job clears the value.

    Nothing is stored where `current_job` returns None, as in a thread that the task has started.
    """
    progress = present.get()
    try:
        stored = _encoded(value)
    except (TypeError, ValueError) as problem:
        if progress is not None:
            progress.skip(problem)
        elif failures.served is None:
            raise
    else:
        if progress is not None:
            progress.report(stored)


def note(record: Record, fields: Record) -> None:
    """Add fields to a running job, for whichever process stores its end."""
    record.update(fields)
    if (tell := announce.get()) is not None:
        tell(fields)


def _encoded(value: Any) -> bytes:
    try:
        stored = json.dumps(value, allow_nan=False, ensure_ascii=False, skipkeys=True).encode(errors="backslashreplace")
        check_dict_keys(value)  # also refuses the skipped ones
    except (TypeError, ValueError, RuntimeError) as problem:  # the last: too deep, or changed by another thread
        msg = f"a job's progress must be JSON: {problem}"
        raise (TypeError if isinstance(problem, TypeError) else ValueError)(msg) from None
    if len(stored) > BYTES_MAX:
        msg = f"a job's progress may have {BYTES_MAX} bytes, not {len(stored)}"
        raise ValueError(msg)
    return stored


class Progress:
    """That of one attempt. The client's loop writes the latest value, and the attempt's end writes the last."""

    def __init__(self, app: Tasks, record: Record) -> None:
        self.latest = b""
        self._app, self._record, self._pid = app, record, os.getpid()
        self._loop = asyncio.get_running_loop() if isinstance(app.connection.source, AsyncDatabase) else None
        self._first = threading.Lock()
        self._writer: asyncio.Task[None] | None = None
        self._is_over = self._has_warned = False

    def skip(self, problem: Exception) -> None:
        """Warn of the first unfit report."""
        if not self._has_warned:
            self._has_warned = True
            log.warning("a report of job %s of %s is skipped: %s", self._record["id"], self._record["task"], problem)

    def report(self, stored: bytes) -> None:
        """From any thread."""
        self.latest = stored
        if self._first.acquire(blocking=False) and not self._is_over and os.getpid() == self._pid:
            note(self._record, {"progress": True})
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
        if await steps.amend(self._app.store, tr, self._record, {"progress": True}):
            self._app.store.set_progress(tr, self._record, stored)
        else:
            self._is_over = True
