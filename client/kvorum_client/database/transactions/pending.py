"""The coroutines that a transaction's calls return. They do no harm if ``await`` is forgotten."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
from collections.abc import Coroutine
from types import CoroutineType
from typing import TYPE_CHECKING, Any, NoReturn

from kvorum_client._base.inline import here, on_loop
from kvorum_client.database.transactions.running import running

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from kvorum_client._transactions.transaction import Transaction


class Pending[T](Coroutine[Any, Any, T]):
    """
    A coroutine that is neither true nor false.

    Python's own are true, so ``tr.get("leader") or tr.set("leader", "a")`` would write nothing and say nothing.
    """

    __slots__ = ("_has_run_as_task", "_work")

    def __init__(self, work: Coroutine[Any, Any, T]) -> None:
        self._work = work
        self._has_run_as_task = False

    def __bool__(self) -> bool:
        if self._has_run_as_task or _has_task(self):
            return True  # asyncio asks this when it prints a task
        self._work.close()
        msg = "a read of a transaction was used without await: write an async def, and in it `await tr.get(...)`"
        raise TypeError(msg)

    def __aiter__(self) -> NoReturn:
        self._work.close()
        msg = "a transaction gives lists: instead of `async for`, write `for ... in await tr.items(...)`, or `tr.keys`"
        raise TypeError(msg)

    def __await__(self) -> Generator[Any, Any, T]:
        return self._work.__await__()

    def send(self, value: Any) -> Any:
        """Do what a coroutine does, as do the next two: `asyncio.create_task` uses them."""
        self._has_run_as_task = True
        return self._work.send(value)

    def throw(self, *problem: Any) -> Any:
        """Raise an exception in it."""
        self._has_run_as_task = True
        return self._work.throw(*problem)

    def close(self) -> None:
        """End it."""
        self._work.close()


def _has_task(work: object) -> bool:
    try:
        return any(task.get_coro() is work for task in asyncio.all_tasks())
    except RuntimeError:  # no loop runs
        return False


class MayBeAwaited[T](Pending[T]):
    """A check that the commit makes anyway. Its coroutine is made on demand, so Python does not warn without await."""

    def __init__(self, check: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self._check = check
        self._has_run_as_task = False

    @functools.cached_property
    def _work(self) -> Coroutine[Any, Any, T]:  # type: ignore[override]
        return self._check()


class Step[T](Pending[T]):
    """
    A coroutine that is one step of a transaction: it waits for its turn, and is undone if it raises.

    It wraps the work only when it starts. So a step that is cancelled before that closes the work, and Python does not
    warn of a forgotten ``await``.

    ``own`` is the view that was made for a joined function. It names the step's scope, and is the running transaction.
    """

    __slots__ = ("_own", "_transaction")

    def __init__(self, transaction: Transaction, work: Coroutine[Any, Any, T], *, own: Any = None) -> None:
        self._work = work
        self._has_run_as_task = False
        self._own = own
        self._transaction: Transaction | None = transaction
        """None once it has started."""

    def _started(self) -> Coroutine[Any, Any, T]:
        if self._transaction is not None:
            self._work, self._transaction = _in_turn(self._transaction, self._work, self._own), None
        return self._work

    def __await__(self) -> Generator[Any, Any, T]:
        return self._started().__await__()

    def send(self, value: Any) -> Any:
        """Do what a coroutine does."""
        self._has_run_as_task = True
        return self._started().send(value)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._work, name)  # libraries ask a task's coroutine for its name and its frame

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return CoroutineType  # libraries, such as anyio, test a call with `inspect.iscoroutine`


async def _in_turn[T](transaction: Transaction, work: Coroutine[Any, Any, T], own: Any) -> T:
    with contextlib.closing(work):
        turn = transaction.turn()
        try:
            with turn:
                if own is not None:
                    transaction.given = turn.scope
                if turn.must_wait:
                    await on_loop(turn.wait())
                with contextlib.nullcontext() if own is None or here.host else running(own):
                    return await work
        except BaseException as problem:
            transaction._fail_if_torn(turn, problem)  # noqa: SLF001 - of this package
            raise


def noted_step[T](tr: Any, write: Coroutine[Any, Any, T]) -> Step[T]:
    """Make a write a `Step` of an `AsyncTransaction`, and note it there for `must_have_begun`."""
    _note(tr, write, _forgotten_write)
    return Step(tr.client, write)


def joined_step[T](own: Any, work: Coroutine[Any, Any, T]) -> Step[T]:
    """The same for the call of a joined function, which has got the `AsyncTransaction` ``own`` for itself."""
    if type(work) is CoroutineType:  # else it is a call of kvorum that a plain ``def`` has returned
        _note(own, work, "a joined function was not awaited: write `await {}(...)`".format)
    return Step(own.client, work, own=own)


def _note(tr: Any, work: Coroutine[Any, Any, Any], complaint: Callable[[str], str]) -> None:
    tr._writes.append((work, tr.client.scopes.of_context(), complaint))  # noqa: SLF001 - of this package


def _forgotten_write(name: str) -> str:
    call = name if "." in name else f"tr.{name}"
    return f"a write that reads its key first was not awaited: write `await {call}(...)`"


def must_have_begun(writes: list[Any]) -> None:
    """Refuse to commit without a step that nobody has awaited, unless the function that made it was undone."""
    forgotten = []
    for write, scope, complaint in writes:
        if inspect.getcoroutinestate(write) == inspect.CORO_CREATED:
            write.close()
            if scope is None or scope.nearest().state != "undone":
                forgotten.append(complaint(write.__name__))
    if forgotten:
        raise TypeError(forgotten[0])


def to_await[**P, T](method: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Have an async method return a `Pending`."""

    @inspect.markcoroutinefunction
    @functools.wraps(method)
    def called(*arguments: P.args, **options: P.kwargs) -> Pending[T]:
        return Pending(method(*arguments, **options))

    return called


def writes_if_awaited[**P, T](method: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Have an async method of a transaction return a `noted_step`."""

    @inspect.markcoroutinefunction
    @functools.wraps(method)
    def called(*arguments: P.args, **options: P.kwargs) -> Pending[T]:
        return noted_step(arguments[0], method(*arguments, **options))

    return called
