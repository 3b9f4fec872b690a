"""Calls that several tests of the Thrift edge make."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.cache.caches import Caches
from kvorum.cache.requests import FIRST_WRITE, Reply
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


class CacheWithoutQuorum:
    """The real entries. A write is answered at once, or when the test says so."""

    def __init__(self):
        self.caches, self.held = Caches(10**7), None

    def get_at_once(self, name, keys):
        return self.caches.get(name, keys, 0)

    def ask(self, request, pending, _deadline):
        if request.kind < FIRST_WRITE:
            pending.replied(self.caches.read(request, 0))
            return
        outcome = self.caches.write(request, 0)
        answer = pending.replied if isinstance(outcome, Reply) else pending.refused
        if self.held is None:
            answer(outcome)
        else:
            self.held.append(lambda: answer(outcome))
