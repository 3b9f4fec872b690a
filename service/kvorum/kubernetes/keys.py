"""Keeps the public keys up to date by which ServiceAccount tokens are checked (`security.service_accounts`)."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kvorum.kubernetes.client import BODY_BYTES_MAX, READ_S, Failure, _tls_context
from kvorum.kubernetes.credentials import Follower
from kvorum_idl.threads import in_own_thread

if TYPE_CHECKING:
    from kvorum.kubernetes.credentials import CredentialsApi
    from kvorum.security.service_accounts import ServiceAccounts

LOOK_S: Final = 5.0
"""How often it is looked whether somebody has shown a token of an unknown key."""

REFRESH_S: Final = 300.0
"""How often the keys are read without that."""


class Keys(Follower):
    """Reads the keys of the API server, if there is one, and of further sources. Each keeps its last while it fails."""

    def __init__(self, api: CredentialsApi | None, accounts: ServiceAccounts) -> None:
        super().__init__(api)
        self._api = api
        self._accounts = accounts

    async def _run(self) -> None:
        while True:
            known = await self._read()
            waited = 0.0
            while waited < REFRESH_S and known and not self._accounts.missing_key:
                await asyncio.sleep(LOOK_S)
                waited += LOOK_S
            await asyncio.sleep(LOOK_S)

    async def _read(self) -> bool:
        """Whether the keys are those of now."""
        problems = []
        if self._api is not None:
            found = await self._api.read_keys()
            try:
                if isinstance(found, Failure):
                    problems.append(f"the API server: {found.text}")
                else:
                    self._accounts.take(*found)
            except ValueError as flaw:
                problems.append(f"the API server: {flaw}")
        for source in self._accounts.sources:
            try:
                self._accounts.take_from(source, await in_own_thread(partial(_read_source, source)))
            except (OSError, ValueError) as flaw:
                problems.append(f"{source}: {flaw}")
        self._note("keys for ServiceAccounts cannot be read; those known before still count", "; ".join(problems))
        return not problems


def _read_source(source: str) -> list[Any]:
    """The keys in a file or at an https URL. No credentials are sent, and no redirect leaves https."""
    from http.client import HTTPException  # noqa: PLC0415 - few nodes need them
    from urllib import request  # noqa: PLC0415

    opener = request.OpenerDirector()
    opener.add_handler(request.HTTPSHandler(context=_tls_context()))
    for handler in (
        request.ProxyHandler,
        request.UnknownHandler,
        request.HTTPRedirectHandler,
        request.HTTPDefaultErrorHandler,
        request.HTTPErrorProcessor,
    ):
        opener.add_handler(handler())
    try:
        with opener.open(source, timeout=READ_S) if "://" in source else Path(source).open("rb") as stream:
            return list(json.loads(stream.read(BODY_BYTES_MAX))["keys"])
    except (HTTPException, KeyError, TypeError, RecursionError, json.JSONDecodeError) as problem:
        msg = f'no JSON Web Key Set, {{"keys": [...]}}; an issuer names its own as jwks_uri ({problem!r})'
        raise ValueError(msg) from problem
