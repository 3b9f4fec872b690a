"""Counts whose writes had to wait for the log, so that an operator can find the cause of an overload."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Final

from kvorum.thrift.budget import LOG_INTERVAL_S

if TYPE_CHECKING:
    from collections.abc import Callable

    import structlog

PERIOD_S: Final = LOG_INTERVAL_S
SHOWN_S: Final = 60.0
"""The figures are those of one period. They stay for long enough to be scraped."""

SHOWN_MAX: Final = 10


@dataclass(slots=True)
class _Client:
    proofs: tuple[str, ...]
    work: int = 0


class HeavyClients:
    """A count of whose writes had to wait for the log, by which an operator finds the cause of an overload."""

    def __init__(self, user_of: Callable[..., str], logger: structlog.typing.FilteringBoundLogger) -> None:
        self._user_of = user_of
        self._logger = logger
        self._clients: dict[str, _Client] = {}
        self._before: dict[str, _Client] = {}
        self._since = self._logged_at = -inf

    def note(self, now: float, address: str, proofs: tuple[str, ...], work: int) -> None:
        """A write of this client has to wait."""
        if now - self._since >= PERIOD_S:
            self._before = self._clients if now - self._since < 2 * PERIOD_S else {}
            self._clients, self._since = {}, now
        if (client := self._clients.get(address)) is None:
            client = self._clients[address] = _Client(proofs)
        client.work += work

    def shares(self, now: float) -> list[tuple[str, str, float]]:
        """The address, the user and the share of the waiting work of the heaviest clients, the largest share first."""
        clients = (self._before or self._clients) if now - self._since < SHOWN_S else {}
        total = sum(client.work for client in clients.values())
        heaviest = sorted(clients.items(), key=lambda item: -item[1].work)[:SHOWN_MAX]
        return [(address, self._user_of(*client.proofs), client.work / total) for address, client in heaviest]

    def warn(self, now: float) -> None:
        """A write was shed: name the heaviest clients now and then."""
        if now - self._logged_at >= LOG_INTERVAL_S:
            self._logged_at = now
            heaviest = [f"{user} at {address}: {share:.0%}" for address, user, share in self.shares(now)[:3]]
            self._logger.warning("more writes come than the cluster can take; some are refused", heaviest=heaviest)
