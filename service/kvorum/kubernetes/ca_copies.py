"""Keeps the CA of a cluster in ConfigMaps of other namespaces, where the pods of programs mount it."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final

from kvorum.kubernetes.client import Failure
from kvorum.kubernetes.credentials import Follower

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from kvorum.kubernetes.credentials import CredentialsApi

LOOK_S: Final = 2.0
RETRY_S: Final = 10.0
REFRESH_S: Final = 60.0
"""How often the copies are compared although nothing has changed here: somebody may have emptied one."""

_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")
"""Nothing else leaves the pod, should the file hold a key too."""


class CaCopies(Follower):
    """Writes the copies that ``wanted`` names as ``namespace/name``. They must exist: it has no right to make any."""

    def __init__(self, api: CredentialsApi, file: Path, wanted: Callable[[], tuple[str, ...]]) -> None:
        super().__init__(api)
        self._api = api
        self._file = file
        self._wanted = wanted
        self.problems: list[str] = []

    async def _run(self) -> None:
        loop, done, due = asyncio.get_running_loop(), None, 0.0
        while True:
            names = self._wanted()
            authority = self._authority() if names else ""
            if (names, authority) != done or loop.time() >= due:
                self.problems = [problem for name in names if (problem := await self._copy(name, authority))]
                self._note("programs may lack the CA", "; ".join(self.problems))
                done, due = (names, authority), loop.time() + (RETRY_S if self.problems else REFRESH_S)
            await asyncio.sleep(LOOK_S)

    def _authority(self) -> str:
        try:
            return "".join(f"{found}\n" for found in _CERTIFICATE.findall(self._file.read_text("ascii", "replace")))
        except OSError:
            return ""

    async def _copy(self, name: str, authority: str) -> str:
        if not authority:
            return f"ConfigMap {name} gets no CA: no certificate can be read from {self._file}"
        failure = await self._api.keep_in_config_map(name, "ca.crt", authority)
        return f"ConfigMap {name} gets no CA: {failure.text}" if isinstance(failure, Failure) else ""
