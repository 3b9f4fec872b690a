"""Calls that several tests of the Thrift edge make."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.cluster_version import ACCESS_CONTROL, NEWEST, encode_version
from kvorum.core.codec import encode_operation
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.operations import AccessChange

if TYPE_CHECKING:
    from kvorum.security.accounts import Account


def close(edge, **users: Account) -> None:
    """Make it the edge of a closed cluster with these users."""
    if not edge.executor.applied_index:
        entry = Entry.create(1, 1, EntryKind.CLUSTER_VERSION, 1, encode_version(ACCESS_CONTROL))
        edge.executor.apply_group([entry])
    records = tuple((name.encode(), account.encode()) for name, account in users.items())
    edge.routing.apply(encode_operation(AccessChange(edge.executor.access.version, closed=True, records=records)))


ONE = (1).to_bytes(8, "little")


def rise(edge, version=NEWEST):
    index = edge.executor.applied_index + 1
    edge.executor.apply_group([Entry.create(index, 1, EntryKind.CLUSTER_VERSION, 0, encode_version(version))])


async def commit(line, *operations):
    return await line.call("atomicCommit", read_version=0, operations=list(operations), read_conflict_keys=[])
