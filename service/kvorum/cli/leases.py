"""``kvorum lease``: grant, renew, revoke and list."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from kvorum.cli._times import as_time
from kvorum.cli.declare import command
from kvorum.cli.output import print_json, usage_error
from kvorum.cli.target import ENDPOINTS, OUTPUT, TIMEOUT, Target, target_from, url_option
from kvorum_client import KvorumClient

LeaseId = Annotated[int, typer.Argument(help="The id of the lease, as kvorum lease grant printed it.", min=1)]
_URL: Final = url_option("A cluster or a file: directory, instead of --endpoints. A subspace in the URL is ignored.")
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
    ttl: Annotated[
        float,
        typer.Argument(
            help="Seconds until the lease expires unless it is renewed, from 1 second to a year.",
            **as_time(least=1, metavar=None),
        ),
    ],
) -> None:
    """Create a lease and print its id. Attach keys to the lease with kvorum set --lease."""
    async with _client(target) as client:
        lease_id = await client.grant_lease(ttl)
    target.print(lease_id, {"lease_id": lease_id, "ttl_seconds": ttl})


@command("lease renew", _LEASES)
async def renew(target: Target, lease_id: LeaseId) -> None:
    """Reset a lease to its full TTL. The exit code is 3 if the lease has expired or was revoked."""
    async with _client(target) as client:
        ttl_s = await client.renew_lease(lease_id)
    target.print(f"{ttl_s:g} s", {"lease_id": lease_id, "ttl_seconds": ttl_s})


@command("lease revoke", _LEASES)
async def revoke(target: Target, lease_id: LeaseId) -> None:
    """Revoke a lease and delete its keys. The exit code is 3 if the lease has already expired or was revoked."""
    async with _client(target) as client:
        await client.revoke_lease(lease_id)
    target.print("OK", {"lease_id": lease_id, "ok": True})


@command("lease list", _LEASES)
async def list_leases(target: Target) -> None:
    """List all leases. Each line has the id, the full TTL and the keys of one lease."""
    async with _client(target) as client:
        leases = await client.list_leases()
    if target.json:
        print_json([{"lease_id": each.lease_id, "ttl_seconds": each.ttl_s, "keys": each.keys} for each in leases])
    else:
        for lease_id, ttl_s, keys in leases:
            print(f"{lease_id}\t{ttl_s:g} s\t{keys} keys")
