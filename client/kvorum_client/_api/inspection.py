"""Bounded reads for tools that show a database to people: each is one request, whatever the database holds."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, NamedTuple

from kvorum_client._calls.batches import PAGE_KEYS, commit, operation
from kvorum_client._calls.watch import watch_request
from kvorum_client._connections.wire import new_struct
from kvorum_client._transactions.reader import means_unknown_family
from kvorum_client.errors import ConflictError, FutureVersionError, InvalidRequestError, TransactionTooOldError
from kvorum_client.results import LeaseInfo, NodeStatus, node_status

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kvorum_client._api.client import KvorumClient
    from kvorum_client._transactions.transaction import Transaction


class Unchanged(NamedTuple):
    """The condition that nothing was written to some ranges after a version."""

    since: int
    ranges: Sequence[tuple[bytes, bytes]]


class Inspector:
    """Reads one column family of a client; None is the default one."""

    def __init__(self, client: KvorumClient, family: str | None = None) -> None:
        self.client = client
        self.family = family
        self._caller = client.caller

    async def overview(self, endpoint: str | None = None) -> tuple[NodeStatus, dict[str, Any]]:
        """What a node says of itself, by default the first."""
        endpoint, timeout_s = endpoint or self.client.endpoints[0], self._caller.settings.status_timeout_s
        reply = await self._caller.call_node(endpoint, "getStatus", {"with_overview": True}, timeout_s)
        return node_status(endpoint, reply), json.loads(reply.overview or "{}")

    async def load(self, look_id: int, prefix: bytes, timeout_s: float, *, is_last: bool) -> dict[str, Any]:
        """What the first node has measured since the previous call of this look."""
        fields: dict[str, object] = {"look_id": look_id, "prefix": prefix, "is_last": is_last}
        reply = await self._caller.call_node(self.client.endpoints[0], "getLoad", fields, timeout_s)
        return dict(json.loads(reply.load))

    async def figures(self) -> tuple[dict[str, Any], int]:
        """The overview of any node that answers, and the oldest readable version."""
        reply = await self._caller.call("getStatus", {"with_overview": True})
        return json.loads(reply.overview or "{}"), reply.low_watermark or 0

    async def user_of(self, token: str) -> str:
        """Whom a token belongs to. It is sent to the first endpoint as it is: the connection must be a private one."""
        endpoint, timeout_s = self.client.endpoints[0], self._caller.settings.timeout_s
        return str((await self._caller.call_node(endpoint, "authenticate", {"token": token}, timeout_s)).user)

    async def commit_if(
        self, transaction: Transaction, expected: Mapping[bytes, bytes | None], unchanged: Unchanged | None = None
    ) -> bool:
        """
        Commit the writes of a transaction that has read nothing, in one request; returns whether that was done.

        The condition is that keys have the ``expected`` values, where None is a missing key, and that the
        ``unchanged`` ranges are so.
        """
        writes = transaction.operations
        transaction.cancel()
        conditions = [
            operation("IF_ABSENT" if value is None else "IF_EQUAL", key, value, self.family)
            for key, value in expected.items()
        ]
        fields: dict[str, object] = {"read_version": 0, "operations": [*conditions, *writes], "read_conflict_keys": []}
        if unchanged is not None:
            fields["read_version"] = unchanged.since
            fields["read_conflict_ranges"] = [
                new_struct("ConflictRange", begin_key=begin, end_key=end, column_family=self.family)
                for begin, end in unchanged.ranges
            ]
        try:
            return not (await commit(self._caller, fields, None)).unmet
        except ConflictError, TransactionTooOldError, FutureVersionError:
            return False

    async def judge(self, transaction: Transaction) -> None:
        """
        Raise what a node would say against the keys, sizes and times of a transaction's writes; nothing is written.

        Nodes check those before the type of a later operation (contract section 3.1), and no node knows this one.
        """
        operations = [*transaction.operations, operation("", b"k", None, None)]
        try:
            await self._caller.call(
                "atomicCommit", {"read_version": 0, "operations": operations, "read_conflict_keys": []}
            )
        except InvalidRequestError as problem:
            if problem.code != "INVALID_OPERATION":
                raise

    async def _at(self, method: str, version: int, **fields: object) -> Any:
        """A reply; None if the family did not exist at that version."""
        try:
            return await self._caller.call(method, {**fields, "column_family": self.family, "read_version": version})
        except InvalidRequestError as problem:
            if means_unknown_family(problem, self.family):
                return None
            raise

    async def keys(self, begin: bytes, end: bytes, version: int, limit: int) -> tuple[list[bytes], bool]:
        """The first keys of a range at a version, perhaps fewer than asked for; and whether there are more."""
        reply = await self._at("getKeys", version, begin_key=begin, end_key=end, limit=limit)
        return ([], False) if reply is None else (reply.keys, reply.has_more)

    async def count(self, begin: bytes, end: bytes, version: int, limit: int) -> tuple[int, bytes | None]:
        """How many of the first keys of a range were counted, and where to go on; None at the end."""
        reply = await self._at("getKeys", version, begin_key=begin, end_key=end, limit=limit, count_only=True)
        return (0, None) if reply is None else (reply.count, reply.next_key if reply.has_more else None)

    async def sized_keys(self, begin: bytes, end: bytes) -> tuple[list[bytes], list[int], bytes | None]:
        """The first keys of a range, the lengths of their values, and where to go on; None at the end."""
        reply = await self._sizes("getKeys", begin_key=begin, end_key=end)
        return reply.keys, reply.sizes, reply.next_key if reply.has_more else None

    async def sizes(self, keys: Sequence[bytes]) -> list[int]:
        """The lengths of the first keys' values; -1 for a missing key."""
        return list((await self._sizes("getMany", keys=list(keys[:PAGE_KEYS]))).sizes)

    async def _sizes(self, method: str, **fields: object) -> Any:
        return await self._caller.call(method, {**fields, "column_family": self.family, "with_sizes": True})

    async def value(self, key: bytes, version: int) -> bytes | None:
        """What a key held at a version."""
        reply = await self._at("snapshotGet", version, key=key)
        return bytes(reply.value) if reply is not None and reply.found else None

    async def describe(self, keys: Sequence[bytes]) -> list[Any]:
        """The structs ``Found``, with times to live; of the first keys only, if their values fill a reply."""
        fields: dict[str, object] = {"keys": list(keys), "column_family": self.family, "with_ttl": True}
        fields["consistency"] = "read_index"
        return list((await self._caller.call("getMany", fields)).results) if keys else []

    async def changes(self, ranges: Sequence[tuple[bytes, bytes]], after: int, limit: int) -> Any:
        """The reply of a watch that does not wait."""
        named = [(low, high, self.family) for low, high in ranges]
        return await self._caller.call("watch", watch_request(named, after, 0, limit))

    async def leases(self, after: int, limit: int) -> tuple[list[LeaseInfo], bool]:
        """The leases after one, and whether there are more."""
        reply = await self._caller.call("listLeases", {"after": after, "limit": limit})
        return [LeaseInfo(each.lease_id, each.ttl_ms / 1000, each.keys) for each in reply.leases], reply.has_more
