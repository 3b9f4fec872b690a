"""Tells a refusal that a rotation of credentials may explain from one that will last."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from kvorum_client._connections.connection import Connection
    from kvorum_client._connections.tokens import Token
    from kvorum_client._monitor.leader import LeaderTracker
    from kvorum_client.errors import KvorumError

CODES: Final = frozenset({"UNAUTHENTICATED", "PERMISSION_DENIED"})

ROTATION_S: Final = 120.0
"""How late new credentials may come. Kubernetes takes a minute or two to put a changed Secret into a pod."""


class Refusals:
    """Remembers one client's refused credentials, to judge whether a retry may succeed."""

    def __init__(self, token: Token | None) -> None:
        self._token = token
        self.was_served = False
        """Credentials that have never worked are a mistake, and nobody waits for better ones."""
        self._refused: object = None
        """The credentials that were refused last."""
        self._first_at = self._last_at = -math.inf

    def judge(
        self, problem: KvorumError, connection: Connection, logins: int, now: float, nodes: LeaderTracker
    ) -> None:
        """Look at the credentials again, and mark the error of a call that was sent after so many logins."""
        if problem.code in CODES:
            self.was_served |= connection.was_known
            outdated = connection.refused(logins) or self._leaves_address(problem, connection, nodes)
            problem._outdated = outdated  # noqa: SLF001 - of this package
            problem._passing = outdated or (problem.code == "UNAUTHENTICATED" and self._may_pass(connection, now))  # noqa: SLF001

    def _leaves_address(self, problem: KvorumError, connection: Connection, nodes: LeaderTracker) -> bool:
        if problem.code != "UNAUTHENTICATED":
            return False
        is_anonymous = self._token is None and connection.certificate is None
        return nodes.refused_login(problem.endpoint or "", is_anonymous=is_anonymous)

    def _may_pass(self, connection: Connection, now: float) -> bool:
        token = self._token
        credentials = token and token.current(), connection.certificate_stamp
        if credentials != self._refused or not 0 <= now - self._last_at < ROTATION_S:
            self._refused, self._first_at = credentials, now
        self._last_at = now
        may_change = connection.certificate is not None or (token is not None and token._may_change)  # noqa: SLF001
        return self.was_served and may_change and now - self._first_at < ROTATION_S


def retold(problem: KvorumError, text: str, kind: type[KvorumError] | None = None) -> KvorumError:
    """The same error in other words, and perhaps of another class."""
    told = (kind or type(problem))(text)
    vars(told).update(vars(problem))
    return told
