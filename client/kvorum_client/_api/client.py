"""`KvorumClient`: the calls of the contract over several nodes, with failover inside one time budget per call."""

from __future__ import annotations

import inspect
import math
from random import Random
from typing import TYPE_CHECKING, Any, Self, TypeVar

from kvorum_client._api.reads import PAGE_PAIRS, Reads, binary, checked_age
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
from kvorum_client._calls.calls import Settings
from kvorum_client._calls.direct import DirectCaller
from kvorum_client._calls.inquiries import Inquiries
from kvorum_client._calls.moments import Moments
from kvorum_client._calls.sessions import random_client_id
from kvorum_client._calls.watch import Watch
from kvorum_client._connections.connection import REQUEST_BYTES_MAX
from kvorum_client._connections.tls import connect_tls
from kvorum_client._connections.tokens import Token
from kvorum_client._topology.leader import Strategy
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

T = TypeVar("T")


class KvorumClient(Reads, Inquiries):
    """
    A client of one kvorum cluster, for use on one event loop: make one inside each ``asyncio.run``, and after a fork.

    ::

        async with KvorumClient(["10.0.0.1:9090", "10.0.0.2:9090"]) as client:
            await client.set(b"key", b"value")

    Keys and values may also be ``str`` (written as UTF-8), ``bytearray`` or ``memoryview``; results are ``bytes``.

    Args:
        endpoints: ``host:port`` of one or more nodes; the others of their cluster are found through them.
        timeout_s: Time budget of one call with all its attempts; keep it above the server's own bound (10 s).
        attempt_timeout_s: Longest wait for a node that sends nothing, where the call may be repeated elsewhere.
        connect_timeout_s: Longest wait for a connection.
        consistency: Read level for get, get_range, scan and get_read_version; None leaves it to the node.
        connections_max: Connections to one node; renewals may have one more, and watches two.
        in_flight_max: Calls on one connection whose reply has not come yet.
        request_bytes_max: Largest request that is sent; a larger one is a `TooLargeError` at once. Nodes hang up on
            requests above their ``[limits] max_message_bytes``, so give the same number here.
        strategy: Which node answers reads: the ``leader``, each in turn (``round_robin``), the ``nearest``, or
            always the same (``sticky``). Writes and renewals go to the leader.
        max_age_s: How old the answers of get, get_range and scan may be unless a call says otherwise; see `get`.
        exactly_once: Give every write an identity, so that it is repeated after a lost reply and still takes effect
            once. Without, a write whose reply is lost ends as `OutcomeUnknownError` at once.
        tls: Files for encrypted connections; None: they are plain.
        token: Says who this client is, for clusters that ask. By default that of the environment: KVORUM_TOKEN_FILE,
            KVORUM_TOKEN, or in a pod of Kubernetes the mounted one of its ServiceAccount. It is sent only over
            connections that are encrypted or do not leave the machine.
        connector: Opens connections; default TCP on the running loop, with or without TLS.
        random: Source of jitter and of choices among equal nodes; a seeded one makes a run repeatable.
        new_client_id: Draws the 16 bytes that identify this client to the cluster. No two clients may share them, so
            leave it alone outside of simulations.
        on_wait: Called with a reason, such as ``no quorum: 1 of 3 nodes answers; b:9090 and c:9090 do not``, once no
            call has succeeded for a second because the cluster serves nobody, and again whenever the reason changes.
            The calls go on meanwhile. It runs on the event loop: it must return soon and not raise.
        observer: Is told of each call, of its attempts, and of the leader.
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
    ) -> None:
        if isinstance(endpoints, str) or not endpoints:
            text = "endpoints must be a list of host:port with at least one entry"
            raise ValueError(text)
        if consistency is not None and max_age_s is not None:
            text = "consistency and max_age_s exclude each other"
            raise ValueError(text)
        check_seconds("timeout_s", timeout_s)
        check_seconds("attempt_timeout_s", attempt_timeout_s)
        check_seconds("connect_timeout_s", connect_timeout_s)
        self._consistency = consistency
        self._max_age_s = checked_age(max_age_s)
        self._settings = Settings(
            timeout_s=timeout_s,
            attempt_timeout_s=attempt_timeout_s,
            connect_timeout_s=connect_timeout_s,
            status_timeout_s=1.0,
            connections_max=connections_max,
            in_flight_max=in_flight_max,
            leader_refresh_s=5.0,
            discovery_interval_s=0.1,
            exactly_once=exactly_once,
            strategy=_strategy(strategy),
            request_bytes_max=request_bytes_max,
        )
        self._caller = self._new_caller(
            endpoints,
            self._settings,
            connector=connector or (None if tls is None else connect_tls(tls)),
            random=random or Random(),
            new_client_id=new_client_id,
            on_wait=on_wait,
            token=token or Token.of_environment(),
            observer=observer,
        )
        self._contention = Contention()
        self._moments = Moments(self._caller)

    def _new_caller(self, *arguments: Any, **options: Any) -> DirectCaller:
        return DirectCaller(*arguments, **options)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """
        Close all connections. Calls in flight fail; a write among them with `OutcomeUnknownError`.

        In a child process, which inherited the client, it does nothing: the connections are its parent's.
        """
        await self._caller.close()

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
        Write a key; returns once the write is durable on a quorum.

        Args:
            key: 1 to 10,240 bytes.
            value: May be empty.
            family: Column family; None is the default one.
            lease: Delete the key when this lease ends (`grant_lease`), unless somebody writes it before.
            ttl_s: Delete the key after this time, unless somebody writes it before; 0.1 s to ten years.
            keep_ttl: Leave the key the lease or the time that it has; any other write takes them away.
            retry_unknown: Matters only without ``exactly_once``: repeat the write also if an attempt may have been
                done. Harmless unless somebody else writes the key in between: then the repetition overwrites theirs.
            timeout_s: Time budget instead of the client's.

        Raises:
            OutcomeUnknownError: No attempt said in time what became of the write: it may have been done, or may
                still be, once.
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
        await self._caller.call("setKey", fields, timeout_s=timeout_s, retry_unknown=retry_unknown)

    async def delete(
        self, key: Data, *, family: str | None = None, retry_unknown: bool = False, timeout_s: float | None = None
    ) -> None:
        """Remove a key; a missing key is no error. ``retry_unknown`` and errors as for `set`."""
        key = as_bytes("key", key)
        check_family(family)
        fields: dict[str, object] = {"key": key, "column_family": family}
        await self._caller.call("deleteKey", fields, timeout_s=timeout_s, retry_unknown=retry_unknown)

    async def set_versionstamped_key(
        self, key_buffer: Data, value: Data, *, family: str | None = None, timeout_s: float | None = None
    ) -> bytes:
        """Write under a key whose last 10 bytes the server replaces by the versionstamp; returns the final key."""
        key_buffer = as_bytes("key_buffer", key_buffer)
        value = as_bytes("value", value)
        check_family(family)
        fields: dict[str, object] = {"key_prefix": key_buffer, "value": value, "column_family": family}
        reply = await self._caller.call("setVersionstampedKey", fields, timeout_s=timeout_s)
        return binary(reply.generated_key)

    async def set_versionstamped_value(
        self, key: Data, value_buffer: Data, *, family: str | None = None, timeout_s: float | None = None
    ) -> bytes:
        """Write a value whose last 10 bytes the server replaces by the versionstamp; returns the final value."""
        key = as_bytes("key", key)
        value_buffer = as_bytes("value_buffer", value_buffer)
        check_family(family)
        fields: dict[str, object] = {"key": key, "value_prefix": value_buffer, "column_family": family}
        reply = await self._caller.call("setVersionstampedValue", fields, timeout_s=timeout_s)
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
        Add to a counter and return the sum; any number of clients may do so at once.

        A counter is a signed integer in eight bytes, the lowest first. A missing key counts as 0 and gets ``ttl_s``;
        one that exists keeps its lease or its time.

        Raises:
            NotACounterError: The key has another value.
            CounterOverflowError: The sum does not fit.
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
        """Like `set`, unless the key exists; returns whether it was written."""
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
        """Like `set` if the key has the ``expected`` bytes; returns whether it had. On both sides None is no key."""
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
        """Like `delete`; returns whether the key was there."""
        return bool(await self.remove_many([key], family=family, timeout_s=timeout_s))

    async def remove_many(
        self, keys: Iterable[Data], *, family: str | None = None, timeout_s: float | None = None
    ) -> int:
        """Delete keys at one version, up to 10,000 as in any transaction; returns how many of them were there."""
        check_family(family)
        steps = [operation("REMOVE", key, None, family) for key in as_keys(keys)]
        return int((await self._commit(steps, timeout_s)).existed or 0) if steps else 0

    async def expire(
        self, key: Data, ttl_s: float | None, *, family: str | None = None, timeout_s: float | None = None
    ) -> bool:
        """
        Have a key end after this time from now, or with None never; returns whether there is such a key.

        It leaves its lease. The value is not written: no transaction conflicts, and no watch hears of it.
        """
        check_family(family)
        step = operation("EXPIRE", as_bytes("key", key), None, family, **binding(None, ttl_s))
        return bool((await self._commit([step], timeout_s)).existed)

    async def _commit(self, operations: list[object], timeout_s: float | None, *, retry_unknown: bool = False) -> Any:
        fields: dict[str, object] = {"read_version": 0, "operations": operations, "read_conflict_keys": []}
        return await commit(self._caller, fields, timeout_s, retry_unknown=retry_unknown)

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
        Follow what changes: every commit, in order, without a gap, on whichever node serves.

        ::

            async for event in client.watch(b"config/"):
                print(event.key, event.value)

        To begin with what is there, read after this call: at any consistency, the answer is not older than the start.

        Args:
            prefix: Keys that begin like this; empty: all of them.
            family: Column family of ``prefix``; None is the default one.
            ranges: What to watch instead of a prefix, up to 100 ranges.
            from_version: Changes above this version are wanted, for example `Watch.version` of an earlier watch. None:
                changes from now on; the watch starts before any later call of this client.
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
        self._caller.check_process()
        return Watch(self._caller, ranges, from_version)

    # --- leases -----------------------------------------------------------------------------------------------------

    async def grant_lease(self, ttl_s: float, *, timeout_s: float | None = None) -> int:
        """
        Make a lease and return its id. Unless it is renewed in time it ends, and every key that was set with it.

        Args:
            ttl_s: How long it lives without being renewed, a second to a year. Renew it three times as often.
            timeout_s: Time budget instead of the client's.
        """
        fields: dict[str, object] = {"ttl_ms": milliseconds("ttl_s", ttl_s)}
        reply = await self._caller.call("grantLease", fields, timeout_s=timeout_s)
        return int(reply.lease_id)

    async def renew_lease(self, lease: int, *, timeout_s: float | None = None, attempt_s: float = math.inf) -> float:
        """
        Give a lease its whole time again. A node that is silent for ``attempt_s`` is given up for another one.

        Renewals have a connection of their own, and never wait for this client's other calls.

        Returns:
            For how many seconds it lives at least, counted from this call's beginning.

        Raises:
            LeaseNotFoundError: It has ended.
        """
        check_seconds("attempt_s", attempt_s)
        reply = await self._caller.call("renewLease", {"lease_id": lease}, timeout_s=timeout_s, attempt_s=attempt_s)
        return int(reply.ttl_ms) / 1000

    async def revoke_lease(self, lease: int, *, timeout_s: float | None = None) -> None:
        """
        End a lease at once, and delete its keys, all at one version.

        Raises:
            LeaseNotFoundError: It has ended already.
        """
        await self._caller.call("revokeLease", {"lease_id": lease}, timeout_s=timeout_s)

    async def list_leases(self, *, timeout_s: float | None = None) -> list[LeaseInfo]:
        """All leases that have not ended, oldest first; each page is of its own moment."""
        found: list[LeaseInfo] = []
        while True:
            fields: dict[str, object] = {
                "after": found[-1].lease_id if found else None,
                "limit": PAGE_PAIRS,
                "consistency": self._consistency,
            }
            reply = await self._caller.call("listLeases", fields, timeout_s=timeout_s)
            found += [LeaseInfo(each.lease_id, each.ttl_ms / 1000, each.keys) for each in reply.leases]
            if not reply.has_more:
                return found

    # --- transactions -------------------------------------------------------------------------------------------------

    def transaction(self, *, timeout_s: float | None = None) -> Transaction:
        """Begin a transaction; nothing is sent before its first read or its commit."""
        return Transaction(self._caller, timeout_s=timeout_s)

    @property
    def cluster_version(self) -> int | None:
        """The cluster version, which says what calls the nodes offer; None until one has answered."""
        return self._caller.nodes.cluster_version

    def owns(self, transaction: Transaction) -> bool:
        """Whether this client has begun that transaction, in this process."""
        return transaction._caller is self._caller  # noqa: SLF001 - of this package

    async def run(
        self,
        body: Callable[[Transaction], Awaitable[T]],
        *,
        attempts: int | None = None,
        retry_unknown: bool = False,
        timeout_s: float | None = None,
    ) -> T:
        """
        Run a function in a transaction, commit, and start it again on conflict for as long as there is time.

        Who has tried for the longest goes first, so many may change the same key at once. Returning means that the
        commit took effect, or that ``body`` cancelled the transaction; errors that ``body`` caught count nevertheless,
        see `Transaction`.

        Args:
            body: Called with a new transaction each time; must have no effects that may not happen twice. What it
                returns is returned after the commit.
            attempts: How often to try at most; None leaves it to the time.
            retry_unknown: Start again also if a commit may have been done; ``body`` must then find its own earlier
                writes harmless.
            timeout_s: Time after which no further attempt begins, and at most what each single call may take. By
                default four times the client's budget, and the client's budget for each call.

        Raises:
            TypeError: ``body`` is no async function; nothing was committed.
            ConflictError: Still in conflict after the last attempt.
            OutcomeUnknownError: A commit may have been done, and ``retry_unknown`` is off.
        """
        with self.attempts(attempts=attempts, retry_unknown=retry_unknown, timeout_s=timeout_s) as tries:
            while True:
                transaction = tries.begin()
                transaction._runs(body, may_skip_quorum=False)  # noqa: SLF001 - of this package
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
                    if not await tries._is_void(problem):  # noqa: SLF001 - of this package
                        raise
                else:
                    return result

    def attempts(
        self, *, attempts: int | None = None, retry_unknown: bool = False, timeout_s: float | None = None
    ) -> Attempts:
        """Do what `run` does step by step, for whoever cannot hand over an async function; arguments as there."""
        return Attempts(
            self._caller, self._contention, attempts=attempts, retry_unknown=retry_unknown, timeout_s=timeout_s
        )


def _strategy(name: str) -> Strategy:
    try:
        return Strategy(name)
    except ValueError:
        text = f"strategy {name!r}: there are {', '.join(Strategy)}"
        raise ValueError(text) from None
