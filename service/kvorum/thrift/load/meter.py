"""
The meter of a node knows who looks, and books the events of calls for each of them.

A looker's first request begins its look. Each further request fetches the sums, and begins the look anew.

Booking costs about as much as a call. So a busy client is sampled: one of its events in n is booked, n times.
"""

from __future__ import annotations

from collections import Counter
from operator import add
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.errors import ErrorCode, RequestRefusedError
from kvorum.thrift.load.tables import Client, Figures, Look

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Iterable
    from typing import Protocol

    from kvorum.thrift.load.subjects import Subject

    class Caller(Protocol):
        """What the meter needs of a connection's caller."""

        address: str
        proofs: tuple[str, ...]
        program: bytes
        host: bytes


LOOK_S: Final = 15.0
"""A look ends by itself if its looker sends no request for so long."""

LOOKS_MAX: Final = 8

EXACT_CALLS: Final = 250
"""
A client is sampled once the node has had so many calls since a looker's latest request, and the client its equal share
of them. The sample grows thinner with each multiple.
"""

_CROWDED: Final = f"{LOOKS_MAX} others already look at the load of this node; end a kvorum top or a console"


class Meter:
    """The meter that books calls for each looker. Whoever wires the node sets the three functions that follow."""

    switch: Callable[[bool], None]
    """Leads the routes to the measuring calls, or back."""
    callers: Callable[[], Iterable[Caller]]
    """Of all open connections."""
    applying_s: Callable[[], float]
    """The time in which this node has applied entries, since its start."""

    def __init__(
        self,
        user_of: Callable[..., str],
        clock: Callable[[], float],
        draw: Callable[[], float],
        later: Callable[[float, Callable[[], Any]], asyncio.TimerHandle],
    ) -> None:
        self._user_of, self.clock, self._draw, self._later = user_of, clock, draw, later
        self.applying_s = lambda: 0.0
        self.is_timing = False
        """A step of a call is being timed, so a step within it is not."""
        self._looks: dict[int, tuple[Look, asyncio.TimerHandle]] = {}
        self._keyless: dict[Caller, Figures] = {}
        """Events without keys, until the next fetch. Greetings and logins precede their caller's name and user."""
        self._sample_anew()

    def _sample_anew(self) -> None:
        self._strides: dict[Caller, float] = {}
        self._calls: Counter[Client] = Counter()
        self._calls_total = 0

    def fetch(self, look_id: int, prefix: bytes, *, is_last: bool) -> dict[str, Any]:
        """The sums since this looker's previous request; none at its first."""
        if look_id not in self._looks and len(self._looks) >= LOOKS_MAX:
            raise RequestRefusedError(ErrorCode.OVERLOADED, _CROWDED)
        following = Look(prefix, self.clock(), self.applying_s())
        look = self._end(look_id) or Look(prefix, following.began, following.applying_s)
        if not is_last:
            self._looks[look_id] = following, self._later(LOOK_S, lambda: self._end(look_id))
            self.switch(True)
        self._add_connections(look)
        times = {"seconds": following.began - look.began, "applying_s": following.applying_s - look.applying_s}
        return look.shown() | times

    def _end(self, look_id: int) -> Look | None:
        self._book_keyless()
        if look_id not in self._looks:
            return None
        look, timer = self._looks.pop(look_id)
        timer.cancel()
        self.switch(bool(self._looks))
        self._sample_anew()
        return look

    def _book_keyless(self) -> None:
        while self._keyless:
            caller, whole = self._keyless.popitem()
            self._add(self._client_of(caller), whole, {})

    def _add(self, client: Client, whole: Figures, parts: dict[Subject, Figures]) -> None:
        for look, _ in self._looks.values():
            look.add(client, whole, parts)

    def _client_of(self, caller: Caller) -> Client:
        return Client(self._user_of(*caller.proofs), caller.program, caller.host, caller.address)

    def _add_connections(self, look: Look) -> None:
        """An idle client belongs to no subspace, so a look with a prefix leaves it out."""
        alike = Counter((each.proofs, each.program, each.host, each.address) for each in self.callers())
        for (proofs, program, host, address), count in alike.items():
            client = Client(self._user_of(*proofs), program, host, address)
            if not look.prefix or client in look.clients.rows:
                look.clients.add(client, Figures(connections=count))

    def sample(self, caller: Caller) -> float:
        """For how many events this one is to count; 0 if it is not to be booked."""
        stride = self._strides.get(caller, 1.0)
        return stride if self._draw() * stride < 1.0 else 0.0

    def book(self, caller: Caller, whole: Figures, parts: dict[Subject, Figures]) -> None:
        """Add an event to all looks. A call that outlasts them is not counted."""
        if not self._looks:
            return
        client = self._client_of(caller)
        if parts:
            self._add(client, whole, parts)
        else:
            self._keyless[caller] = Figures(*map(add, self._keyless.get(caller, Figures()), whole))
        self._calls[client] += round(whole.calls)
        self._calls_total += round(whole.calls)
        calls = min(self._calls[client] * len(self._calls), self._calls_total)
        self._strides[caller] = 1.0 + calls // EXACT_CALLS
