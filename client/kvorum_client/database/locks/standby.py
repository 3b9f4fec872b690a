"""
Keeps the leases of a blocking program while the client's loop is blocked.

That loop runs code of the program: observers, codecs, async tasks, finalizers. The spare loop runs none.
"""

from __future__ import annotations

import contextvars
import functools
import math
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client._base.inline import Host

LOOKS: Final = 16
"""How often, at least, the client's loop has to answer within the time of a lease."""
HUNG_S: Final = 300.0
"""A loop that is silent for so long counts as hung. A waiter would else get its lock, and keep it for ever."""


class _Standby:
    """Asks the client's loop for a sign of life, for as long as it has leases."""

    def __init__(self, host: Host, every_s: float) -> None:
        self._watched, self._every_s = host.loop, every_s
        self._loop = host.standby.loop
        self.renewals: set[Callable[[], None]] = set()
        """Called on the spare loop, again and again while the client's loop is blocked."""
        self._will_look = False
        self._unanswered = 0

    def add(self, renew: Callable[[], None]) -> None:
        """For any thread."""
        self.renewals.add(renew)
        if not self._will_look:
            self._loop.call_soon_threadsafe(self._ask, context=contextvars.Context())

    def _ask(self) -> None:
        if not self._will_look:
            self._will_look = True
            self._unanswered += 1
            self._watched.call_soon_threadsafe(setattr, self, "_unanswered", 0)
            self._loop.call_later(self._every_s, self._look)

    def _look(self) -> None:
        self._will_look = False  # first: whoever has seen True has added its lease by now
        if self.renewals and self._watched.is_running():
            if 0 < self._unanswered * self._every_s <= HUNG_S:
                for renew in self.renewals.copy():
                    renew()
            self._ask()


_standbys: Final[Callable[..., _Standby]] = functools.cache(_Standby)


def standby_for(host: Host, ttl: float) -> _Standby | None:
    """Leases of about the same time share one. None if no thread starts."""
    try:
        return _standbys(host, 2 ** math.floor(math.log2(ttl)) / LOOKS)
    except RuntimeError:
        return None
