"""Calls to the broker's database. In a worker they wait through an outage; elsewhere they fail at the URL's timeout."""

from __future__ import annotations

import asyncio
import functools
import logging
import shlex
from typing import TYPE_CHECKING, Any, Final, Literal

from celery.exceptions import SoftTimeLimitExceeded
from kombu.exceptions import OperationalError

from kvorum_client import InvalidRequestError, KvorumError, PermissionDeniedError
from kvorum_client._base.outage import Outage
from kvorum_client._base.reserve import Reserved
from kvorum_client.celery import _urls
from kvorum_client.celery._insides import sends_successors, workers
from kvorum_client.celery.stored import PAGE, Entry, Store
from kvorum_client.database import Database, Subspace
from kvorum_client.toolkit import Bridge, sleep
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterable

type Part = Literal["work", "acks"] | None
"""Of the reserve of a full store. All that keeps a consumer going counts as acks."""
log: Final = logging.getLogger("kvorum")


def part_for_work() -> Part:
    """A task must be able to end. What other programs send would only add to the backlog."""
    return "work" if workers() else None


def worker_waits(outage: Outage, problem: KvorumError) -> bool:
    """A worker also waits for a login or a grant: it would otherwise fail one task after another."""
    return outage.waits_out(problem) or isinstance(problem, PermissionDeniedError)


class Link:
    """One process's way to the keys of one application."""

    def __init__(self, db: Database, url: str, prefix: str, process: int) -> None:
        self.url, self.process, self.bridge, self.client = url, process, Bridge(db), db.db.client
        path = db.db.space.prefix.removesuffix(pack((_urls.SUBSPACE,)))
        self.space = Subspace((prefix, _urls.SUBSPACE) if prefix else (_urls.SUBSPACE,), path)
        self.soon = self.bridge.thread.loop.call_soon_threadsafe
        self.outage = Outage(self.client, "Celery's broker waits for kvorum: %s")
        self.has_answered = False
        self.page = PAGE
        """The most messages that a consumer's commit settles, claims or returns."""

    def shrinks(self) -> bool:
        """After a commit that was too large for the cluster's limits: whether the next one will be smaller."""
        before, self.page = self.page, max(self.page // 2, 1)
        return self.page < before

    def run[T](self, work: Coroutine[Any, Any, T], *, on_loop: bool = False) -> T:
        """Run a coroutine for kombu, which does not repeat a call after an OperationalError."""
        try:
            return (self.bridge.call if on_loop else self.bridge.run)(work)
        except InvalidRequestError:
            raise
        except KvorumError as problem:
            doubt = "" if problem.outcome_known else " (the write may have taken effect)"
            raise OperationalError(f"kvorum: {problem}{doubt}") from problem  # noqa: EM102, TRY003

    def call[T](
        self, body: Callable[[Store], Awaitable[T]], timeout_s: float | None = None, *, part: Part = "acks"
    ) -> T:
        """Run a transaction for kombu. A soft time limit does not fail a task that has returned."""
        while True:
            try:
                return self.run(self.transact(body, wait=bool(workers()), part=part, timeout_s=timeout_s))
            except SoftTimeLimitExceeded:
                if not sends_successors():
                    raise

    async def transact[T](
        self,
        body: Callable[[Store], Awaitable[T]],
        *,
        wait: bool = False,
        part: Part = "acks",
        outage: Outage | None = None,
        **options: Any,
    ) -> T:
        """Run a transaction. With ``wait``, it outlasts an outage, a full store and a refused login."""
        while True:
            try:
                with Reserved(part):
                    return await self.client.run(lambda tr: body(Store(self.space, tr)), **options)
            except KvorumError as problem:
                outage = outage or self.outage
                if not wait or not worker_waits(outage, problem):
                    raise
                await sleep(outage.pause_s(problem))

    def start(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        """Run a coroutine in the background. Returns the function that ends it."""

        async def begun() -> asyncio.Task[None]:
            return background(work)

        return functools.partial(self.soon, self.bridge.call(begun()).cancel)


def log_dead_letters(given_back: Iterable[Entry | None]) -> None:
    """Called after the commit, so that each is logged once."""
    for each in given_back:
        if each and each.cause:
            text = "set aside the message %s[%s]: %s. List it with `kvorum queue dead %s --celery --url URL`"
            log.error(text, each.task, each.task_id, each.cause, shlex.quote(each.place[0]))


def background(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Make a task, which its maker keeps and cancels. What it raises is logged."""

    def ended(task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (problem := task.exception()):
            log.error("a part of Celery's broker has stopped", exc_info=problem)

    task = asyncio.create_task(work)
    task.add_done_callback(ended)
    return task


link_to: Final = functools.cache(Link)
