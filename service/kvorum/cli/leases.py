"""``kvorum lease``: grant, renew, revoke and list."""

from __future__ import annotations

import warnings
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.cli.encryption import tls, token
from kvorum.cli.output import (
    OutputFormat,
    client_errors,
    fail,
    print_json,
    read_endpoints,
    run_async,
    say_waiting,
    usage_error,
)
from kvorum.core.exit_codes import ExitCode
from kvorum_client import KvorumClient
from kvorum_client.database.embedded import embedded_client
from kvorum_client.database.url import parse

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import NoReturn


class LeaseCommand:
    """One command about leases: its options, and how it prints."""

    def __init__(self, url: str | None, endpoints: str, timeout_s: float, output: OutputFormat) -> None:
        self._url = url
        self._endpoints = endpoints
        self._timeout_s = timeout_s
        self._json = output is OutputFormat.JSON

    def _client(self) -> KvorumClient:
        with warnings.catch_warnings(action="ignore"):  # `url_option` has shown them
            address = None if self._url is None else parse(self._url)
        if address is None or address.endpoints:
            endpoints = read_endpoints(self._endpoints)
            return KvorumClient(endpoints, timeout_s=self._timeout_s, on_wait=say_waiting, tls=tls(), token=token())
        if address.directory is None:
            usage_error("memory: has no leases, since each program gets a database of its own")
        if not (Path(address.directory) / "node_0").is_dir():
            fail(f"there is no database in {address.directory}")
        return embedded_client(replace(address, timeout_s=self._timeout_s), None)

    def _run(self, work: Callable[[KvorumClient], Awaitable[None]]) -> NoReturn:
        with client_errors():
            client = self._client()

        async def connected() -> int:
            async with client:
                await work(client)
            return ExitCode.DONE

        run_async(connected())

    def _print(self, text: object, **fields: object) -> None:
        if self._json:
            print_json(fields)
        else:
            print(text)

    def grant(self, ttl_s: float) -> NoReturn:
        """Print the id of a new lease, and nothing else."""

        async def work(client: KvorumClient) -> None:
            lease = await client.grant_lease(ttl_s)
            self._print(lease, lease_id=lease, ttl_seconds=ttl_s)

        self._run(work)

    def renew(self, lease: int) -> NoReturn:
        """Print how long it lives now."""

        async def work(client: KvorumClient) -> None:
            ttl_s = await client.renew_lease(lease)
            self._print(f"{ttl_s:g} s", lease_id=lease, ttl_seconds=ttl_s)

        self._run(work)

    def revoke(self, lease: int) -> NoReturn:
        """End a lease."""

        async def work(client: KvorumClient) -> None:
            await client.revoke_lease(lease)
            self._print("OK", lease_id=lease, ok=True)

        self._run(work)

    def list(self) -> NoReturn:
        """Print one lease a line: id, seconds, keys."""

        async def work(client: KvorumClient) -> None:
            leases = await client.list_leases()
            if self._json:
                print_json(
                    [{"lease_id": each.lease_id, "ttl_seconds": each.ttl_s, "keys": each.keys} for each in leases]
                )
                return
            for lease_id, ttl_s, keys in leases:
                print(f"{lease_id}\t{ttl_s:g} s\t{keys} keys")

        self._run(work)
