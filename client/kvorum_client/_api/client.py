"""`KvorumClient`: the calls of the contract over several nodes, with failover inside one time budget per call."""

from __future__ import annotations

import inspect
import math
from random import Random
from typing import TYPE_CHECKING, Any, Self

from kvorum_client._api.reads import PAGE_PAIRS, Reads, binary, checked_age
from kvorum_client._base import times
from kvorum_client._base.arguments import (
    as_bytes,
    as_keys,
    as_range,
    binding,
    check_family,
    check_integer,
    check_seconds,
    end_of_prefix,
    milliseconds,
)
from kvorum_client._base.counters import as_amount
from kvorum_client._base.interrupts import pass_on
from kvorum_client._calls.batches import commit, operation
from kvorum_client._calls.cache import CacheCalls
from kvorum_client._calls.calls import STAYS_HERE, Settings
from kvorum_client._calls.direct import DirectCaller
from kvorum_client._calls.inquiries import Inquiries
from kvorum_client._calls.moments import Moments
from kvorum_client._calls.sessions import random_client_id
from kvorum_client._calls.watch import Watch
from kvorum_client._connections.connection import REQUEST_BYTES_MAX
from kvorum_client._connections.dialling import Plain
from kvorum_client._connections.tls import connect_tls
from kvorum_client._connections.tokens import Token
from kvorum_client._monitor.leader import Strategy
from kvorum_client._transactions.attempts import Attempts
from kvorum_client._transactions.contention import Contention
from kvorum_client._transactions.transaction import Transaction
from kvorum_client.errors import InvalidRequestError, KvorumError
from kvorum_client.results import LeaseInfo, WatchRange

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence
    from types import TracebackType

    from kvorum_client._base.arguments import Data
    from kvorum_client._connections.pool import Connector
    from kvorum_client._connections.tls import Tls
    from kvorum_client.observer import Observer


class KvorumClient(Reads, Inquiries):
    """
    The byte-level asyncio client of one kvorum cluster. Most programs use `kvorum.connect` instead.

    A client belongs to one event loop: create one inside each ``asyncio.run``, and after a fork.

    ```python
    async with KvorumClient(["10.0.0.1:9090", "10.0.0.2:9090"]) as client:
        await client.set(b"key", b"value")
    ```

    Keys and values may also be ``str`` (written as UTF-8), ``bytearray`` or ``memoryview``; results are ``bytes``.

    Args:
        endpoints: ``host:port`` of one or more nodes; the other nodes are discovered through them.
        timeout_s: Seconds for one call with all its attempts; keep it above the server's own timeout (10 s).
        attempt_timeout_s: Seconds to wait for a silent node, if the call can be retried on another node.
        connect_timeout_s: Seconds to wait for a connection.
        consistency: The consistency level of reads outside transactions; None uses the node's default.
        connections_max: The maximum number of connections to a node, plus one for renewals and two for watches.
        in_flight_max: The maximum number of unanswered calls on one connection.
        request_bytes_max: The maximum size of a request; a larger one raises `TooLargeError` without being sent. Use
            the nodes' ``[limits] max_message_bytes``, above which they close the connection.
        strategy: Which node answers reads: the ``leader``, each in turn (``round_robin``), the ``nearest``, or
            always the same (``sticky``). Writes and renewals go to the leader.
        max_age_s: Seconds by which get, get_range and scan may be stale by default; see `get`.
        exactly_once: Give each write an id, so that it can be retried after a lost reply and takes effect once. If
            False, a lost reply raises `OutcomeUnknownError` at once.
        tls: The certificate files for TLS; None connects without encryption.
        token: The authentication token. The default is KVORUM_TOKEN_FILE, KVORUM_TOKEN, or the ServiceAccount token of
            a Kubernetes pod. It is sent only over connections that are encrypted or local to the machine.
        connector: Opens connections; default TCP on the running loop, with or without TLS.
        random: Source of jitter and of choices among equal nodes; a seeded one makes a run repeatable.
        new_client_id: Generates the client's 16-byte id, which must be unique. Override it only in simulations.
        on_wait: Called with a reason, such as ``no quorum: 1 of 3 nodes answers; b:9090 and c:9090 do not``, when the
            cluster has served no call for a second, and again whenever the reason changes. Calls keep retrying
            meanwhile. The callback runs on the event loop: it must return quickly and not raise.
        observer: Receives each call, its attempts, and leader changes.
        witnesses: Let a blocking call ask a follower beside the leader, which saves a round trip.
        dial_witnesses: Connect to the members' own addresses for that purpose, even without ``tls``.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        timeout_s: float = 15.0,
        attempt_timeout_s: float = 5.5,
        connect_timeout_s: float = 2.0,
        consistency: str | None = None,
        connections_max: int = 8,
        in_flight_max: int = 256,
        request_bytes_max: int = REQUEST_BYTES_MAX,
        strategy: str = "leader",
        max_age_s: float | None = None,
        exactly_once: bool = True,
        tls: Tls | None = None,
        token: Token | None = None,
        connector: Connector | None = None,
        random: Random | None = None,
        new_client_id: Callable[[], bytes] = random_client_id,
        on_wait: Callable[[str], None] | None = None,
        observer: Observer | None = None,
        witnesses: bool = True,
        dial_witnesses: bool = False,
    ) -> None:
        _check_endpoints(endpoints)
        _check_freshness(consistency, max_age_s)
        check_seconds("timeout_s", timeout_s)
        check_seconds("attempt_timeout_s", attempt_timeout_s)
        check_seconds("connect_timeout_s", connect_timeout_s)
        self._consistency = consistency
        self._max_age_s = checked_age(max_age_s)
        self._settings = Settings(
            timeout_s=timeout_s,
            attempt_timeout_s=attempt_timeout_s,
            connect_timeout_s=connect_timeout_s,
            status_timeout_s=times.QUESTION_S,
            connections_max=connections_max,
            in_flight_max=in_flight_max,
            leader_refresh_s=times.REFRESH_S,
            discovery_interval_s=0.1,
            exactly_once=exactly_once,
            strategy=_strategy(strategy),
            request_bytes_max=request_bytes_max,
            witnesses=witnesses,
            dial_witnesses=dial_witnesses or tls is not None,
        )
        self.caller = self._new_caller(
            endpoints,
            self._settings,
            connector=connector or (Plain(endpoints) if tls is None else connect_tls(tls)),
            random=random or Random(),
            new_client_id=new_client_id,
            on_wait=on_wait,
            token=token or Token.of_environment(),
            observer=observer,
        )
        self._contention = Contention()
        self._moments = Moments(self.caller)
        self.cache = CacheCalls(self.caller, consistency, new_client_id)

    def _new_caller(self, *arguments: Any, **options: Any) -> DirectCaller:
        return DirectCaller(*arguments, **options)

    def __getstate__(self) -> dict[str, Any]:
        return {"_stays_here": STAYS_HERE} | vars(self)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """
        Close all connections. Calls in flight fail; a write among them with `OutcomeUnknownError`.

        In a forked child this does nothing, because the connections belong to the parent.
        """
        await self.caller.close()

    # --- single keys ----------------------------------------------------------------------------------------------

    async def set(
        self,
        key: Data,
        value: Data,
        *,
        family: str | None = None,
        lease: int | None = None,
        ttl_s: float | None = None,
        keep_ttl: bool = False,
        retry_unknown: bool = False,
        timeout_s: float | None = None,
    ) -> None:
        """
        Set the value of a key. Returns once the write is durable on a quorum.

        Args:
            key: The key, of 1 to 10,240 bytes.
            value: The value, which may be empty.
            family: The column family; None is the default family.
            lease: A lease id from `grant_lease`. The key is deleted when the lease ends, unless it is written again.
            ttl_s: Seconds after which the key expires, unless it is written again; 0.1 s to ten years.
            keep_ttl: Keep the key's current TTL or lease, which a write otherwise removes.
            retry_unknown: Without ``exactly_once``, retry even if an attempt may have taken effect. The retry may
                overwrite what another client wrote in between.
            timeout_s: Seconds for this call, overriding the client's timeout.

        Raises:
            OutcomeUnknownError: No reply arrived in time. The write may have taken effect, or may still do so, once.
            LeaseNotFoundError: The lease has ended; nothing was written.
        """
        key = as_bytes("key", key)
        value = as_bytes("value", value)
        check_family(family)
        ends = binding(lease, ttl_s, keep_ttl=keep_ttl)
        if keep_ttl:
            await self._commit([operation("SET_KEEP_TTL", key, value, family)], timeout_s, retry_unknown=retry_unknown)
            return
        fields: dict[str, object] = {"key": key, "value": value, "column_family": family, **ends}
        await self.caller.call("setKey", fields, timeout_s=timeout_s, retry_unknown=retry_unknown)

    async def delete(
        self, key: Data, *, family: str | None = None, retry_unknown: bool = False, timeout_s: float | None = None
    ) -> None:
        """Delete a key. A missing key is not an error. The options and errors are those of `set`."""
        key = as_bytes("key", key)
        check_family(family)
        fields: dict[str, object] = {"key": key, "column_family": family}
        await self.caller.call("deleteKey", fields, timeout_s=timeout_s, retry_unknown=retry_unknown)

    async def set_versionstamped_key(
        self, key_buffer: Data, value: Data, *, family: str | None = None, timeout_s: float | None = None
    ) -> bytes:
        """Write under a key whose last 10 bytes the server replaces by the versionstamp; returns the final key."""
        key_buffer = as_bytes("key_buffer", key_buffer)
        value = as_bytes("value", value)
        check_family(family)
        fields: dict[str, object] = {"key_prefix": key_buffer, "value": value, "column_family": family}
        reply = await self.caller.call("setVersionstampedKey", fields, timeout_s=timeout_s)
        return binary(reply.generated_key)

    async def set_versionstamped_value(
        self, key: Data, value_buffer: Data, *, family: str | None = None, timeout_s: float | None = None
    ) -> bytes:
        """Write a value whose last 10 bytes the server replaces by the versionstamp; returns the final value."""
        key = as_bytes("key", key)
        value_buffer = as_bytes("value_buffer", value_buffer)
        check_family(family)
        fields: dict[str, object] = {"key": key, "value_prefix": value_buffer, "column_family": family}
        reply = await self.caller.call("setVersionstampedValue", fields, timeout_s=timeout_s)
        return binary(reply.generated_value)

    # --- writes that answer: each is one request, and a repeated one gets the answer of the first --------------------

    async def increment(
        self,
        key: Data,
        amount: int = 1,
        *,
        family: str | None = None,
        ttl_s: float | None = None,
        timeout_s: float | None = None,
    ) -> int:
        """
        Atomically add ``amount`` to a counter, and return the new value.

        A counter is a signed 64-bit little-endian integer. A missing key counts as 0, and expires after ``ttl_s``
        seconds. An existing key keeps its TTL or lease.

        Raises:
            NotACounterError: The key's value is not a counter.
            CounterOverflowError: The sum does not fit into 64 bits.
        """
        check_family(family)
        step = operation("INCREMENT", as_bytes("key", key), as_amount(amount), family, **binding(None, ttl_s))
        return int((await self._commit([step], timeout_s)).numbers[0])

    async def set_if_absent(
        self,
        key: Data,
        value: Data,
        *,
        family: str | None = None,
        lease: int | None = None,
        ttl_s: float | None = None,
        timeout_s: float | None = None,
    ) -> bool:
        """Set a key only if it does not exist, and return whether it was set. The options are those of `set`."""
        value = as_bytes("value", value)
        return await self.compare_and_set(
            key, None, value, family=family, lease=lease, ttl_s=ttl_s, timeout_s=timeout_s
        )

    async def compare_and_set(
        self,
        key: Data,
        expected: Data | None,
        value: Data | None,
        *,
        family: str | None = None,
        lease: int | None = None,
        ttl_s: float | None = None,
        keep_ttl: bool = False,
        timeout_s: float | None = None,
    ) -> bool:
        """
        Atomically set a key if its value equals ``expected``, and return whether it did.

        ``expected=None`` requires that the key does not exist. ``value=None`` deletes the key.
        """
        key = as_bytes("key", key)
        check_family(family)
        ends = binding(lease, ttl_s, keep_ttl=keep_ttl)
        if expected is None:
            condition = operation("IF_ABSENT", key, None, family)
        else:
            condition = operation("IF_EQUAL", key, as_bytes("expected", expected), family)
        if value is None:
            write = operation("REMOVE", key, None, family, **ends)
        else:
            write = operation("SET_KEEP_TTL" if keep_ttl else "set", key, as_bytes("value", value), family, **ends)
        return not (await self._commit([condition, write], timeout_s)).unmet

    async def remove(self, key: Data, *, family: str | None = None, timeout_s: float | None = None) -> bool:
        """Delete a key, and return whether it existed."""
        return bool(await self.remove_many([key], family=family, timeout_s=timeout_s))

    async def remove_many(
        self, keys: Iterable[Data], *, family: str | None = None, timeout_s: float | None = None
    ) -> int:
        """Atomically delete up to 10,000 keys, and return how many of them existed."""
        check_family(family)
        steps = [operation("REMOVE", key, None, family) for key in as_keys(keys)]
        return int((await self._commit(steps, timeout_s)).existed or 0) if steps else 0

    async def expire(
        self, key: Data, ttl_s: float | None, *, family: str | None = None, timeout_s: float | None = None
    ) -> bool:
        """
        Make a key expire in ``ttl_s`` seconds, or never if that is None. Returns whether the key exists.

        The key is detached from its lease. The value is not rewritten, so this causes no conflict and no watch event.
        """
        check_family(family)
        step = operation("EXPIRE", as_bytes("key", key), None, family, **binding(None, ttl_s))
        return bool((await self._commit([step], timeout_s)).existed)

    async def _commit(self, operations: list[object], timeout_s: float | None, *, retry_unknown: bool = False) -> Any:
        fields: dict[str, object] = {"read_version": 0, "operations": operations, "read_conflict_keys": []}
        return await commit(self.caller, fields, timeout_s, retry_unknown=retry_unknown)

    # --- changes ----------------------------------------------------------------------------------------------------

    def watch(
        self,
        prefix: Data = b"",
        *,
        family: str | None = None,
        ranges: Sequence[WatchRange] | None = None,
        from_version: int | None = None,
    ) -> Watch:
        """
        Watch a prefix or key ranges; returns an async iterator of their changes, in commit order and without gaps.

        ```python
        async for event in client.watch(b"config/"):
            print(event.key, event.value)
        ```

        The watch fails over between nodes. To get the existing keys too, read them after this call: at any consistency
        level, that read is not older than the start of the watch.

        Args:
            prefix: The prefix of the keys to watch; an empty prefix matches all keys.
            family: The column family of ``prefix``; None is the default family.
            ranges: Up to 100 key ranges to watch instead of a prefix.
            from_version: The version after which to start, such as `Watch.version` of an earlier watch. By default the
                watch starts now, before any later call of this client.
        """
        if ranges is None:
            prefix = as_bytes("prefix", prefix)
            ranges = (WatchRange(prefix, end_of_prefix(prefix), family),)
        elif prefix or family is not None:
            text = "give a prefix and its family, or ranges"
            raise InvalidRequestError(text)
        ranges = [WatchRange(*as_range(begin, end), name) for begin, end, name in ranges]
        for each in ranges:
            check_family(each.family)
        check_integer("from_version", from_version)
        self.caller.check_process()
        return Watch(self.caller, ranges, from_version)

    # --- leases -----------------------------------------------------------------------------------------------------

    async def grant_lease(self, ttl_s: float, *, timeout_s: float | None = None) -> int:
        """
        Create a lease and return its id. Unless it is renewed in time, the lease expires and its keys are deleted.

        Args:
            ttl_s: Seconds that the lease lives without a renewal, from a second to a year. Renew three times per TTL.
            timeout_s: Seconds for this call, overriding the client's timeout.
        """
        fields: dict[str, object] = {"ttl_ms": milliseconds("ttl_s", ttl_s)}
        reply = await self.caller.call("grantLease", fields, timeout_s=timeout_s)
        return int(reply.lease_id)

    async def renew_lease(self, lease: int, *, timeout_s: float | None = None, attempt_s: float = math.inf) -> float:
        """
        Reset a lease to its full time to live.

        If a node is silent for ``attempt_s`` seconds, another node is tried. Renewals have a connection of their own,
        and never wait for this client's other calls.

        Returns:
            The seconds that the lease lives at least, counted from the start of this call.

        Raises:
            LeaseNotFoundError: The lease has ended.
        """
        check_seconds("attempt_s", attempt_s)
        reply = await self.caller.call("renewLease", {"lease_id": lease}, timeout_s=timeout_s, attempt_s=attempt_s)
        return int(reply.ttl_ms) / 1000

    async def revoke_lease(self, lease: int, *, timeout_s: float | None = None) -> None:
        """
        Revoke a lease, and atomically delete its keys.

        Raises:
            LeaseNotFoundError: The lease has already ended.
        """
        await self.caller.call("revokeLease", {"lease_id": lease}, timeout_s=timeout_s)

    async def list_leases(self, *, timeout_s: float | None = None) -> list[LeaseInfo]:
        """Return all live leases, oldest first. A long list is read in pages, each from its own snapshot."""
        found: list[LeaseInfo] = []
        while True:
            fields: dict[str, object] = {
                "after": found[-1].lease_id if found else None,
                "limit": PAGE_PAIRS,
                "consistency": self._consistency,
            }
            reply = await self.caller.call("listLeases", fields, timeout_s=timeout_s)
            found += [LeaseInfo(each.lease_id, each.ttl_ms / 1000, each.keys) for each in reply.leases]
            if not reply.has_more:
                return found

    # --- transactions -------------------------------------------------------------------------------------------------

    def transaction(self, *, timeout_s: float | None = None) -> Transaction:
        """Begin a transaction; nothing is sent before its first read or its commit."""
        return Transaction(self.caller, timeout_s=timeout_s)

    @property
    def cluster_version(self) -> int | None:
        """The cluster version, which says what calls the nodes offer; None until one has answered."""
        return self.caller.nodes.cluster_version

    def owns(self, transaction: Transaction) -> bool:
        """Return whether this client began the transaction, in this process."""
        return transaction.caller is self.caller

    async def run[T](
        self,
        body: Callable[[Transaction], Awaitable[T]],
        *,
        attempts: int | None = None,
        retry_unknown: bool = False,
        timeout_s: float | None = None,
    ) -> T:
        """
        Await ``body(tr)`` in a transaction, commit, and return its result. Retries on conflict.

        Under contention, the transaction that has been retrying longest goes first. A normal return means that the
        commit took effect, or that ``body`` cancelled the transaction. A failed read fails the commit even if ``body``
        caught the error; see `Transaction`.

        Args:
            body: An async function, called with a new transaction for each attempt. Its side effects may be repeated.
            attempts: The maximum number of attempts; None retries until the timeout.
            retry_unknown: Retry even if a commit may have taken effect. ``body`` must then be idempotent.
            timeout_s: Seconds after which no further attempt begins; also the timeout of each call. By default the
                attempts have four times the client's timeout, and each call has the client's timeout.

        Raises:
            TypeError: ``body`` is not an async function; nothing was committed.
            ConflictError: The last attempt conflicted too.
            OutcomeUnknownError: A commit may have taken effect, and ``retry_unknown`` is off.
        """
        with self.attempts(attempts=attempts, retry_unknown=retry_unknown, timeout_s=timeout_s) as tries:
            while True:
                transaction = tries.begin()
                transaction.runs(body, may_skip_quorum=False)
                try:
                    running: Any = body(transaction)
                    if not inspect.isawaitable(running):
                        # Not asked of the function itself: a lambda may return the coroutine of an async one.
                        text = f"pass an async function to run: {body!r} returned {type(running).__name__}"
                        raise TypeError(text)
                    result: T = await running
                    await transaction.finish()
                except KvorumError as problem:
                    pass_on(problem)
                    await tries.again(problem)
                except (Exception, SystemExit) as problem:
                    if not await tries.goes_on_after(problem):
                        raise
                else:
                    return result

    def attempts(
        self, *, attempts: int | None = None, retry_unknown: bool = False, timeout_s: float | None = None
    ) -> Attempts:
        """Return the retry loop of `run` as an object, to drive step by step. The arguments are those of `run`."""
        return Attempts(
            self.caller, self._contention, attempts=attempts, retry_unknown=retry_unknown, timeout_s=timeout_s
        )


def _check_freshness(consistency: str | None, max_age_s: float | None) -> None:
    if consistency is not None and max_age_s is not None:
        text = "consistency and max_age_s exclude each other"
        raise ValueError(text)


def _check_endpoints(endpoints: Sequence[str]) -> None:
    if isinstance(endpoints, str) or not endpoints:
        text = "endpoints must be a list of host:port with at least one entry"
        raise ValueError(text)


def _strategy(name: str) -> Strategy:
    try:
        return Strategy(name)
    except ValueError:
        text = f"strategy {name!r}: there are {', '.join(Strategy)}"
        raise ValueError(text) from None
