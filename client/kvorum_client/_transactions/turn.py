"""Makes a block one step of a transaction: it waits for its turn, and is undone if it raises. See `scopes`."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final, Self

from kvorum_client._transactions.scopes import entered
from kvorum_client.errors import InvalidRequestError

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from kvorum_client._transactions.scopes import Scope, Scopes

_STUCK: Final = (
    "a joined function has kept this call of its transaction waiting for {:g} s: "
    "joined functions take turns, so none may wait for another one that it has not called, or for the commit"
)


class Turn:
    """
    The turn of one block.

    ::

        turn = transaction.turn()
        try:
            with turn:
                if turn.must_wait:
                    await on_loop(turn.wait())
                ...  # read and write
        except BaseException as problem:
            transaction._fail_if_torn(turn, problem)  # a signal's handler may raise even before `__exit__` has begun
            raise

    Args:
        scopes: Those of the transaction.
        given: The scope that the caller's view of the transaction names.
        patience_s: The wait fails if no scope ends for so long.
        is_reading: Whether the transaction waits for the cluster. Then the wait goes on.
    """

    def __init__(self, scopes: Scopes, given: Scope | None, patience_s: float, is_reading: Callable[[], bool]) -> None:
        self._scopes = scopes
        self._given = given
        self._patience_s = patience_s
        self._is_reading = is_reading
        self.has_ended = False
        """Whether all writes of the block have been kept, or all undone."""

    def __enter__(self) -> Self:
        self.scope = self._scopes.call(self._given)
        self._token = entered.set({**entered.get(), self._scopes.stack[0]: self.scope})
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._scopes.end(self.scope, undo=kind is not None)
        with contextlib.suppress(ValueError):  # the garbage collector closes a coroutine in any context
            entered.reset(self._token)
        self.has_ended = True
        if kind is None:
            self.scope.heir()  # raises if the function that has called this one has raised meanwhile

    @property
    def must_wait(self) -> bool:
        """Whether the block has to await `wait` first."""
        return self.scope.state != "open"

    async def wait(self) -> None:
        """Return when it is this block's turn. Needs an event loop."""
        loop, woken = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with contextlib.suppress(RuntimeError):  # the loop has closed
                loop.call_soon_threadsafe(woken.set)

        self.scope.wake = wake  # before the look at the state, which another thread may change
        while self.scope.state == "waiting":
            ended = self._scopes.ended
            try:
                async with asyncio.timeout(self._patience_s):
                    await woken.wait()
            except TimeoutError:
                if ended == self._scopes.ended and not self._is_reading():
                    raise InvalidRequestError(_STUCK.format(self._patience_s)) from None
        self.scope.heir()
