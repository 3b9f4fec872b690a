"""``kvorum lease``: grant, renew, revoke and list."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from kvorum.cli.declare import command
from kvorum.cli.output import print_json, usage_error
from kvorum.cli.target import ENDPOINTS, OUTPUT, TIMEOUT, Target, target_from, url_option
from kvorum_client import KvorumClient

LeaseId = Annotated[int, typer.Argument(help="Its id, as kvorum lease grant printed it.", min=1)]
_URL: Final = url_option("Instead of --endpoints: a cluster, or a file: directory. Its path does not count.")
_LEASES: Final = target_from(_URL, ENDPOINTS, TIMEOUT, OUTPUT)


def _client(target: Target) -> KvorumClient:
    if target.address is None or target.address.endpoints:
        return target.client()
    if target.address.directory is None:
        usage_error("memory: has no leases, since each program gets a database of its own")
    target.must_exist()
    return target.database().client


@command("lease grant", _LEASES)
async def grant(
    target: Target,
    ttl: Annotated[float, typer.Argument(help="Seconds that it lives without being renewed; 1 to a year.", min=1)],
) -> None:
    """Make a lease and print its id: for kvorum set --lease."""
    async with _client(target) as client:
        lease_id = await client.grant_lease(ttl)
    target.print(lease_id, {"lease_id": lease_id, "ttl_seconds": ttl})


@command("lease renew", _LEASES)
async def renew(target: Target, lease_id: LeaseId) -> None:
    """Give a lease its whole time again; exit code 3 if it has ended."""
    async with _client(target) as client:
        ttl_s = await client.renew_lease(lease_id)
    target.print(f"{ttl_s:g} s", {"lease_id": lease_id, "ttl_seconds": ttl_s})


@command("lease revoke", _LEASES)
async def revoke(target: Target, lease_id: LeaseId) -> None:
    """End a lease now, and delete its keys; exit code 3 if it has ended already."""
    async with _client(target) as client:
        await client.revoke_lease(lease_id)
    target.print("OK", {"lease_id": lease_id, "ok": True})


@command("lease list", _LEASES)
async def list_leases(target: Target) -> None:
    """Show all leases, one a line: id, its whole time to live, its keys."""
    async with _client(target) as client:
        leases = await client.list_leases()
    if target.json:
        print_json([{"lease_id": each.lease_id, "ttl_seconds": each.ttl_s, "keys": each.keys} for each in leases])
    else:
        for lease_id, ttl_s, keys in leases:
            print(f"{lease_id}\t{ttl_s:g} s\t{keys} keys")
