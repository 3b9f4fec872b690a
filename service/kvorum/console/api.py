"""Passes each request of the page to the function that answers it, and turns errors into words."""

from __future__ import annotations

import asyncio
import zlib
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import structlog

from kvorum.console import caches, coordination, edits, history, keys, schedules, search, space, tables, tasks, top
from kvorum.console.cluster import ClusterViews
from kvorum.console.question import Question
from kvorum.console.source import BUSY, RefusedError
from kvorum_client._connections.connection import ConnectionLostError
from kvorum_client._connections.own_name import PART
from kvorum_client.errors import (
    ClientClosedError,
    KvorumError,
    OutcomeUnknownError,
    PermissionDeniedError,
    UnavailableError,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.console.source import Source, Span, Visitor

    Answer = Callable[[Question], Awaitable[dict[str, Any]]]

RUNNING_MAX: Final = 6
"""Requests for data that are worked on together; each can hold a reply of 8 MiB."""
TURN_S: Final = 5.0
"""How long others wait for them: a change must not be made after its page has given up."""

log = structlog.get_logger("kvorum.audit")


async def _session(question: Question) -> dict[str, Any]:
    return {"user": question.session.user}


async def _readable(question: Question) -> dict[str, Any]:
    """A mark of what may be read of a key or a folder. Only a read shows whether that is anything."""
    spans = await question.spans(_edited(question, "key" if question.text("key") else "folder"), question.family)
    await question.inspector.count(*spans[0], await question.version(), 1)
    return {"mark": zlib.crc32(repr(spans).encode())}


READS: Final[dict[str, Answer]] = {
    "session": _session,
    "readable": _readable,
    "keys": keys.page,
    "search": search.search,
    "key": keys.key,
    "table": tables.page,
    "count": keys.count,
    "size": keys.size,
    "space": space.measure,
    "top": top.look,
    "changes": history.changes,
    "history": history.earlier_values,
    "earlier": history.earlier_value,
    "locks": coordination.locks,
    "leases": coordination.leases,
    "find-queues": coordination.find_queues,
    "queue": coordination.queue,
    "dead-letters": coordination.dead_letters,
    "task-queues": tasks.queues,
    "task-totals": tasks.by_task,
    "count-jobs": tasks.count,
    "jobs": tasks.jobs,
    "job": tasks.job,
    "followers": tasks.followers,
    "workers": tasks.workers,
    "schedules": schedules.listing,
}
WRITES: Final[dict[str, Answer]] = {
    "create": edits.create,
    "save": edits.save,
    "put-back": edits.put_back,
    "expire": edits.expire,
    "delete": edits.delete,
    "clear": edits.clear,
    "retry": coordination.retry,
    "discard": coordination.discard,
    "retry-jobs": tasks.retry,
    "cancel-jobs": tasks.cancel,
    "discard-jobs": tasks.discard,
    "pause": tasks.pause,
    "pause-schedule": schedules.pause,
    "run-schedule": schedules.run,
    "forget-schedule": schedules.delete,
}
EDITED: Final = {
    "key": "key",
    "keys": "folder",
    "dead-letters": "queue",
    **dict.fromkeys(("task-queues", "task-totals", "jobs", "job", "workers", "schedules"), "app"),
}
"""The reads whose views have the switch for edits, and the argument that names the keys which those would change."""


class Api:
    """The console's API: passes each request of the page to its handler, and turns errors into messages."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._cluster = ClusterViews(source)
        self._running = asyncio.Semaphore(RUNNING_MAX)

    async def answer(self, name: str, arguments: dict[str, Any], visitor: Visitor) -> dict[str, Any]:
        """Answer a request that the source has admitted; raises RefusedError."""
        PART.set("kvorum console")
        if name == "log-out":
            self._cluster.log_out(visitor)
            self._source.log_out(visitor)
            return {}
        if name == "cluster":
            view = await self._cluster.of(visitor)
            return await view.current()
        if name == "caches":
            return await caches.listing(self._source, await self._cluster.of(visitor))
        return await self._answer_in_session(name, arguments, visitor)

    async def _answer_in_session(self, name: str, arguments: dict[str, Any], visitor: Visitor) -> dict[str, Any]:
        function = READS.get(name) or WRITES.get(name)
        if function is None:
            raise RefusedError("invalid", "The console has no such request; reload the page.")
        try:
            session = await self._source.session(visitor)
            await self._turn()
            try:
                question = Question(self._source, visitor, session, arguments)
                if name in WRITES and self._source.has_login:
                    return await _audited(name, function, question, visitor)
                return await function(question) | await _writable(name, question)
            finally:
                self._running.release()
        except KvorumError as problem:
            if problem.code == "UNAUTHENTICATED" and self._source.has_login:
                raise RefusedError("login", "This needs the permissions of a user. Log in with a token.") from None
            raise _refusal(problem, is_embedded=self._source.is_embedded) from None

    async def _turn(self) -> None:
        try:
            async with asyncio.timeout(TURN_S):
                await self._running.acquire()
        except TimeoutError:
            raise RefusedError("busy", BUSY) from None

    async def close(self) -> None:
        """Close all clients."""
        await self._cluster.close()
        await self._source.close()


def _edited(question: Question, argument: str) -> Span:
    """The keys that an argument names."""
    if argument == "key":
        return question.key(), question.key() + b"\0"
    return question.folder(question.text(argument)).span


async def _writable(name: str, question: Question) -> dict[str, str]:
    return {"writable": await question.writable(_edited(question, EDITED[name]))} if name in EDITED else {}


async def _audited(name: str, function: Answer, question: Question, visitor: Visitor) -> dict[str, Any]:
    """Log a change that was made, or may have been. Whoever reads logs need not have the right to read keys."""
    note = partial(log.info, "console", action=name, user=question.session.user or "nobody", peer=visitor.address)
    try:
        answer = await function(question)
    except OutcomeUnknownError:
        note(outcome="unknown")
        raise
    note(outcome="done")
    return answer


def _refusal(problem: KvorumError, *, is_embedded: bool) -> RefusedError:
    text = str(problem).removeprefix(f"{problem.code} from {problem.endpoint}: ")
    if isinstance(problem, PermissionDeniedError):
        return RefusedError("denied", f"Not allowed: {text}")
    if isinstance(problem, OutcomeUnknownError):
        return RefusedError("unknown", "The cluster did not say whether this was done. Look before you try again.")
    if problem.code == "NOT_LEADER":
        return RefusedError("unavailable", "This node passes no changes on. Make them in the console of the leader.")
    if isinstance(problem, UnavailableError | ClientClosedError | ConnectionLostError):
        outage = "The cluster could not serve this request; it may have had no quorum."
        return RefusedError("unavailable", f"The database did not answer: {text}" if is_embedded else outage)
    return RefusedError("invalid", text)
