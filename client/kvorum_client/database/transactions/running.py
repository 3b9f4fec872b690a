"""The transaction whose function is running. Calls that would outlive its rollback, such as an enqueue, join it."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import threading
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NoReturn

from kvorum_client._base.inline import here
from kvorum_client.errors import TransactionClosedError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

WAY_OUT: Final = "to act whether or not a running transaction commits, write `with kvorum.outside_transaction():`"


@dataclass(slots=True)
class _Call:
    """One call of a transaction's function. The tasks and threads that inherit its context may outlive it."""

    tr: Any
    owner: asyncio.Task[Any] | int | None
    """The function's task, or its thread; None for `outside_transaction`, which holds for all heirs and for good."""
    outer: _Call | None
    has_raised: bool = False


_present: Final[ContextVar[_Call | None]] = ContextVar("the call of a transaction's function", default=None)


def _innermost(call: _Call | None) -> _Call | None:
    """The nearest call that has not ended."""
    while call is not None and call.tr is None and call.owner is not None:
        call = call.outer
    return call


def _this_task() -> asyncio.Task[Any] | None:
    loop = asyncio._get_running_loop()  # noqa: SLF001 - raises no error
    return None if loop is None else asyncio.current_task(loop)


def call_running[T](tr: Any, function: Callable[..., T], *arguments: Any) -> T:
    """Call a blocking function with ``tr`` as the running transaction. No signal's handler can skip the way back."""
    call = _Call(tr, threading.get_ident(), _innermost(before := _present.get()))
    try:
        _present.set(call)
        result, call.tr = function(*arguments), None
        _present.set(before)
        return result  # noqa: TRY300 - a handler may raise at any line
    except BaseException:
        call.tr = None
        _present.set(before)
        raise


@contextlib.contextmanager
def running(tr: Any) -> Iterator[None]:
    """The same for a block. A handler that raises in ``__enter__`` or ``__exit__`` leaves it to the collector."""
    before = _present.get()
    call = (
        _Call(None, None, None) if tr is None else _Call(tr, _this_task() or threading.get_ident(), _innermost(before))
    )
    try:
        _present.set(call)
        yield
        call.tr = None  # inside the `try`, since a signal handler may raise at any line
        if _present.get() is call:
            _present.set(before)
    except BaseException:
        call.tr, call.has_raised = None, tr is not None
        if _present.get() is call:  # the garbage collector closes a coroutine in any context
            _present.set(before)
        raise


class _Outside(contextlib.ExitStack):
    def __enter__(self) -> None:  # type: ignore[override]
        self.enter_context(running(None))

    def __call__(self, _function: object) -> NoReturn:
        """The body of a coroutine or a generator would run only after the block."""
        msg = "outside_transaction is no decorator: write `with kvorum.outside_transaction():` inside the function"
        raise TypeError(msg)


def outside_transaction() -> contextlib.AbstractContextManager[None]:
    """
    Return a context manager, in which calls of tasks, schedules and queues don't join the running transaction.

    They take effect at once, stay after a rollback, and are repeated when the transaction's function runs again.
    """
    return _Outside()


def given_or_running(tr: Any, kind: type = object) -> Any:
    """Return ``tr`` if it is given, else the running transaction, which must be of this ``kind``, else None."""
    if tr is not None or (call := _present.get()) is None:
        return tr
    if call.has_raised and (task := _this_task()) and _was_left(call.owner, task):
        msg = f"this call belongs to a transaction whose function has raised; {WAY_OUT}"
        raise TransactionClosedError(msg)
    if (call := _innermost(call)) is None or (tr := call.tr) is None:
        return None
    if not isinstance(tr, kind):
        msg = "in an async transaction, write `await task.aenqueue(...)`, or use the other async calls and AsyncQueue"
        msg += f"; a blocking transaction takes only blocking calls; {WAY_OUT}"
        raise TypeError(msg)
    if not _is_own(call.owner, kind):
        msg = "this task or thread began in a transaction's function, which is not waiting for it: to join, pass tr"
        msg += f", or call a @transactional function with tr; {WAY_OUT}"
        raise RuntimeError(msg)
    return tr


def _is_own(owner: object, kind: type) -> bool:
    """Beside gevent, kvorum's loop acts for a blocking caller. Without a kind, Django only looks for the thread."""
    if isinstance(owner, int):
        return owner == threading.get_ident() or here.runs is not None or kind is object
    if (task := _this_task()) is None:
        return False
    return _works_for(owner, task) or any(_works_for(owner, each) for each in _on_the_stack())


def _on_the_stack() -> list[asyncio.Task[Any]]:
    """The tasks that are in a step. An eager task takes its first step inside that of its creator, like a call."""
    return [each for each in asyncio.all_tasks() if getattr(each.get_coro(), "cr_running", False)]


def _works_for(owner: object, task: Any) -> bool:
    """Whether a task is the owner, or is awaited only by tasks that work for the owner."""
    if task is owner:
        return True
    for callback, _ in task._callbacks or ():  # noqa: SLF001 - the call graph does not say how a task is awaited
        if isinstance(group := getattr(callback, "__self__", None), asyncio.TaskGroup) and not vars(group)["_exiting"]:
            return False  # the group may be older than the function, and serve others
    return bool(waiters := _waiters(task)) and all(_works_for(owner, each) for each in waiters)


def _was_left(owner: object, task: Any) -> bool:
    """Whether a task is the rest of a `asyncio.gather` that has failed in the owner, or in a task that has ended."""
    for callback, _ in task._callbacks or ():  # noqa: SLF001 - the call graph has forgotten that gather
        is_gather = getattr(callback, "__qualname__", "") == "gather.<locals>._done_callback"
        if is_gather and inspect.getclosurevars(callback).nonlocals["outer"].done():
            return any(each is owner or (each and each.done()) for each in callback.__defaults__ or ())
    return any(_was_left(owner, each) for each in _waiters(task))


def _waiters(task: asyncio.Future[Any]) -> list[asyncio.Future[Any]]:
    return [each.future for each in getattr(asyncio.capture_call_graph(task, limit=0), "awaited_by", ())]


def must_be_outside(name: str) -> None:
    """Refuse a call that cannot be part of the running transaction."""
    if given_or_running(None) is not None:
        msg = f"{name} cannot be part of a transaction; {WAY_OUT}"
        raise RuntimeError(msg)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _present.set(None))  # the transaction stays with the parent
