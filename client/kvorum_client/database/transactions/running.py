"""The transaction whose function is running. Calls that would outlive its rollback, such as an enqueue, join it."""

from __future__ import annotations

import contextlib
import os
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NoReturn

from kvorum_client.errors import TransactionClosedError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

WAY_OUT: Final = "to act whether or not a running transaction commits, write `with kvorum.outside_transaction():`"


@dataclass(slots=True)
class _Call:
    """One call of a transaction's function. The asyncio tasks that it starts share this, and may outlive it."""

    tr: Any
    has_raised: bool = False


_present: Final[ContextVar[_Call | None]] = ContextVar("the call of a transaction's function", default=None)


def call_running[T](tr: Any, function: Callable[..., T], *arguments: Any) -> T:
    """Call a blocking function with ``tr`` as the running transaction. No signal's handler can skip the way back."""
    before, call = _present.get(), _Call(tr)
    try:
        _present.set(call)
        result, call.tr = function(*arguments), None
        _present.set(before)
        return result  # noqa: TRY300 - a handler may raise at any line
    except BaseException:
        call.tr, call.has_raised = None, True
        _present.set(before)
        raise


@contextlib.contextmanager
def running(tr: Any) -> Iterator[None]:
    """The same for a block. A handler that raises in ``__enter__`` or ``__exit__`` leaves it to the collector."""
    before, call = _present.get(), _Call(tr)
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
    if call.has_raised:
        msg = f"this call belongs to a transaction whose function has raised; {WAY_OUT}"
        raise TransactionClosedError(msg)
    if call.tr is not None and not isinstance(call.tr, kind):
        msg = "in an async transaction, write `await task.aenqueue(...)`, or use the other async calls and AsyncQueue"
        msg += f"; a blocking transaction takes only blocking calls; {WAY_OUT}"
        raise TypeError(msg)
    return call.tr


def must_be_outside(name: str) -> None:
    """Refuse a call that cannot be part of the running transaction."""
    if given_or_running(None) is not None:
        msg = f"{name} cannot be part of a transaction; {WAY_OUT}"
        raise RuntimeError(msg)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _present.set(None))  # the transaction stays with the parent
