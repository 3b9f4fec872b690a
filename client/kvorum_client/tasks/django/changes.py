"""A change of a schedule, a job or a queue that waits for the SQL commit."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from kvorum_client.database import outside_transaction
from kvorum_client.tasks import at_once
from kvorum_client.tasks._api.handles import JobHandle
from kvorum_client.tasks._stored.stored_schedules import ScheduleNotFoundError
from kvorum_client.tasks.django import sql

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client import Transaction
    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._stored.store import Store


class Change[T]:
    """A change that waits for the SQL commit. Its answer or error comes at once, from a trial that is rolled back."""

    def __init__(self, app: Tasks, step: Callable[..., Awaitable[T]]) -> None:
        given = getattr(step, "keywords", {})
        self._app, self.step, self.subject = app, step, (app, given.get("name"), given.get("job_id"))
        self._earlier = [
            each.step for each in sql.waiting() if isinstance(each, Change) and each.subject == self.subject
        ]
        self.answer = self._make(self._trial)

    def _make(self, step: Callable[..., Awaitable[T]]) -> T:
        with outside_transaction():
            return self._app._at_once(step)  # noqa: SLF001 - of this package

    async def _trial(self, store: Store, tr: Transaction) -> Any:
        for step in self._earlier:
            await step(store, tr)
        answer = await self.step(store, tr)
        tr.cancel()
        return answer

    def __call__(self) -> None:
        """Make the change. If its schedule has gone meanwhile, an error would only drop Django's later callbacks."""
        with contextlib.suppress(ScheduleNotFoundError):
            made = at_once.then_run(self._app, lambda: self._make(self.step))
            if isinstance(self.answer, JobHandle) and isinstance(made, JobHandle):
                self.answer.id = made.id
