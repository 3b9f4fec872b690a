"""The decorator that makes a function a transaction."""

from __future__ import annotations

import functools
import inspect
import itertools
from annotationlib import Format
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Concatenate, overload

from kvorum_client.database.aio import AsyncDatabase
from kvorum_client.database.blocking import Database
from kvorum_client.database.transactions.aio import AsyncTransaction
from kvorum_client.database.transactions.blocking import Transaction
from kvorum_client.database.transactions.iterators import for_this_run, is_consumable
from kvorum_client.database.transactions.pending import joined_step
from kvorum_client.database.transactions.running import call_running

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


@overload
def transactional[**P, T](  # type: ignore[overload-overlap]  # a method may have anything as its first argument
    function: Callable[Concatenate[AsyncTransaction, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[AsyncDatabase | AsyncTransaction, P], Coroutine[Any, Any, T]]: ...


@overload
def transactional[**P, T](  # type: ignore[overload-overlap]
    function: Callable[Concatenate[Transaction, P], T],
) -> Callable[Concatenate[Database | Transaction, P], T]: ...


@overload
def transactional[S, **P, T](
    function: Callable[Concatenate[S, AsyncTransaction, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[S, AsyncDatabase | AsyncTransaction, P], Coroutine[Any, Any, T]]: ...


@overload
def transactional[S, **P, T](
    function: Callable[Concatenate[S, Transaction, P], T],
) -> Callable[Concatenate[S, Database | Transaction, P], T]: ...


def transactional(function: Callable[..., Any]) -> Callable[..., Any]:
    """
    Decorate a function so that it runs in a transaction when it is called with a database.

    ```python
    @kvorum.transactional
    def move(tr, source, target, amount):
        tr.set(source, tr.get(source, 0) - amount)
        tr.set(target, tr.get(target, 0) + amount)

    move(db, "ana", "bo", 5)
    ```

    The function may run several times, so it must have no side effects outside the transaction. For an `AsyncDatabase`,
    write ``async def``. The database may be any argument, so methods can be decorated too; the first database or
    transaction counts. Each run gets the same items from an iterator or a file among the arguments.

    When the function is called with a transaction, it joins that transaction. Joined functions take turns. If one
    raises, its writes are undone, and its caller may go on.

    Raises:
        TypeError: The function is a generator, or it is called without a database or a transaction.
        RuntimeError: The function must run again, and an argument cannot give its items again.
    """
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        msg = (
            f"{function!r} is a generator: what it yields would be used after the transaction has ended; return a list"
        )
        raise TypeError(msg)

    @functools.wraps(function)
    def called(*arguments: Any, **options: Any) -> Any:
        places: list[tuple[int | str, Any]] = [*enumerate(arguments), *options.items()]
        for place, argument in places:
            if isinstance(argument, AsyncTransaction):
                return _join_async(argument, functools.partial(_call_with, function, place, arguments, options))
            if isinstance(argument, Transaction):
                call = functools.partial(_call_with, function, place, arguments, options)
                return call_running(argument, argument._step, call)  # noqa: SLF001 - a thread of a pool inherits none
            if isinstance(argument, Database | AsyncDatabase):
                return _run(argument, function, place, arguments, options)
        msg = f"{function.__qualname__} is a transaction: call it with a database or a transaction"
        raise TypeError(msg)

    return inspect.markcoroutinefunction(called) if inspect.iscoroutinefunction(function) else called


def _run(
    db: Any, function: Callable[..., Any], place: int | str, arguments: tuple[Any, ...], options: dict[str, Any]
) -> Any:
    """Run the function in a transaction, which stands in the place of the database."""

    @functools.wraps(function)  # errors name the program's function
    def body(tr: Any) -> Any:
        return _call_with(function, place, arguments, options, tr)

    return db.run(body)


def _call_with(
    function: Callable[..., Any], place: int | str, arguments: tuple[Any, ...], options: dict[str, Any], stand_in: Any
) -> Any:
    """Call the function with one argument replaced, and with its iterators at their first items."""
    if any(map(is_consumable, map(type, (*arguments, *options.values())))):
        client = getattr(stand_in, "transaction", stand_in).client
        arguments = tuple(for_this_run(client, *each) for each in zip(arguments, _names(function), strict=False))
        options = {name: for_this_run(client, each, name) for name, each in options.items()}
    if isinstance(place, str):
        return function(*arguments, **{**options, place: stand_in})
    return function(*arguments[:place], stand_in, *arguments[place + 1 :], **options)


def _names(function: Callable[..., Any]) -> Iterator[str]:
    """The name of each positional argument, without an end."""
    parameters = inspect.signature(function, annotation_format=Format.STRING).parameters.values()
    names = [each.name for each in parameters if each.kind < each.VAR_POSITIONAL]
    return itertools.chain(names, map("number {}".format, itertools.count(len(names) + 1)))


def _join_async(tr: AsyncTransaction, function: Callable[[AsyncTransaction], Any]) -> Any:
    """A plain ``def`` that only writes is done at once. Any other function returns a coroutine, which takes a turn."""
    own = tr._within(tr.client.given)  # noqa: SLF001 - of this package
    log = tr.client.scopes.log_of(tr.client.given)
    length = len(log.operations)
    try:
        result = function(own)
    except BaseException:
        log.cut(length)
        raise
    return joined_step(own, result) if isinstance(result, Coroutine) else result
