"""
Asks the API server whether the ServiceAccount tokens that clients have shown still count (TokenReview).

A pod that was deleted thereby loses its rights within a minute, and not when its token expires. What was valid stays so
while the API server does not answer.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final

from kvorum.kubernetes.client import Failure
from kvorum.kubernetes.credentials import Follower

if TYPE_CHECKING:
    from kvorum.kubernetes.credentials import CredentialsApi
    from kvorum.security.service_accounts import ServiceAccounts

ROUND_S: Final = 20.0
"""From the end of one review of all tokens to the next one."""

PAUSE_S: Final = 0.02
"""Between two questions, so that many clients do not keep the API server busy."""


class Reviews(Follower):
    """Asks about each token in turn."""

    def __init__(self, api: CredentialsApi, accounts: ServiceAccounts) -> None:
        super().__init__(api)
        self._api = api
        self._accounts = accounts

    async def _run(self) -> None:
        accounts = self._accounts
        while True:
            await asyncio.sleep(ROUND_S)
            accounts.forget(time.time())
            for digest, shown in list(accounts.shown.items()):
                counts = await self._api.review_token(shown.token, accounts.audience)
                problem = counts.text if isinstance(counts, Failure) else ""
                self._note("tokens cannot be reviewed; they count until they expire", problem)
                if counts is False and digest in accounts.shown:
                    accounts.end(digest)
                await asyncio.sleep(PAUSE_S)
