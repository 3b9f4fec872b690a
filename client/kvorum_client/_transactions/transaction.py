"""
Optimistic transactions: reads at one version, writes kept here until the commit, one conflict check at the end.

`Transaction` checks arguments, lays its own writes over what it reads, and commits. Its parts hold the rest:

    Reader      the read version, what was read at it, the reads under way, and the `failure` that forbids a commit
    Scopes      the writes, and whose turn it is among joined functions

    state       `closed`    `failure`   who brings it about
    open        no          none        the constructor
    doomed      no          set         `Reader`, when a read fails or proves outdated; the commit will raise that
    committing  yes         none        `commit`; `check_required` opens it again while `on_required` runs
    committed   yes         none        `commit`; only one with writes has a `committed_version`
    failed      yes         set         `commit`, which may not know the outcome; or `_fail_if_torn`
    cancelled   yes         none        `cancel`, from open or doomed

A transaction without writes needs no commit round: everything it read is of one moment.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, Final, Literal, Self

from kvorum_client._base.arguments import as_bytes, as_keys, as_range, binding, check_family
from kvorum_client._base.counters import _IF_JSON, NotACounterError, _CounterError, as_amount, incremented
from kvorum_client._base.inline import on_loop
from kvorum_client._base.interrupts import is_interrupt
from kvorum_client._calls.batches import commit, operation, times_left
from kvorum_client._connections.wire import new_struct, struct_type
from kvorum_client._transactions.increments import first_failing, quieted
from kvorum_client._transactions.overlay import (
    DEFAULT_END,
    RangeRead,
    family_name,
    must_be_stampable,
)
from kvorum_client._transactions.reader import FIRST_READS_MAX, Reader
from kvorum_client._transactions.scopes import Scopes
from kvorum_client._transactions.turn import Turn
from kvorum_client.errors import (
    ConflictError,
    InvalidRequestError,
    KvorumError,
    OutcomeUnknownError,
    TransactionClosedError,
    TransactionTooOldError,
    UnreadableError,
)
from kvorum_idl.values import INCREMENTS_MAX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable
    from types import TracebackType

    from kvorum_client._base.arguments import Data
    from kvorum_client._calls.calls import Caller
    from kvorum_client._transactions.atomic import Pending
    from kvorum_client._transactions.contention import Contender
    from kvorum_client._transactions.overlay import Overlay, Read
    from kvorum_client._transactions.reader import OnFailure, OnRead
    from kvorum_client._transactions.scopes import Scope
    from kvorum_client.results import KeyValue

PAGE_PAIRS: Final = 10_000
"""Pairs asked for at once by a range read."""

NUMBER_BYTES_MAX: Final = 16
"""Longest number that the cluster adds and compares."""

RUN_BUDGETS: Final = 4
"""How many times the budget of a call a transaction may go on: the changes of many others may come first."""


class Transaction:
    """
    One attempt of a byte-level transaction. `KvorumClient.transaction` returns one; `KvorumClient.run` adds retries.

    As a context manager it commits at the end of the block, unless the block raised, committed or cancelled. Keys and
    values are as for `KvorumClient`.

    - All reads see one snapshot, plus the transaction's own writes. The snapshot includes every write that was
      acknowledged before the first read.
    - The commit applies all writes once, at one version, or none of them.
    - Transactions are serializable: the commit raises `ConflictError` if anything that was read has been written since.
      Reads through `snapshot` are exempt.
    - Reading a key or a range again takes no request. Up to 8 MiB of reads are remembered, for ten seconds.
    - A failed read makes the commit fail with the same error, even if the caller caught the error.
    - A transaction commits once. A second `commit`, even a concurrent one, raises `TransactionClosedError` and changes
      nothing.
    - A transaction without writes sends no commit request.

    A write call that raises, for example because its key is a number, is left out. The other writes remain.
    """

    given: Scope | None = None
    """The scope whose view of the transaction this is; see `ScopedView`."""
    kept: dict[int, Any] | None = None
    """What all attempts of one retry loop share: the records of the iterators that they were given."""

    def __init__(self, caller: Caller, *, timeout_s: float | None, contender: Contender | None = None) -> None:
        self.caller = caller
        self._timeout_s = timeout_s
        self.scopes = Scopes()
        self.operations = self.scopes.log.operations
        self._reader = Reader(caller, timeout_s, contender)
        self.history: str | None = None
        """A point of the history of that version, once the program has asked for the version."""
        self._required: dict[tuple[bytes, str | None], KvorumError] = {}
        """Keys of `require` that were not read yet."""
        self._seen: tuple[bytes, int] | None = None
        """One of them, and a version at which it was stored."""
        self._unmet: KvorumError | None = None
        self._increments = 0
        """How many were made, undone ones included."""
        self.on_required: Callable[[bytes, bytes], Awaitable[None]] | None = None
        """A callback that gets the key and value of each `require` that is read. It may still read and write."""
        self.closed = False
        """True once a commit was begun or the transaction was cancelled."""
        self.committed_version: int | None = None
        """Version of the commit, once there is one."""
        self.generated_keys: tuple[bytes, ...] = ()
        """Final keys of the versionstamped keys, in the order of the calls, after the commit."""
        self.generated_values: tuple[bytes, ...] = ()
        """Final values of the versionstamped values, in the order of the calls, after the commit."""
        self.incremented: tuple[int, ...] = ()
        """The results of the first 30 increments, in the order of the calls, after the commit."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None and not self.closed:
            await self.commit()
        else:
            self.cancel()

    @property
    def snapshot(self) -> SnapshotReads:
        """Snapshot reads: they see the same data as other reads of the transaction, but cause no conflicts."""
        return SnapshotReads(self)  # not kept: in a cycle, all written values would wait for the garbage collector

    @property
    def cluster_version(self) -> int | None:
        """The cluster version, which says what calls the nodes offer; None until a node has answered."""
        return self.caller.nodes.cluster_version

    @property
    def has_writes(self) -> bool:
        """Whether the transaction has any writes to commit."""
        return bool(self.scopes.log_of(self.given).operations)

    @property
    def on_read(self) -> OnRead | None:
        """A callback that gets ``"wait"`` when a read begins, and ``"resume"`` when the read ends."""
        return self._reader.on_read

    @on_read.setter
    def on_read(self, callback: OnRead | None) -> None:
        self._reader.on_read = callback

    @property
    def on_failure(self) -> OnFailure | None:
        """
        An async callback that gets the error of a failed read or commit, and returns whether to resend the request.

        A resent commit may take effect twice. To prevent that, let the transaction read a key that it writes.
        """
        return self._reader.on_failure

    @on_failure.setter
    def on_failure(self, callback: OnFailure | None) -> None:
        self._reader.on_failure = callback

    @property
    def overlay(self) -> Overlay:
        """The writes that the reads of the present scope see."""
        return self.scopes.overlay(self.given)

    # --- joined functions ---------------------------------------------------------------------------------------------

    def turn(self, patience_s: float | None = None) -> Turn:
        """Make a block one step of this transaction. By default it waits for its turn as long as `Attempts` retries."""
        if self.closed and self._reader.failure is not None:  # the turn might never come
            self._must_be_open()
        if patience_s is None:
            patience_s = max(self._timeout_s or 0, RUN_BUDGETS * self.caller.settings.timeout_s)
        return Turn(self.scopes, self.given, patience_s, lambda: bool(self._reader.asking))

    def _fail_if_torn(self, turn: Turn, problem: BaseException) -> None:
        """A signal's handler that raises while a turn begins or ends may leave half a step. So nothing commits."""
        if not turn.has_ended and not self.closed and is_interrupt(problem):
            text = f"{type(problem).__name__} has interrupted a call of this transaction; nothing was written"
            self.closed, self._reader.failure = True, TransactionClosedError(text)

    @property
    def has_open_steps(self) -> bool:
        """Whether a joined function is still running."""
        return len(self.scopes.stack) > 1 and not self.closed

    async def await_steps(self) -> None:
        """Wait for the joined functions that other tasks are still running: a commit takes no half of one."""
        while self.has_open_steps:
            if self.scopes.depth(self.given):
                text = "a joined function cannot commit: the transaction commits when the outermost function returns"
                raise InvalidRequestError(text)
            with self.turn(self._timeout_s or self.caller.settings.timeout_s) as turn:
                await on_loop(turn.wait())

    # --- reads --------------------------------------------------------------------------------------------------------

    async def get_read_version(self) -> int:
        """Return the version all reads of this transaction show; fixed by the first call or the first read."""
        self._must_be_open()
        await self.before_unchecked_read()
        version = await self._reader.fix_version()
        if self.history is None:  # a watch may begin there
            self.history = self.caller.nodes.history
            self.caller.points.remember(version, self.history)
        return version

    def set_read_version(self, version: int) -> None:
        """Read at this version, such as that of a watch's event, and conflict with what was written since."""
        self._must_be_open()
        if type(version) is not int or version < 0 or self._reader.version is not None:
            text = f"a read version is a whole number from 0 on, and is set once, before any read; not {version!r}"
            raise InvalidRequestError(text)
        self._reader.version = version

    async def get(self, key: Data, *, family: str | None = None) -> bytes | None:
        """Return the value of a key, or None. The key joins the read conflict set, unless this transaction wrote it."""
        return await self.read_key(key, family, conflict=True)

    async def get_range(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
    ) -> list[KeyValue]:
        """
        Return the key-value pairs with begin <= key < end, ascending, or descending with ``reverse``.

        The range joins the read conflict set; if ``limit`` was reached, only up to the last pair returned. ``end=None``
        stands for the byte ``ff``.
        """
        return await self.read_range(begin, end, limit, family, reverse=reverse, conflict=True)

    async def get_many(self, keys: Iterable[Data], *, family: str | None = None) -> list[bytes | None]:
        """Return the value or None for each key, as `get` does. Takes one request per 1,000 keys."""
        return await self.read_keys(keys, family, keys_only=False)

    async def exists(self, key: Data, *, family: str | None = None) -> bool:
        """Return whether a key exists, without fetching its value. The key joins the read conflict set."""
        key = as_bytes("key", key)
        check_family(family)
        keys_only = not self.overlay.needs_values(family_name(family), key, key + b"\x00")
        return await self.read_keys([key], family, keys_only=keys_only) != [None]

    async def get_keys(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
    ) -> list[bytes]:
        """Return the keys with begin <= key < end, as `get_range` does, without fetching their values."""
        pairs = await self.read_range(begin, end, limit, family, reverse=reverse, conflict=True, keys_only=True)
        return [pair.key for pair in pairs]

    async def count(self, begin: Data = b"", end: Data | None = None, *, family: str | None = None) -> int:
        """Count the keys with begin <= key < end. The range joins the read conflict set."""
        return len(await self.get_keys(begin, end, family=family))

    async def ttl_many(self, keys: Iterable[Data]) -> list[float | None]:
        """Return the `KvorumClient.ttl` of each key as of now, not as of the read version. Causes no conflicts."""
        self._must_be_open()
        return await times_left(self._reader.ask, as_keys(keys), {"consistency": "read_index"})

    async def _with_ttls[T](self, reads: Awaitable[T]) -> T:
        """Have some reads fetch TTLs too, for `Reader.known_ttl`. A store in this process is quicker without."""
        self._reader.wants_ttls = not getattr(self.caller, "reads_store", False)
        try:
            return await reads
        finally:
            self._reader.wants_ttls = False

    async def read_keys(
        self, given: Iterable[Data], family: str | None, *, keys_only: bool, conflict: bool = True
    ) -> list[bytes | None]:
        """Do the work of `get_many`; with ``conflict``, the keys count as read."""
        check_family(family)
        keys = as_keys(given)
        self._must_be_open()
        name = family_name(family)
        values, pending = self._own_values(name, keys)
        if asked := [key for key in dict.fromkeys(keys) if key not in values]:
            for key in asked[:FIRST_READS_MAX] if conflict else ():
                await self._reader.begin_read((name, key, key + b"\x00"))
            values |= await self._reader.stored_many(asked, family, keys_only=keys_only)
            if conflict:
                self._reader.conflicts.add_keys(name, asked)
        for key, operations in pending.items():
            values[key] = operations.over(values[key])
        return [*map(values.__getitem__, keys)]

    def _own_values(self, family: str, keys: list[bytes]) -> tuple[dict[bytes, bytes | None], dict[bytes, Pending]]:
        """The values that this transaction's writes decide, and its operations on the other keys."""
        if not self.has_writes:
            return {}, {}
        overlay = self.overlay
        own = {key: overlay.lookup(family, key) for key in keys}
        values = {key: value for key, (decided, value) in own.items() if decided}
        return values, {key: overlay.pending(family, key) for key in own if key not in values}

    async def stored(self, key: Data, *, family: str | None = None) -> bytes | None:
        """Return a key's value at the read version, ignoring this transaction's writes. Causes no conflicts."""
        self._must_be_open()
        key = as_bytes("key", key)
        check_family(family)
        await self.before_unchecked_read()
        return await self._reader.stored(key, family)

    def size(self) -> tuple[int, int]:
        """Return the number of writes so far, and the total bytes of their keys and values."""
        operations = self.scopes.log_of(self.given).operations
        return len(operations), sum(len(each.key) + len(each.value or b"") for each in operations)

    def written(self, key: Data, *, family: str | None = None) -> tuple[bool, bytes | None]:
        """Return whether this transaction's writes alone determine a key's value, and if so, that value."""
        key = as_bytes("key", key)
        check_family(family)
        return self.overlay.lookup(family_name(family), key)

    async def read_key(self, key: Data, family: str | None, *, conflict: bool) -> bytes | None:
        """Do the work of `get`; with ``conflict``, the key counts as read."""
        self._must_be_open()
        key = as_bytes("key", key)
        check_family(family)
        name = family_name(family)
        overlay = self.overlay
        decided, value = overlay.lookup(name, key)
        if decided:
            return value
        pending = overlay.pending(name, key)
        if conflict:
            await self._reader.begin_read((name, key, key + b"\x00"))
        found = await self._reader.stored(key, family)
        if conflict:
            self._reader.conflicts.add_key(name, key)
        return pending.over(found)

    async def read_range(
        self,
        begin: Data,
        end: Data | None = None,
        limit: int | None = None,
        family: str | None = None,
        *,
        reverse: bool,
        conflict: bool,
        keys_only: bool = False,
    ) -> list[KeyValue]:
        """Do the work of `get_range`; with ``conflict``, the range counts as read."""
        self._must_be_open()
        begin, end = as_range(begin, end, limit)
        check_family(family)
        name = family_name(family)
        stop = DEFAULT_END if end is None else end
        overlay = self.overlay
        read = RangeRead(
            overlay.between(name, begin, stop),
            begin,
            stop,
            limit=limit,
            reverse=reverse,
            page_pairs=PAGE_PAIRS,
            cleared=overlay.cleared(name, begin, stop),
        )
        keys_only = keys_only and not overlay.needs_values(name, begin, stop)
        if conflict:
            await self._reader.begin_read((name, begin, stop))
        while (page := read.next_page()) is not None:
            values, next_key = await self._reader.stored_page(page, family, reverse=reverse, keys_only=keys_only)
            read.feed(values.items(), next_key)
        if conflict:
            self._reader.conflicts.add_range(name, read.read_begin, read.read_end)
        return read.pairs

    @property
    def collides_on(self) -> Read | None:
        """The first read that the transaction also writes to, as (family, begin, end): a likely point of contention."""
        written = [(family_name(each.column_family), each.key) for each in self.operations]
        for family, begin, end in self._reader.first_reads:
            if any(family == at and begin <= key < end for at, key in written):
                return family, begin, end
        return None

    # --- writes -------------------------------------------------------------------------------------------------------

    def set(
        self,
        key: Data,
        value: Data,
        *,
        family: str | None = None,
        lease: int | None = None,
        ttl_s: float | None = None,
        keep_ttl: bool = False,
    ) -> None:
        """Set a key at the commit; this transaction's reads see it at once. See `KvorumClient.set` for the options."""
        self._must_be_open()
        key = as_bytes("key", key)
        value = as_bytes("value", value)
        check_family(family)
        ends = binding(lease, ttl_s, keep_ttl=keep_ttl)
        self.scopes.write(operation("SET_KEEP_TTL" if keep_ttl else "set", key, value, family, **ends), self.given)

    def _set_plain(self, key: bytes, value: bytes) -> None:
        """Do `set` without options, for a key and a value that need no check."""
        self._must_be_open()
        self.scopes.write(struct_type("Operation")("set", key, value), self.given)

    def _write_all(
        self,
        kind: Literal["set", "delete", "CLEAR_RANGE"],
        pairs: Iterable[tuple[bytes, bytes | None]],
        *,
        lease: int | None = None,
        ttl_s: float | None = None,
    ) -> None:
        """Do `set`, `delete` or `clear_range` for pairs that need no check: for all, or for none."""
        self._must_be_open()
        made, ends = struct_type("Operation"), binding(lease, ttl_s)
        lease_id, ttl_ms = ends.get("lease_id"), ends.get("ttl_ms")
        self.scopes.write_all([made(kind, key, value, None, lease_id, ttl_ms) for key, value in pairs], self.given)

    def expire(self, key: Data, ttl_s: float | None, *, family: str | None = None) -> None:
        """Make a key expire ``ttl_s`` seconds after the commit, or never if that is None. Ignores a missing key."""
        self._must_be_open()
        key = as_bytes("key", key)
        check_family(family)
        self.scopes.write(operation("EXPIRE", key, None, family, **binding(None, ttl_s)), self.given)

    def increment(self, key: Data, amount: int = 1, *, family: str | None = None, ttl_s: float | None = None) -> None:
        """
        Add ``amount`` to a counter at the commit, as `KvorumClient.increment` does.

        The key is not read, so it causes no conflict. If the increment fails, the whole commit fails. `incremented`
        has the results of the first 30 increments.
        """
        operand, ends = as_amount(amount), binding(None, ttl_s)
        with contextlib.suppress(UnreadableError):
            incremented(self.written(key, family=family)[1], operand)  # raises if an own write makes it fail
        self._increments += 1
        self._operate("INCREMENT", key, operand, family, **ends)

    def delete(self, key: Data, *, family: str | None = None) -> None:
        """Delete a key at the commit; this transaction's reads see the deletion at once."""
        self._must_be_open()
        key = as_bytes("key", key)
        check_family(family)
        self.scopes.write(operation("delete", key, None, family), self.given)

    def clear_range(self, begin: Data, end: Data | None, *, family: str | None = None) -> None:
        """
        Delete every key with begin <= key < end at commit, however many there are; own reads see it at once.

        ``end`` None reaches to the end of the family, keys that begin with ``ff`` included.
        """
        self._must_be_open()
        begin, end = as_range(begin, end)
        check_family(family)
        if end is not None and begin >= end:
            return
        self.scopes.write(operation("CLEAR_RANGE", begin, end or b"", family), self.given)

    def add(self, key: Data, amount: int | bytes, *, family: str | None = None) -> None:
        """
        Atomically add to a little-endian integer at the commit. Concurrent additions do not conflict.

        A missing key counts as 0, and an overflow wraps around. ``amount`` is little-endian ``bytes`` of the length
        that the value should have, or an ``int``, which becomes eight bytes in two's complement. The same holds for the
        operands of `min` and `max`.
        """
        self._operate("ADD", key, _number("amount", amount), family)

    def min(self, key: Data, number: int | bytes, *, family: str | None = None) -> None:
        """At the commit, store the smaller of the key's value and ``number``, both unsigned; ``number`` if missing."""
        self._operate("MIN", key, _number("number", number), family)

    def max(self, key: Data, number: int | bytes, *, family: str | None = None) -> None:
        """At the commit, store the larger of the key's value and ``number``, both unsigned; ``number`` if missing."""
        self._operate("MAX", key, _number("number", number), family)

    def bit_and(self, key: Data, operand: Data, *, family: str | None = None) -> None:
        """At the commit, store the bitwise AND of the key's value and ``operand``. A missing key gets ``operand``."""
        self._operate("AND", key, operand, family)

    def bit_or(self, key: Data, operand: Data, *, family: str | None = None) -> None:
        """At the commit, store the bitwise OR of the key's value and ``operand``. A missing key gets ``operand``."""
        self._operate("OR", key, operand, family)

    def bit_xor(self, key: Data, operand: Data, *, family: str | None = None) -> None:
        """At the commit, store the bitwise XOR of the key's value and ``operand``. A missing key gets ``operand``."""
        self._operate("XOR", key, operand, family)

    def byte_min(self, key: Data, operand: Data, *, family: str | None = None) -> None:
        """At the commit, store the lexicographically smaller of the value and ``operand``; ``operand`` if missing."""
        self._operate("BYTE_MIN", key, operand, family)

    def byte_max(self, key: Data, operand: Data, *, family: str | None = None) -> None:
        """At the commit, store the lexicographically larger of the value and ``operand``; ``operand`` if missing."""
        self._operate("BYTE_MAX", key, operand, family)

    def append_if_fits(self, key: Data, operand: Data, *, family: str | None = None) -> None:
        """At the commit, append ``operand`` to the key's value, unless the result would exceed 100,000 bytes."""
        self._operate("APPEND_IF_FITS", key, operand, family)

    def compare_and_clear(self, key: Data, operand: Data, *, family: str | None = None) -> None:
        """At the commit, delete the key if its value equals ``operand``."""
        self._operate("COMPARE_AND_CLEAR", key, operand, family)

    def _operate(self, kind: str, key: Data, operand: Data, family: str | None, **ends: object) -> None:
        self._must_be_open()
        key = as_bytes("key", key)
        operand = as_bytes("operand", operand)
        check_family(family)
        self.scopes.write(operation(kind, key, operand, family, **ends), self.given)

    def set_versionstamped_key(
        self,
        key_buffer: Data,
        value: Data,
        *,
        family: str | None = None,
        lease: int | None = None,
        ttl_s: float | None = None,
    ) -> None:
        """Write under a key whose last 10 bytes become the versionstamp; see `generated_keys` after the commit."""
        self._must_be_open()
        key_buffer = as_bytes("key_buffer", key_buffer)
        value = as_bytes("value", value)
        check_family(family)
        must_be_stampable(key_buffer)
        ends = binding(lease, ttl_s)
        self.scopes.write(operation("SET_VERSIONSTAMPED_KEY", key_buffer, value, family, **ends), self.given)

    def set_versionstamped_value(self, key: Data, value_buffer: Data, *, family: str | None = None) -> None:
        """Write a value whose last 10 bytes become the versionstamp; see `generated_values` after the commit."""
        self._must_be_open()
        key = as_bytes("key", key)
        value_buffer = as_bytes("value_buffer", value_buffer)
        check_family(family)
        must_be_stampable(value_buffer)
        self.scopes.write(operation("SET_VERSIONSTAMPED_VALUE", key, value_buffer, family), self.given)

    def add_read_conflict_key(self, key: Data, *, family: str | None = None) -> None:
        """Add a key to the read conflict set, as if the transaction had read it."""
        self._must_be_open()
        key = as_bytes("key", key)
        check_family(family)
        self._reader.conflicts.add_key(family_name(family), key)

    def add_read_conflict_range(self, begin: Data, end: Data, *, family: str | None = None) -> None:
        """Add the range begin <= key < end to the read conflict set, as if the transaction had read it."""
        self._must_be_open()
        begin = as_bytes("begin", begin)
        end = as_bytes("end", end)
        check_family(family)
        if begin >= end:
            text = "a conflict range must begin below its end"
            raise InvalidRequestError(text)
        self._reader.conflicts.add_range(family_name(family), begin, end)

    def require(
        self, key: Data, *, family: str | None = None, otherwise: KvorumError, seen_at: int | None = None
    ) -> None:
        """
        Make the commit conditional on a key: it must exist, and stay unchanged until the commit.

        If the key is missing, the commit raises ``otherwise``. ``seen_at`` is a version at which the key is known to
        have existed. It saves the read of the key if the transaction reads nothing else.
        """
        key = as_bytes("key", key)
        self.add_read_conflict_key(key, family=family)
        self._required[key, family] = otherwise
        if seen_at is not None and family is None:
            self._seen = key, seen_at

    async def check_required(self) -> None:
        """Check the keys of `require` now. A missing key raises its error and prevents the commit, even if caught."""
        for place, problem in [*self._required.items()]:
            await self.before_unchecked_read()
            found = await self._reader.stored(*place)
            self._required.pop(place, None)
            if found is None:
                self._unmet = problem
                raise problem
            if self.on_required is not None:
                was_closed, self.closed = self.closed, False
                try:
                    await self.on_required(place[0], found)
                finally:
                    self.closed = was_closed

    # --- reads without a quorum: see `Reader` -------------------------------------------------------------------------

    def runs(self, function: object, *, may_skip_quorum: bool) -> None:
        """Say whose attempt this is. Whoever allows the skip asks `Attempts._is_void` about all that it raises."""
        self._reader.runs(function, may_skip_quorum=may_skip_quorum)

    def note_outcome(self) -> None:
        """Remember how the function's last attempt has ended."""
        self._reader.note_outcome(has_committed=self.committed_version is not None)

    async def before_unchecked_read(self) -> None:
        """Have a quorum confirm the version: the commit will not check the read that follows."""
        await self._reader.before_unchecked_read()

    async def was_outdated(self, problem: BaseException) -> bool:
        """After an error: whether it may be due to reads that were outdated, and nothing was written."""
        return self.committed_version is None and await self._reader.was_outdated(problem)

    # --- the end ------------------------------------------------------------------------------------------------------

    async def commit(self) -> int:
        """
        Apply all writes atomically, at one version. Waits for reads and joined functions that are still under way.

        Returns:
            The commit version. Without writes, the read version, or 0 if nothing was read.

        Raises:
            ConflictError: Another commit changed data that the transaction read; nothing was written.
            OutcomeUnknownError: The commit may have taken effect.
            KvorumError: An earlier read failed with this error; nothing was written.
            TransactionClosedError: The transaction was already committed or cancelled; this call changed nothing.
        """
        if self.has_open_steps:
            await self.await_steps()
        self._must_be_open()
        self.closed = True
        try:
            version = await self._commit()
            await self._reader.confirm()
        except KvorumError as problem:
            self._reader.failure = problem
            raise
        except asyncio.CancelledError:
            self._reader.failure = OutcomeUnknownError(
                "the commit was cancelled while it was under way; it may have been done"
            )
            raise
        return version

    async def _commit(self) -> int:
        if self._reader.asking:
            await self._reader.await_answers()
        if self._reader.failure is not None:
            raise self._reader.failure
        if self._seen is not None and self._reader.version is None and self.operations:
            key, version = self._seen
            if self._reader.conflicts.normalised() == ([key], []):
                with contextlib.suppress(ConflictError, TransactionTooOldError):  # the read says what became of it
                    return await self._send(version)
        if self._required:
            await self.check_required()
        if not self.operations:
            return self._reader.version or 0
        if self._unmet is not None:
            raise self._unmet
        # Without a read the conflict set, if any, counts from now.
        return await self._send(await self._reader.fix_version() if self._reader.conflicts else 0)

    async def _send(self, version: int) -> int:
        keys, ranges = self._reader.conflicts.normalised()
        fields: dict[str, object] = {
            "read_version": version,
            "operations": quieted(self.operations) if self._increments > INCREMENTS_MAX else self.operations,
            "read_conflict_keys": keys,
            "read_conflict_ranges": [
                new_struct("ConflictRange", begin_key=begin, end_key=end, column_family=family)
                for family, begin, end in ranges
            ]
            or None,
        }
        reply = await self._deliver(fields)
        self.committed_version, self._reader.is_unconfirmed = int(reply.committed_version), False
        self.generated_keys = tuple(reply.generated_keys or ())
        self.generated_values = tuple(reply.generated_values or ())
        self.incremented = tuple(reply.numbers or ())
        return self.committed_version

    async def _deliver(self, fields: dict[str, object]) -> Any:
        while True:
            try:
                return await commit(self.caller, fields, self._timeout_s)
            except KvorumError as problem:
                if isinstance(problem, NotACounterError):
                    problem.args = (f"{problem}{_IF_JSON}",)
                if isinstance(problem, _CounterError):
                    with contextlib.suppress(KvorumError):  # the error counts more than its key
                        problem.key = await first_failing(self._reader.ask, self.operations)
                if self.on_failure is None or not await self.on_failure(problem):
                    raise

    async def finish(self) -> None:
        """Commit, unless the transaction is already committed or cancelled. Re-raises the error of a failed commit."""
        if not self.closed:
            await self.commit()
        elif self._reader.failure is not None:
            raise self._reader.failure
        else:
            await self._reader.confirm()

    def may_begin_again(self, problem: KvorumError, *, retry_unknown: bool) -> bool:
        """Return whether the whole transaction may be retried after this error, which may come from elsewhere."""
        if self.committed_version is not None:
            return False
        if self._reader.failure is not None and not self._reader.failure.outcome_known:
            return retry_unknown
        return problem.retry_transaction or (retry_unknown and not problem.outcome_known)

    async def find_conflict(self) -> bytes | None:
        """Return the first key of the read conflict set that another commit changed; None if not found quickly."""
        return await self._reader.find_conflict()

    def cancel(self) -> None:
        """Cancel the transaction and discard its writes. Does nothing once a commit has begun."""
        if not self.closed:
            self.closed = True
            self._reader.failure = None

    def _must_be_open(self) -> None:
        self.caller.check_process()
        if self.closed:
            is_torn = isinstance(self._reader.failure, TransactionClosedError)
            text = str(self._reader.failure) if is_torn else "the transaction is over; begin another one"
            raise TransactionClosedError(text)


class SnapshotReads:
    """The snapshot reads of a transaction, which cause no conflicts. `Transaction.snapshot` returns them."""

    def __init__(self, transaction: Transaction) -> None:
        self._transaction = transaction

    async def get(self, key: Data, *, family: str | None = None) -> bytes | None:
        """Return the value of a key, or None, without adding the key to the read conflict set."""
        await self._transaction.before_unchecked_read()
        return await self._transaction.read_key(key, family, conflict=False)

    async def get_many(self, keys: Iterable[Data], *, family: str | None = None) -> list[bytes | None]:
        """Return the value or None for each key, without adding the keys to the read conflict set."""
        check_family(family)
        await self._transaction.before_unchecked_read()
        return await self._transaction.read_keys(keys, family, keys_only=False, conflict=False)

    async def get_range(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
    ) -> list[KeyValue]:
        """Return the key-value pairs with begin <= key < end, without adding the range to the read conflict set."""
        await self._transaction.before_unchecked_read()
        return await self._transaction.read_range(begin, end, limit, family, reverse=reverse, conflict=False)

    async def count(self, begin: Data = b"", end: Data | None = None, *, family: str | None = None) -> int:
        """Count the keys with begin <= key < end, without adding the range to the read conflict set."""
        await self._transaction.before_unchecked_read()
        read = self._transaction.read_range
        return len(await read(begin, end, None, family, reverse=False, conflict=False, keys_only=True))


def _number(name: str, number: object) -> bytes:
    """
    An operand in the form in which the cluster adds and compares.

    Raises:
        TypeError: Neither int nor bytes.
        InvalidRequestError: It has no place in eight bytes, or the bytes are none or more than sixteen.
    """
    if isinstance(number, bytes | bytearray | memoryview):
        number = bytes(number)
        if 0 < len(number) <= NUMBER_BYTES_MAX:
            return number
        text = f"{name} must have 1 to {NUMBER_BYTES_MAX} bytes, not {len(number)}"
        raise InvalidRequestError(text)
    if not isinstance(number, int):
        text = f"{name} must be int or bytes, not {type(number).__name__}"
        raise TypeError(text)
    if not -(1 << 63) <= number < 1 << 64:
        text = f"{name} does not fit into eight bytes; give bytes of the length that you need, at most 16"
        raise InvalidRequestError(text)
    return (number % (1 << 64)).to_bytes(8, "little")
