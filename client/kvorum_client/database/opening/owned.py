"""The client that `connect` makes, and that no program has to look after."""

from __future__ import annotations

import asyncio
import functools
import os
import weakref
from typing import TYPE_CHECKING, Any, Final, Self

from kvorum_client._api.client import KvorumClient
from kvorum_client._calls.calls import Caller

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum_client._calls.watch import Watch
    from kvorum_client._transactions.transaction import Transaction


clients: Final[weakref.WeakSet[OwnedClient]] = weakref.WeakSet()
blocking_clients: Final[weakref.WeakSet[KvorumClient]] = weakref.WeakSet()
"""The clients of `connect`, which work on the background loop alone."""
lent: Final[weakref.WeakKeyDictionary[OwnedClient, dict[asyncio.AbstractEventLoop | None, OwnedClient]]] = (
    weakref.WeakKeyDictionary()
)
"""For tests: the siblings that stand in for each client on other event loops."""


class OwnedClient(KvorumClient):
    """
    Closes its connections when nothing refers to it any more, and makes new ones in a forked child or on a new loop.

    A database, its subspaces, and all that they hand out refer to it; connections and their tasks must not.
    """

    def __init__(self, endpoints: Sequence[str], **options: Any) -> None:
        self._arguments = endpoints, options
        self._open()
        clients.add(self)

    def _open(self) -> None:
        endpoints, options = self._arguments
        super().__init__(endpoints, **options)
        self._when_dropped(self.caller.abandon)
        moments, contention = self._moments, self._contention

        def forget() -> None:
            moments.forget()
            contention.forget()

        self.caller.on_new_loop = forget

    def _when_dropped(self, function: Callable[[], None]) -> weakref.finalize[[], OwnedClient]:
        finalizer = weakref.finalize(self, function)
        finalizer.atexit = False
        return finalizer

    def reopen(self) -> None:
        """Become another client. What the parent has begun keeps the parent's connections, and refuses to go on."""
        if not self.caller.closed:
            self._open()

    @functools.cached_property
    def twin(self) -> OwnedClient:
        """A client of the same database for a second event loop. It ends with this one."""
        endpoints, options = self._arguments
        return OwnedClient(endpoints, **options | {"observer": None, "on_wait": None})

    def sibling(self) -> Self:
        """For tests: a client of the same database with connections of its own. Its `close` ends only those."""
        other = object.__new__(type(self))
        vars(other).update(vars(self))
        other._open()
        vars(other)["close"] = other.caller.close
        return other

    def lend(self, loop: asyncio.AbstractEventLoop) -> None:
        """For tests: have a sibling take all calls from this loop. Other clients pay nothing for that."""
        base, caller = type(self), vars(self)["caller"]  # no `Caller` for a ``memory:`` database in a forked child
        if not isinstance(caller, Caller) or caller.closed or caller.loop is loop:
            return
        siblings = lent.setdefault(self, {})

        def find(client: Self, name: str) -> object:
            running = asyncio._get_running_loop()  # noqa: SLF001 - documented
            return base.__getattribute__(siblings.get(running, client), name)

        if not siblings:
            siblings[loop] = self.sibling()
            self.__class__ = type(base.__name__, (base,), {"__getattribute__": find})
        elif loop not in siblings:
            siblings[loop] = next(iter(siblings.values())).sibling()
            for ended in [each for each in siblings if each and each.is_closed()]:
                del siblings[ended]

    async def close(self) -> None:
        """See `KvorumClient.close`."""
        if "twin" in vars(self):
            self.twin.caller.abandon()
        await super().close()

    def watch(self, *arguments: Any, **options: Any) -> Watch:
        """See `KvorumClient.watch`."""
        return self._kept_open_by(super().watch(*arguments, **options))

    def transaction(self, *, timeout_s: float | None = None) -> Transaction:
        """See `KvorumClient.transaction`."""
        return self._kept_open_by(super().transaction(timeout_s=timeout_s))

    def _kept_open_by[T](self, user: T) -> T:
        vars(user)["_owner"] = self
        return user


def after_fork() -> None:
    """Give every client of a forked child connections of its own."""
    for client in list(clients):
        client.reopen()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=after_fork)
