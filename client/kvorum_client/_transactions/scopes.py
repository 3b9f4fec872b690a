"""
Whose turn it is in a transaction, and whose writes are whose. No I/O, no clock.

A *scope* is one call of a joined function, or one call of kvorum that reads and then writes. It counts as one step, at
the moment when it gets its turn:

- The scopes that one scope calls take turns. So the open scopes form a stack, with the transaction's own at the bottom.
- The top scope writes to the transaction's log. If it raises, the log is cut back to where the scope began.
- Code of a lower scope, such as a sibling task, uses a log without the writes of the scopes above. So it reads nothing
  that may be undone. Its own writes move into the transaction's log when the scope above ends.

Code belongs to the scope of its context, which tasks inherit. Threads and older tasks inherit none, so a view of the
transaction can name a scope too: the ``given`` one.
"""

from __future__ import annotations

import _thread
from collections import deque
from contextvars import ContextVar
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, Literal

from kvorum_client._transactions.write_log import WriteLog
from kvorum_client.errors import TransactionClosedError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from kvorum_client._transactions.overlay import Overlay

entered: Final[ContextVar[Mapping[Scope, Scope]]] = ContextVar("scopes", default=MappingProxyType({}))
"""For the bottom scope of each transaction, the scope that this context has entered."""


class Scope:
    """One call that counts as one step of its transaction."""

    __slots__ = ("begins_at", "outside", "parent", "state", "waiting", "wake")

    def __init__(self, parent: Scope | None) -> None:
        self.parent = parent
        self.state: Literal["waiting", "open", "returned", "undone"] = "open" if parent is None else "waiting"
        self.begins_at = 0
        """The length of the transaction's log when it got its turn."""
        self.outside: WriteLog | None = None
        """The log of the scope below, once that has read or written beside this one."""
        self.waiting: deque[Scope] = deque()
        """The scopes that it has called, and that wait for their turn."""
        self.wake: Callable[[], object] | None = None
        """Tells its caller that it waits no longer."""

    def nearest(self) -> Scope:
        """The open or undone scope that its code belongs to: a task may outlive the function that has started it."""
        scope = self
        while scope.state in {"waiting", "returned"} and scope.parent is not None:
            scope = scope.parent
        return scope

    def heir(self) -> Scope:
        """Like `nearest`, but raises if that was undone."""
        if (scope := self.nearest()).state == "undone":
            text = "this call belongs to a joined function that has raised, so its writes were undone"
            raise TransactionClosedError(text)
        return scope

    def become(self, state: Literal["open", "undone"]) -> None:
        """Change the state, and end the wait for a turn."""
        self.state = state
        if self.wake is not None:
            self.wake()


class Scopes:
    """The scopes and the writes of one transaction. Any thread may call; nothing waits while it holds the mutex."""

    __slots__ = ("_mutex", "ended", "log", "stack")

    def __init__(self) -> None:
        self.log = WriteLog([])
        """What the commit sends."""
        self.stack: list[Scope] = []
        """The open scopes; empty until the first one is called."""
        self.ended = 0
        """How many scopes have ended."""
        self._mutex = _thread.RLock()

    def write(self, operation: Any, given: Scope | None) -> None:
        """Add a write of the calling code."""
        if not self.stack:  # the usual case; Python changes threads at no point between this test and the append
            self.log.operations.append(operation)
            return
        with self._mutex:
            self.log_of(given).operations.append(operation)

    def write_all(self, operations: list[Any], given: Scope | None) -> None:
        """Add several writes of the calling code."""
        with self._mutex:
            (self.log_of(given) if self.stack else self.log).operations.extend(operations)

    def overlay(self, given: Scope | None) -> Overlay:
        """The writes that the calling code sees."""
        with self._mutex:
            return (self.log_of(given) if self.stack else self.log).overlay()

    def log_of(self, given: Scope | None) -> WriteLog:
        """The log of the calling code."""
        with self._mutex:
            return self._log_at(self.depth(given))

    def of_context(self) -> Scope | None:
        """The scope that the calling context has entered, if any."""
        return entered.get().get(self.stack[0]) if self.stack else None

    def depth(self, given: Scope | None) -> int:
        """The place of the calling code's scope in the stack."""
        with self._mutex:
            if not self.stack:
                return 0
            depth = self.stack.index((self.of_context() or self.stack[0]).heir())
            return depth if given is None else max(depth, self.stack.index(given.heir()))

    def _log_at(self, depth: int) -> WriteLog:
        if depth + 1 >= len(self.stack):
            return self.log
        above = self.stack[depth + 1]
        if above.outside is None:
            above.outside = WriteLog(self.log.operations[: above.begins_at])
        return above.outside

    def call(self, given: Scope | None) -> Scope:
        """Return a new scope inside that of the calling code. It is open, or waits for its turn."""
        with self._mutex:
            if not self.stack:
                self.stack.append(Scope(None))
            parent = self.stack[self.depth(given)]
            scope = Scope(parent)
            parent.waiting.append(scope)
            self._hand_on()
            return scope

    def end(self, scope: Scope, *, undo: bool) -> None:
        """End a scope, with or without its writes, and give the next one its turn."""
        with self._mutex:
            if scope.state != "open":
                scope.state = "undone"
                return
            depth = self.stack.index(scope)
            if undo:
                self._undo_from(depth)
            else:  # the scope below inherits what its tasks are still doing
                scope.state = "returned"
                del self.stack[depth]
                self.stack[depth - 1].waiting.extendleft(reversed(scope.waiting))
                scope.waiting.clear()
            if scope.outside is not None:
                self._log_at(depth - 1).operations += scope.outside.operations[scope.begins_at :]
                scope.outside = None
            self.ended += 1
            self._hand_on()

    def _undo_from(self, depth: int) -> None:
        self.log.cut(self.stack[depth].begins_at)
        while len(self.stack) > depth:
            scope = self.stack.pop()
            scope.become("undone")
            while scope.waiting:
                scope.waiting.popleft().become("undone")

    def _hand_on(self) -> None:
        while (top := self.stack[-1]).waiting:
            if (scope := top.waiting.popleft()).state == "waiting":
                scope.begins_at = len(self.log.operations)
                self.stack.append(scope)
                scope.become("open")
