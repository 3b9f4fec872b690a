"""What tasks need of Django's SQL connections: working ones, and word of their commits."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
from typing import TYPE_CHECKING, Any

from asgiref.sync import AsyncToSync, ThreadSensitiveContext, sync_to_async
from django.db import connections, transaction

from kvorum_client.tasks import at_once

if TYPE_CHECKING:
    from collections.abc import Callable


def _of_test(block: Any) -> bool:
    """Whether an atomic block is the one around a ``TestCase``, which never commits."""
    return getattr(block, "_from_testcase", False)


def _connections() -> list[Any]:
    """This thread's SQL connections that may be closed. An eager job may run inside any atomic block of its caller."""
    is_kept = bool if at_once.is_on else _of_test
    return [each for each in connections.all(initialized_only=True) if not any(map(is_kept, each.atomic_blocks))]


def _close_broken() -> None:
    """A request may fail on a connection that the server has ended meanwhile, and be repeated. A job may not."""
    for each in _connections():
        if each.connection is not None and not each.is_usable():
            each.close()
    _close_old()


def _close_old() -> None:
    for each in _connections():
        each.close_if_unusable_or_obsolete()


def _close_all() -> None:
    for each in _connections():
        each.close()


def renewing(function: Callable[..., Any]) -> Callable[..., Any]:
    """Give each call the connections that a request has: under WSGI if it blocks, and else under ASGI."""

    def blocking(*args: Any, **kwargs: Any) -> Any:
        _close_broken()
        try:
            return function(*args, **kwargs)
        finally:
            _close_old()

    async def in_own_thread(*args: Any, **kwargs: Any) -> Any:
        is_in_test = asyncio.get_running_loop() in AsyncToSync.loop_thread_executors  # whose thread has its transaction
        async with contextlib.nullcontext() if is_in_test else ThreadSensitiveContext():
            try:
                return await function(*args, **kwargs)
            finally:
                await sync_to_async(_close_all)()

    return functools.wraps(function)(in_own_thread if inspect.iscoroutinefunction(function) else blocking)


def close_before_fork() -> None:
    """Two processes on one connection would get each other's answers."""
    for each in connections.all(initialized_only=True):
        each.close()
        if hasattr(each, "close_pool"):
            each.close_pool()


class OnCommit:
    """A callback for the commit of one database; the last of those that share ``pending`` runs the action."""

    def __init__(self, alias: str, pending: set[str], action: Callable[[], None]) -> None:
        self._alias, self.pending, self.action = alias, pending, action

    def __call__(self) -> None:
        """A second call does nothing."""
        if self._alias in self.pending:
            self.pending.remove(self._alias)
            if not self.pending:
                self.action()


def _commit_in_test(*, unfinished: bool) -> None:
    """Do what waits for a commit that a ``TestCase`` never makes; if not ``unfinished``, only outside other blocks."""
    for each in connections.all(initialized_only=True):
        if unfinished or (each.atomic_blocks and all(map(_of_test, each.atomic_blocks)) and not each.needs_rollback):
            for _, callback, _ in [*each.run_on_commit]:
                if isinstance(callback, OnCommit):
                    callback()


def _committing(leave: Callable[..., None]) -> Callable[..., None]:
    """For the eager mode: inside a ``TestCase``, the end of the outermost ``atomic`` stands for the commit."""

    def leave_and_commit(*arguments: Any) -> None:
        leave(*arguments)
        _commit_in_test(unfinished=False)

    return leave_and_commit


at_once.wrappings.append((transaction.Atomic, "__exit__", _committing))


def in_transaction() -> list[Any]:
    """The connections of this thread that have an open transaction."""
    return [each for each in connections.all(initialized_only=True) if not all(map(_of_test, each.atomic_blocks))]


def waiting() -> list[Callable[[], None]]:
    """The actions that `after_commit` has put off, in their order."""
    callbacks = (callback for each in in_transaction() for _, callback, _ in each.run_on_commit)
    return [*dict.fromkeys(each.action for each in callbacks if isinstance(each, OnCommit) and each.pending)]


def after_commit(action: Callable[[], None]) -> None:
    """Run it once all SQL transactions of this thread have committed."""
    busy = in_transaction()
    pending = {each.alias for each in busy}
    for each in busy:
        each.on_commit(OnCommit(each.alias, pending, action))
