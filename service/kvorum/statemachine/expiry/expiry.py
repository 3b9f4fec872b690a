"""
Leases, and keys with a deadline of their own: which there are, and what ends when (consensus/DESIGN.md#expiry).

A write that binds a key notes the version that it wrote. When the lease or the time ends, the key is deleted if that is
still its newest version. So whatever is written to the key meanwhile sets it free without looking at anything, and
plain writes stay blind. Rows of keys that were set free stay until then, unless the leader finds them
(`consensus.expiry.stale_deadlines`), or their lease has many keys.

The rows, all in the space of `layout.META`::

    00 "backlog" 00 version u64                            -> the clock u64 if that entry left overdue keys, else 0
    00 "clock"                                             -> clock of the cluster in ms u64, keys with a deadline u64
    00 "clock-at"                                          -> wall time in ms u64 at which the clock showed that
    00 "lease" 00 lease id u64                             -> time to live in ms u64, its keys u32, where to look next
    00 "lease-long" 00 lease id u64                        -> bytes of its long keys u32; without the row 0
    00 "lease-of" 00 version u64, family id u32, key       -> lease id u64: each row "leased" the other way round
    00 "lease-owner" 00 lease id u64                       -> name of the user it belongs to; without the row nobody
    00 "lease-time" 00 lease id u64                        -> wall time in ms u64 of its grant, or of a noted renewal
    00 "leased" 00 lease id u64, family id u32, key        -> version u64
    00 "deadline" 00 deadline u64, family id u32, key      -> version u64
    00 "expires" 00 family id u32, key                     -> its deadline u64, so that a key has one row of it
"""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from functools import lru_cache
from itertools import islice, repeat
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.cluster_version import BASE, BOUNDED_KEY_BYTES, CAUSAL, DOWNTIME, EXACT, RESULTS
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.expiry import CLOCK_AGE_MS, CLOCK_STEP_MS
from kvorum.core.limits import KEY_TTL_MS_MAX, TTL_MS_MAX
from kvorum.core.operations import BOUND_BYTES, MutationKind
from kvorum.statemachine.expiry.divided import DIVIDED_PREFIX, DIVIDED_PREFIX_END, Divided
from kvorum.statemachine.expiry.former import FormerRows
from kvorum.statemachine.rows.ages import AGES_KEY, Ages
from kvorum.statemachine.rows.layout import (
    CURRENT,
    FAMILY_ID_BYTES,
    HISTORY,
    KIND_DELETE,
    KIND_EXPIRED,
    META,
    TOMBSTONE,
    family_varint,
    pack_u32,
    pack_u64,
    row_version,
)
from kvorum.statemachine.rows.staged_rows import StagedRows

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Mapping, Sequence

    from kvorum.core.entries import Entry
    from kvorum.core.expiry import Expiry
    from kvorum.core.ids import Index
    from kvorum.core.ports import View, WriteBatch

SLICE_ROWS: Final = 250
"""Keys looked at between two yields: a few milliseconds."""

ENDED_AT_ONCE: Final = 16
"""So many keys end without a yield, which would cost the release of a lock a turn of the loop."""

LEASES_MAX: Final = 200_000
"""Leases at a time: some 60 MB on every node, and as much again on the leader. Part of the format."""

LEASE_KEYS_MAX: Final = 10_000
"""Keys of one lease, which end in one commit. Part of the format, as are the limits below."""

LOOKED_AT_ABOVE: Final = 8_000
"""With more keys than this, a lease looks with each new one whether others were set free."""

LOOKED_AT_PER_KEY: Final = 16
"""How many it looks at: all of them in 625 writes, so one with up to 9,000 keys is never full, and no write is slow."""

DUE_KEYS_MAX: Final = 1000
"""Keys whose deadlines one entry looks at: 20 ms; the leader proposes another one if there are more."""

DUE_BYTES_MAX: Final = 1024 * 1024
"""The same in bytes. This limit and the next three hold from cluster version `BOUNDED_KEY_BYTES` on."""

SHORT_KEY_BYTES_MAX: Final = 256
"""Longer keys count as long. Short ones cost no further row, and `LEASE_KEYS_MAX` limits their bytes."""

LONG_KEYS_BYTES_MAX: Final = 4 * 1024 * 1024
"""Long keys of one lease together: ending them takes twelve times as much memory."""

LOOKED_AT_BYTES: Final = 1024
"""
A lease that is half full of long keys looks for keys that were set free. So many new bytes count as one more new key.

It has then looked at all its keys before 625 KiB more are bound.
"""

BACKLOG_PREFIX: Final = META + b"backlog\x00"
BACKLOG_PREFIX_END: Final = META + b"backlog\x01"
CLOCK_KEY: Final = META + b"clock"
CLOCK_AT_KEY: Final = META + b"clock-at"
LEASE_PREFIX: Final = META + b"lease\x00"
LEASE_PREFIX_END: Final = META + b"lease\x01"
LONG_PREFIX: Final = META + b"lease-long\x00"
LONG_PREFIX_END: Final = META + b"lease-long\x01"
LEASE_OF_PREFIX: Final = META + b"lease-of\x00"
LEASE_OF_PREFIX_END: Final = META + b"lease-of\x01"
OWNER_PREFIX: Final = META + b"lease-owner\x00"
OWNER_PREFIX_END: Final = META + b"lease-owner\x01"
TIME_PREFIX: Final = META + b"lease-time\x00"
TIME_PREFIX_END: Final = META + b"lease-time\x01"
LEASED_PREFIX: Final = META + b"leased\x00"
LEASED_PREFIX_END: Final = META + b"leased\x01"
DEADLINE_PREFIX: Final = META + b"deadline\x00"
DEADLINE_PREFIX_END: Final = META + b"deadline\x01"
EXPIRES_PREFIX: Final = META + b"expires\x00"
EXPIRES_PREFIX_END: Final = META + b"expires\x01"
ROWS: Final = (
    (BACKLOG_PREFIX, BACKLOG_PREFIX_END),
    (CLOCK_KEY, CLOCK_AT_KEY + b"\x00"),
    (DEADLINE_PREFIX, DEADLINE_PREFIX_END),
    (DIVIDED_PREFIX, DIVIDED_PREFIX_END),
    (EXPIRES_PREFIX, EXPIRES_PREFIX_END),
    (LEASE_PREFIX, LEASE_PREFIX_END),
    (LONG_PREFIX, LONG_PREFIX_END),
    (LEASE_OF_PREFIX, LEASE_OF_PREFIX_END),
    (OWNER_PREFIX, OWNER_PREFIX_END),
    (TIME_PREFIX, TIME_PREFIX_END),
    (LEASED_PREFIX, LEASED_PREFIX_END),
)
"""Bounds of all rows of this module."""

_CLOCK: Final = struct.Struct(">QQ")
_LEASE: Final = struct.Struct(">QI")
_LEASED_KEY_AT: Final = len(LEASED_PREFIX) + 8
DEADLINE_KEY_AT: Final = len(DEADLINE_PREFIX) + 8
DEADLINE_IN_ROW: Final = slice(len(DEADLINE_PREFIX), DEADLINE_KEY_AT)
"""Where a row of a deadline has that deadline in its key."""


class Lease(NamedTuple):
    """A lease that has not ended."""

    ttl_ms: int
    keys: int = 0
    """Bound to it; those that were set free since count until they are looked at."""


class Binding(NamedTuple):
    """What a key that is written ends with."""

    kind: int
    """`MutationKind.LEASED`, `MutationKind.EXPIRING`, `AT_DEADLINE`, or 0 for nothing."""
    number: int
    """Id of the lease, time to live in ms, or the deadline."""


AT_DEADLINE: Final = 1
"""Kind of the binding of a key that keeps the deadline which it has."""

ENDLESS: Final = Binding(0, 0)


class Backlog(NamedTuple):
    """The keys that are due at a version, and that no entry has deleted yet (`overdue`). From `EXACT` on."""

    since: Index
    """The entry that left them."""
    clock_ms: int
    """Their deadlines are at or before this time; 0 if there are no such keys."""


NO_BACKLOG: Final = Backlog(0, 0)


def _stored_backlog(view: View, end: bytes) -> Backlog:
    """The last one whose row is below ``end``."""
    for row, clock in view.iterate(BACKLOG_PREFIX, end, reverse=True):
        return Backlog(int.from_bytes(row[-8:], "big"), int.from_bytes(clock, "big"))
    return NO_BACKLOG


type _Ending = tuple[bytes, bytes]
"""Family id and key of one whose lease or time has ended, and the version that bound it; a later write spares it."""


def unbound(kind: int, value: bytes) -> tuple[int, bytes, Binding]:
    """Kind and value that are written, and what the key ends with (`core.operations.bound`)."""
    written, binding = _kind_and_binding(kind, value[:BOUND_BYTES])
    return written, value[BOUND_BYTES:], binding


@lru_cache(maxsize=64)  # the keys of a commit mostly end alike
def _kind_and_binding(kind: int, number: bytes) -> tuple[int, Binding]:
    binding = kind & (MutationKind.LEASED | MutationKind.EXPIRING)
    return kind - binding, Binding(binding, int.from_bytes(number, "big"))


def binding_of(get: Callable[[bytes], bytes | None], key: bytes, version: bytes) -> Binding | None:
    """What a key ends with, given with the id of its family and with its newest version; from `RESULTS` on."""
    if (lease_id := get(LEASE_OF_PREFIX + version + key)) is not None:
        return Binding(MutationKind.LEASED, int.from_bytes(lease_id, "big"))
    deadline = get(EXPIRES_PREFIX + key)
    if deadline is None or get(DEADLINE_PREFIX + deadline + key) != version:
        return None
    return Binding(AT_DEADLINE, int.from_bytes(deadline, "big"))


def _lease_of(row: bytes, version: bytes) -> tuple[bytes, bytes]:
    """The row that leads from a key to its lease, made of the one that leads from the lease to the key."""
    return LEASE_OF_PREFIX + version + row[_LEASED_KEY_AT:], row[len(LEASED_PREFIX) : _LEASED_KEY_AT]


def lease_index(view: View) -> Iterator[tuple[bytes, bytes]]:
    """The rows that lead from all keys to their leases, which a store from before `RESULTS` lacks."""
    return (_lease_of(row, version) for row, version in view.iterate(LEASED_PREFIX, LEASED_PREFIX_END))


class Lifetimes:
    """What a store has of leases and deadlines, in memory; only a group that was written changes it."""

    def __init__(self, view: View, applied_index: Index = 0) -> None:
        self.former = FormerRows(applied_index)
        self.replaced = FormerRows(applied_index)
        """The deadlines of overdue keys that clients wrote anew, by the overdue write's version and key."""
        self.awaited = FormerRows(applied_index)
        """An expired key for each commit that had to wait, by `overdue.waiter`. No outcome depends on this."""
        self.leases: dict[Index, Lease] = {
            _lease_id(key): Lease(*_LEASE.unpack_from(row)) for key, row in view.iterate(LEASE_PREFIX, LEASE_PREFIX_END)
        }
        """By id, in ascending order."""
        self.owners: dict[Index, bytes] = {
            _lease_id(key): name for key, name in view.iterate(OWNER_PREFIX, OWNER_PREFIX_END)
        }
        """Users whom leases belong to, by lease."""
        row = view.get(CLOCK_KEY)
        self.clock_ms, self.deadlines = (0, 0) if row is None else _CLOCK.unpack(row)
        """The clock of the cluster, and how many keys have a deadline; those that were set free since count too."""
        self.clock_at_ms = int.from_bytes(view.get(CLOCK_AT_KEY) or b"", "big")
        """The wall time at which it showed that, or a later one; 0 if it is unknown."""
        self.ages = Ages.decode(view.get(AGES_KEY))
        passed = DEADLINE_PREFIX + pack_u64(self.clock_ms + 1)
        self.looked_to = next((key for key, _ in view.iterate(DEADLINE_PREFIX, passed)), passed)
        """No deadline lies below this key: without it a look would step over the remains of all that have passed."""
        self.backlog = _stored_backlog(view, BACKLOG_PREFIX_END)
        """The present one."""
        self.divided = Divided.load(view)
        self.cut_at = 0
        """About how many deadlines an EXPIRY entry takes, if its limits made the latest one stop; else 0."""
        self.deadlines_added_total = 0
        self.leases_ended_total = 0
        self.keys_expired_total = 0

    def listed(self, after: Index, limit: int) -> list[tuple[Index, Lease]]:
        """At most ``limit`` leases with ids above ``after``, ascending."""
        ids = list(self.leases)
        begin = bisect_right(ids, after)
        return [(lease_id, self.leases[lease_id]) for lease_id in ids[begin : begin + limit]]

    def backlog_at(self, view: View, version: Index) -> Backlog:
        """The backlog of a readable version."""
        if version >= self.backlog.since:
            return self.backlog
        return _stored_backlog(view, BACKLOG_PREFIX + pack_u64(version + 1))

    def clock_about(self, wall_ms: int) -> int:
        """What the leader's clock shows at a wall time; a wrong one misleads by no more than the log can be behind."""
        since_ms = wall_ms - self.clock_at_ms if self.clock_at_ms else 0
        return int(self.clock_ms) + min(max(since_ms, 0), CLOCK_AGE_MS + CLOCK_STEP_MS)

    def maybe_bound(self, view: View, keys: Sequence[bytes], version: Index) -> list[int]:
        """The indexes of those `current` keys that may have had a lease or a deadline at a version; others had none."""
        written = [version + 1 if row is None else row_version(row) for row in view.multi_get(keys)]
        found = {index for index, at in enumerate(written) if at > version}
        if self.deadlines:
            found |= _existing(view, [EXPIRES_PREFIX + key[1:] for key in keys])
        if self.leases:
            pairs = zip(written, keys, strict=True)
            found |= _existing(view, [LEASE_OF_PREFIX + pack_u64(at) + key[1:] for at, key in pairs])
        return sorted(found)

    def past_binding(self, view: View, key: bytes, written: bytes) -> Binding | None:
        """Like `binding_of`, for a write that is not the newest. A deadline that was replaced gives its successor."""
        row = LEASE_OF_PREFIX + written + key
        if (lease_id := view.get(row) or self.former.get(row)) is not None:
            return Binding(MutationKind.LEASED, int.from_bytes(lease_id, "big"))
        former = self.former.get(EXPIRES_PREFIX + key)
        if former is not None and former[8:] >= written:
            return Binding(AT_DEADLINE, int.from_bytes(former[:8], "big"))
        deadline = view.get(EXPIRES_PREFIX + key)
        if deadline is not None and (view.get(DEADLINE_PREFIX + deadline + key) or b"") >= written:
            return Binding(AT_DEADLINE, int.from_bytes(deadline, "big"))
        return None

    def due(self, view: View, clock_ms: int) -> bool:
        """Whether a key has a deadline at or before a time of the cluster's clock."""
        end = DEADLINE_PREFIX + pack_u64(clock_ms + 1)
        return self.deadlines > 0 and next(iter(view.iterate(self.looked_to, end)), None) is not None


def _existing(view: View, keys: Sequence[bytes]) -> set[int]:
    """The indexes of those keys that have a row."""
    return {index for index, row in enumerate(view.multi_get(keys)) if row is not None}


def renewed_ms(view: View, lease_id: Index) -> int | None:
    """Wall time of a lease's grant, or of the last renewal that the log has; None for one of an earlier release."""
    row = view.get(TIME_PREFIX + pack_u64(lease_id))
    return None if row is None else int.from_bytes(row, "big")


def look_for_stale(view: View, lifetimes: Lifetimes, begin: bytes) -> tuple[int, bytes | None]:
    """How many deadlines an entry with this `Expiry.tidy_from` would remove, and where to go on; None at the end."""
    found = _slice(view.iterate(max(lifetimes.looked_to, DEADLINE_PREFIX + begin), DEADLINE_PREFIX_END))
    rows = view.multi_get([CURRENT + row[DEADLINE_KEY_AT:] for row, _ in found])
    stale = sum(row is None or pack_u64(row_version(row)) != at for row, (_, at) in zip(rows, found, strict=True))
    return stale, found[-1][0][len(DEADLINE_PREFIX) :] + b"\x00" if found else None


def _slice(rows: Iterator[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    return list(islice(rows, SLICE_ROWS))


def leased_keys(view: View, lease_id: Index) -> Iterator[tuple[int, bytes]]:
    """Family id and key of each row of a lease."""
    prefix = LEASED_PREFIX + pack_u64(lease_id)
    for row, _ in view.iterate(prefix, _behind(prefix)):
        key = row[_LEASED_KEY_AT:]
        yield int.from_bytes(key[:FAMILY_ID_BYTES], "big"), key[FAMILY_ID_BYTES:]


def _lease_id(key: bytes) -> Index:
    return int.from_bytes(key[-8:], "big")


class StagedLifetimes:
    """The same as the group at hand leaves it, and the keys that the group ends."""

    def __init__(
        self,
        known: Lifetimes,
        view: View,
        put: Callable[[bytes, bytes], None],
        changes: list[bytes],
        versions: Callable[[Sequence[bytes]], list[Index]],
    ) -> None:
        """
        Begin with nothing changed.

        Args:
            known: What the store has.
            view: The store.
            put: Puts a row of an ended key into the batch, in its place among the writes of the group.
            changes: Change records of the group; ended keys are added to them.
            versions: Newest version of each of these `current` keys, 0 without one; the group's own writes included.
        """
        self._known = known
        self._rows = StagedRows(view)
        self._put = put
        self._changes = changes
        self._versions = versions
        self._leases: dict[Index, Lease | None] = {}
        """Those that the group has changed; None: ended."""
        self._owners: dict[Index, bytes] = {}
        """Of those that the group has granted."""
        self._retired: list[tuple[bytes, bytes]] = []
        """Rows that it has removed, for `FormerRows`."""
        self._replaced: list[tuple[bytes, bytes]] = []
        """The same for `Lifetimes.replaced`."""
        self._count = len(known.leases)
        self.clock_ms, self._deadlines, self._looked_to = known.clock_ms, known.deadlines, known.looked_to
        self._clock_at_ms, self._backlog, self._cut_at = known.clock_at_ms, known.backlog, known.cut_at
        self.divided = known.divided
        self._leases_ended = self._deadlines_added = 0
        self.keys_expired = 0
        """Keys that the group has ended so far."""
        self.ended_bytes = 0
        """Of the rows that it has removed for this, also for keys that were set free."""
        self.cluster_version = BASE
        """Of the entry at hand."""

    @property
    def counts_bytes(self) -> bool:
        """Whether the bounds in bytes hold."""
        return self.cluster_version >= BOUNDED_KEY_BYTES

    def _lease(self, lease_id: Index) -> Lease | None:
        return self._leases[lease_id] if lease_id in self._leases else self._known.leases.get(lease_id)

    def _put_lease(self, lease_id: Index, lease: Lease, look: bytes = b"") -> None:
        self._leases[lease_id] = lease
        self._rows.put(LEASE_PREFIX + pack_u64(lease_id), _LEASE.pack(*lease) + look)

    def _long_bytes(self, lease_id: Index) -> int:
        return int.from_bytes(self._rows.get(LONG_PREFIX + pack_u64(lease_id)) or b"", "big")

    def _add_long_bytes(self, lease_id: Index, more: int) -> None:
        if more:
            # The sum can fall below 0, because keys that were bound at an earlier cluster version were not added.
            size = self._long_bytes(lease_id) + more
            self._rows.put(LONG_PREFIX + pack_u64(lease_id), pack_u32(size) if size > 0 else None)

    def _counted(self, key_bytes: int) -> int:
        """What a key of this length adds to the long keys of its lease."""
        return key_bytes if self.counts_bytes and key_bytes > SHORT_KEY_BYTES_MAX else 0

    # --- what clients ask for -----------------------------------------------------------------------------------------

    def grant(self, entry: Entry, ttl_ms: int, owner: bytes = b"") -> Refusal | None:
        """Make a lease, unless there are too many; with an owner, only that user may end it."""
        if self._count >= LEASES_MAX:
            text = (
                f"the cluster has {LEASES_MAX} leases, which is the most it keeps: bind more keys to each of them, or "
                "revoke those that nobody needs (kvorum lease list shows them)"
            )
            return Refusal(ErrorCode.TOO_LARGE, text)
        self._count += 1
        lease_id = entry.index
        self._put_lease(lease_id, Lease(min(ttl_ms, TTL_MS_MAX)))
        if self.cluster_version >= DOWNTIME:
            self._rows.put(TIME_PREFIX + pack_u64(lease_id), pack_u64(entry.time_ms))
        if owner:
            self._owners[lease_id] = owner
            self._rows.put(OWNER_PREFIX + pack_u64(lease_id), owner)
        return None

    def not_owned(self, lease_id: Index, user: bytes) -> Refusal | None:
        """Why a user may not end a lease: it belongs to another one."""
        owner = self._owners.get(lease_id) or self._known.owners.get(lease_id)
        return None if owner is None or owner == user else lease_of_another(lease_id)

    def revoke(self, lease_id: Index, version: bytes) -> Generator[None, None, Refusal | None]:
        """End a lease and its keys; yields where the caller may serve others."""
        if self._lease(lease_id) is None:
            return lease_not_found(lease_id)
        ending: list[_Ending] = []
        yield from self._end_lease(lease_id, ending)
        yield from self._end_keys(ending, version, {})
        return None

    def refusal(self, bindings: Sequence[tuple[bytes | None, bytes, Binding]]) -> Generator[None, None, Refusal | None]:
        """
        Why a commit may not bind its keys. Before each key stands its family's prefix in `current`; None if it is new.

        Run it before anything of the commit is staged.
        """
        rows: dict[Index, list[tuple[bytes | None, int]]] = {}
        for family, key, (kind, number) in bindings:
            if kind == MutationKind.LEASED:
                row = family and LEASED_PREFIX + pack_u64(number) + family[1:] + key
                rows.setdefault(number, []).append((row, self._counted(len(key))))
        for lease_id, wanted in rows.items():
            if refusal := (yield from self._lease_refusal(lease_id, wanted)):
                return refusal
        return None

    def _lease_refusal(
        self, lease_id: Index, wanted: Sequence[tuple[bytes | None, int]]
    ) -> Generator[None, None, Refusal | None]:
        """Why one lease cannot take more keys; for each its row, and what it adds to the long keys."""
        lease = self._lease(lease_id)
        if lease is None:
            return lease_not_found(lease_id)
        long_bytes = sum(size for _, size in wanted)
        half_full = long_bytes and self._long_bytes(lease_id) + long_bytes > LONG_KEYS_BYTES_MAX // 2
        if lease.keys + len(wanted) <= LOOKED_AT_ABOVE and not half_full:
            return None
        fresh = yield from self._fresh(wanted)
        if fresh:
            yield from self._look(lease_id, LOOKED_AT_PER_KEY * (len(fresh) + sum(fresh) // LOOKED_AT_BYTES))
            if self.counts_bytes:  # the lease may just have forgotten keys that this commit binds again
                fresh = yield from self._fresh(wanted)
            lease = self._lease(lease_id)
            assert lease is not None
        if lease.keys + len(fresh) > LEASE_KEYS_MAX:
            text = f"lease {lease_id} has {lease.keys} keys, and {LEASE_KEYS_MAX} is the most; grant another one"
            return Refusal(ErrorCode.TOO_LARGE, text)
        if any(fresh) and self._long_bytes(lease_id) + sum(fresh) > LONG_KEYS_BYTES_MAX:
            text = (
                f"the keys of lease {lease_id} that are longer than {SHORT_KEY_BYTES_MAX} bytes may have "
                f"{LONG_KEYS_BYTES_MAX} bytes together; use shorter keys, or grant another lease"
            )
            return Refusal(ErrorCode.TOO_LARGE, text)
        return None

    def _fresh(self, wanted: Sequence[tuple[bytes | None, int]]) -> Generator[None, None, list[int]]:
        """For each of these keys that its lease does not have: what it adds to the long keys."""
        fresh = []
        for position, (row, size) in enumerate(wanted, 1):
            if not row or self._rows.get(row) is None:
                fresh.append(size)
            if position % SLICE_ROWS == 0:
                yield
        return fresh

    def bind(self, keys: Sequence[tuple[bytes, Binding]], version: bytes, time_ms: int) -> None:
        """Have different keys, as they lie in `current`, end with a lease or a deadline unless written once more."""
        timed, rows = [], []
        for key, (kind, number) in keys:
            if kind == MutationKind.LEASED:
                self._bind_to_lease(key[1:], version, number)
            else:
                timed.append((key[1:], kind, number))
                rows.append(EXPIRES_PREFIX + key[1:])
        if timed:
            self._bind_to_deadlines(timed, rows, version, time_ms)

    def _bind_to_lease(self, key: bytes, version: bytes, lease_id: Index) -> None:
        row = LEASED_PREFIX + pack_u64(lease_id) + key
        before = self._rows.get(row)
        if before is None:
            lease = self._lease(lease_id)
            assert lease is not None, "`refusal` has seen it"
            look = (self._rows.get(LEASE_PREFIX + pack_u64(lease_id)) or b"")[_LEASE.size :]
            self._put_lease(lease_id, Lease(lease.ttl_ms, lease.keys + 1), look)
            self._add_long_bytes(lease_id, self._counted(len(key) - FAMILY_ID_BYTES))
        else:
            self._retire_row(row, before)
        self._rows.put(row, version)
        if self.cluster_version >= RESULTS:
            self._rows.put(*_lease_of(row, version))

    def _bind_to_deadlines(
        self, keys: Sequence[tuple[bytes, int, int]], rows: Sequence[bytes], version: bytes, time_ms: int
    ) -> None:
        """Each key comes with the kind and number of its binding; ``rows`` are their rows "expires"."""
        longest = KEY_TTL_MS_MAX if self.cluster_version >= RESULTS else TTL_MS_MAX
        deadlines, deadline_rows = [], []
        start_ms, is_start_fixed = 0, False
        for (key, kind, number), before in zip(keys, self._rows.get_many(rows), strict=True):
            if kind == AT_DEADLINE:
                deadline = pack_u64(number)
            else:
                if not is_start_fixed:  # `_late_ms` has other rules until the store has a deadline
                    start_ms, is_start_fixed = self.clock_ms + self._late_ms(time_ms), self._deadlines > 0
                deadline = pack_u64(start_ms + (number if number < longest else longest))  # noqa: FURB136 - quicker
            if before is None:
                self._deadlines += 1
                self._deadlines_added += 1
            else:
                self._note_replaced(DEADLINE_PREFIX + before + key)
                self._rows.put(DEADLINE_PREFIX + before + key, None)
            deadlines.append(deadline)
            deadline_rows.append(DEADLINE_PREFIX + deadline + key)
        self._rows.put_many(zip(rows, deadlines, strict=True))
        self._rows.put_many(zip(deadline_rows, repeat(version)))

    def _note_replaced(self, row: bytes) -> None:
        """The row of a deadline is about to go without ending its key: readers of a backlog may still ask for it."""
        is_overdue = int.from_bytes(row[DEADLINE_IN_ROW], "big") <= self._backlog.clock_ms
        if is_overdue and (written := self._rows.get(row)) is not None:
            self._replaced.append((written + row[DEADLINE_KEY_AT:], row[DEADLINE_IN_ROW]))

    def binding(self, key: bytes) -> Binding | None:
        """What a key that exists, as it lies in `current`, ends with."""
        return binding_of(self._rows.get, key[1:], pack_u64(self._versions([key])[0]))

    def rebind(self, key: bytes, binding: Binding, time_ms: int) -> None:
        """Have a key that exists, and is not written now, end after another time or `ENDLESS`."""
        version = pack_u64(self._versions([key])[0])
        kind, number = binding_of(self._rows.get, key[1:], version) or ENDLESS
        if kind == MutationKind.LEASED:
            lease = self._lease(number)
            assert lease is not None, "its rows end with it"
            look = (self._rows.get(LEASE_PREFIX + pack_u64(number)) or b"")[_LEASE.size :]
            self._put_lease(number, lease._replace(keys=lease.keys - 1), look)
            self._add_long_bytes(number, -self._counted(len(key) - 1 - FAMILY_ID_BYTES))
            self._drop_row(LEASED_PREFIX + pack_u64(number) + key[1:], version)
        if binding.kind:
            self.bind([(key, binding)], version, time_ms)
        elif kind == AT_DEADLINE:
            self._rows.put(DEADLINE_PREFIX + pack_u64(number) + key[1:], None)
            self._rows.put(EXPIRES_PREFIX + key[1:], None)
            self._deadlines -= 1

    def _drop_row(self, row: bytes, version: bytes) -> None:
        """Remove the row by which a key ends, with the one that leads from the key to its lease."""
        self._rows.put(row, None)
        if self.cluster_version >= RESULTS and row.startswith(LEASED_PREFIX):
            self._rows.put(_lease_of(row, version)[0], None)

    def _retire_row(self, row: bytes, version: bytes) -> None:
        """Do `_drop_row` for a write that is over, and remember what it ended with."""
        self._drop_row(row, version)
        if row.startswith(LEASED_PREFIX):
            self._retired.append(_lease_of(row, version))
        else:
            deadline = row[DEADLINE_IN_ROW]
            self._retired.append((EXPIRES_PREFIX + row[DEADLINE_KEY_AT:], deadline + version))

    def index_leases(self) -> Generator[None, None, int]:
        """Let the keys that were bound before `RESULTS` know their lease; how many. Only the next group sees it."""
        count = 0
        for count, (row, version) in enumerate(self._rows.iterate(LEASED_PREFIX, LEASED_PREFIX_END), 1):
            self._put(*_lease_of(row, version))
            if count % SLICE_ROWS == 0:
                yield
        return count

    def _late_ms(self, time_ms: int) -> int:
        """How late the clock is for a write of this time, which must not lose by it; a whole step if unknown."""
        if self.cluster_version < DOWNTIME or (self._deadlines and not 0 < self._clock_at_ms <= time_ms):
            return CLOCK_STEP_MS
        if not 0 <= time_ms - self._clock_at_ms <= CLOCK_STEP_MS:
            # Safety: the clock has stood still, and that was no downtime for this key.
            self._clock_at_ms = max(0, time_ms - CLOCK_STEP_MS)
            return CLOCK_STEP_MS
        return time_ms - self._clock_at_ms

    def _look(self, lease_id: Index, count: int) -> Generator[None]:
        """Look at the next keys of a lease, and forget those that somebody has written since."""
        lease = self._lease(lease_id)
        assert lease is not None
        prefix = LEASED_PREFIX + pack_u64(lease_id)
        begin = prefix + (self._rows.get(LEASE_PREFIX + pack_u64(lease_id)) or b"")[_LEASE.size :]
        found = list(islice(self._rows.iterate(begin, _behind(prefix)), count + 1))
        look = found.pop()[0][len(prefix) :] if len(found) > count else b""
        free = 0
        for start in range(0, len(found), SLICE_ROWS):
            some = found[start : start + SLICE_ROWS]
            bound = self._still_bound([(row[_LEASED_KEY_AT:], version) for row, version in some])
            for row, version in some:
                if row[_LEASED_KEY_AT:] not in bound:
                    self._retire_row(row, version)
                    self._add_long_bytes(lease_id, -self._counted(len(row) - _LEASED_KEY_AT - FAMILY_ID_BYTES))
                    free += 1
            yield
        self._put_lease(lease_id, lease._replace(keys=lease.keys - free), look)

    # --- what ends ----------------------------------------------------------------------------------------------------

    def expire(self, expiry: Expiry, version: bytes, time_ms: int) -> Generator[None]:
        """Apply an EXPIRY entry; yields where the caller may serve others."""
        ending: list[_Ending] = []
        for lease_id in expiry.leases:
            if self._lease(lease_id) is not None:
                yield from self._end_lease(lease_id, ending)
        self.clock_ms = max(self.clock_ms, expiry.clock_ms)
        self._clock_at_ms = time_ms if self.cluster_version >= DOWNTIME else 0
        for lease_id in expiry.renewed:
            if self._lease(lease_id) is not None:
                self._rows.put(TIME_PREFIX + pack_u64(lease_id), pack_u64(time_ms))
        due, is_divided = self._take_due()
        ending += [(row[DEADLINE_KEY_AT:], bound_at) for row, bound_at in due]
        self._retire_deadlines(due)
        overdue = self._overdue_among(due)
        ended = yield from self._end_keys(ending, version, overdue)
        self._replaced += [(at + key, deadline) for (key, at), deadline in overdue.items() if (key, at) not in ended]
        self._note_divided(due, ended, is_divided=is_divided)
        if expiry.tidy_from is not None:
            self._tidy(expiry.tidy_from)

    def _note_divided(self, due: Sequence[tuple[bytes, bytes]], ended: set[_Ending], *, is_divided: bool) -> None:
        if is_divided:
            keys = [CURRENT + key for row, at in due if (key := row[DEADLINE_KEY_AT:], at) in ended]
            self.divided = self.divided.continued(keys, self._rows)
        elif self.divided.rows:
            self.divided = self.divided.finished(self._rows)

    def note_backlog(self, index: Index, low_watermark: Index) -> bool:
        """After an EXPIRY entry: note the keys that it has left overdue. Returns whether the backlog has changed."""
        if self.cluster_version < EXACT:
            return False
        is_left = self.divided.rows or (self._cut_at and any(self._rows.iterate(self._looked_to, self._due_end())))
        clock_ms = self.clock_ms if is_left else 0
        if clock_ms == self._backlog.clock_ms:
            return False
        self._backlog = Backlog(index, clock_ms)
        passed = _slice(self._rows.iterate(BACKLOG_PREFIX, BACKLOG_PREFIX + pack_u64(low_watermark + 1)))
        self._rows.remove(row for row, _ in passed[:-1])  # the last one may still hold at the watermark
        self._rows.put(BACKLOG_PREFIX + pack_u64(index), pack_u64(clock_ms))
        return True

    def _overdue_among(self, due: Sequence[tuple[bytes, bytes]]) -> dict[_Ending, bytes]:
        """The deadline of each of these rows that an earlier entry has left."""
        end = DEADLINE_PREFIX + pack_u64(self._backlog.clock_ms + 1)
        return {(row[DEADLINE_KEY_AT:], bound_at): row[DEADLINE_IN_ROW] for row, bound_at in due if row < end}

    def _retire_deadlines(self, due: Sequence[tuple[bytes, bytes]]) -> None:
        """`_retire_row` for many deadlines, with the rows that lead to them."""
        rows, keys = [row for row, _ in due], [EXPIRES_PREFIX + row[DEADLINE_KEY_AT:] for row, _ in due]
        self._deadlines -= len(due)
        self.ended_bytes += sum(map(len, rows))
        self._rows.remove(rows + keys)
        note = self._retired.append
        for key, (row, bound_at) in zip(keys, due, strict=True):
            note((key, row[DEADLINE_IN_ROW] + bound_at))

    def _tidy(self, begin: bytes) -> None:
        """Remove those of the next deadlines whose keys were deleted or written anew."""
        found = _slice(self._rows.iterate(max(self._looked_to, DEADLINE_PREFIX + begin), DEADLINE_PREFIX_END))
        bound = self._still_bound([(row[DEADLINE_KEY_AT:], version) for row, version in found])
        for row, version in found:
            if row[DEADLINE_KEY_AT:] not in bound:
                self._note_replaced(row)
                self._retire_row(row, version)
                self._rows.put(EXPIRES_PREFIX + row[DEADLINE_KEY_AT:], None)
                self._deadlines -= 1
                self.ended_bytes += len(row)

    def _due_end(self) -> bytes:
        """The rows of deadlines that the clock has reached are below this key."""
        return DEADLINE_PREFIX + pack_u64(self.clock_ms + 1)

    def _take_due(self) -> tuple[list[tuple[bytes, bytes]], bool]:
        """The rows of deadlines that are due, as many as one entry may end; and whether that divides a deadline."""
        due: list[tuple[bytes, bytes]] = []
        self._cut_at = 0
        if not self._deadlines:
            return due, False
        size, size_max = 0, DUE_BYTES_MAX if self.counts_bytes else inf
        rows = self._rows.iterate(self._looked_to, self._due_end())
        for row, bound_at in rows:
            due.append((row, bound_at))
            size += len(row)
            if len(due) == DUE_KEYS_MAX or size >= size_max:
                return self._cut(due, next(rows, (b"",))[0])
        self._looked_to = self._due_end()
        return due, False

    def _cut(self, due: list[tuple[bytes, bytes]], following: bytes) -> tuple[list[tuple[bytes, bytes]], bool]:
        """Keys that expire together are deleted together, unless they are too many for an entry of their own."""
        deadline = due[-1][0][:DEADLINE_KEY_AT]
        goes_on = self.cluster_version >= CAUSAL and following.startswith(deadline)
        earlier = due[: bisect_left(due, (deadline,))] if goes_on else []
        taken = earlier or due
        self._looked_to, self._cut_at = taken[-1][0], max(len(taken), len(due) // 2)
        return taken, goes_on and not earlier

    def _end_lease(self, lease_id: Index, ending: list[_Ending]) -> Generator[None]:
        """Forget a lease, and add its keys to those that end."""
        self._leases[lease_id] = None
        self._count -= 1
        self._leases_ended += 1
        self._rows.put(LEASE_PREFIX + pack_u64(lease_id), None)
        self._add_long_bytes(lease_id, -self._long_bytes(lease_id))
        if self.cluster_version >= DOWNTIME:
            self._rows.put(TIME_PREFIX + pack_u64(lease_id), None)
        if lease_id in self._owners or lease_id in self._known.owners:
            self._rows.put(OWNER_PREFIX + pack_u64(lease_id), None)
        prefix = LEASED_PREFIX + pack_u64(lease_id)
        for position, (row, bound_at) in enumerate(self._rows.iterate(prefix, _behind(prefix)), 1):
            ending.append((row[_LEASED_KEY_AT:], bound_at))
            self._retire_row(row, bound_at)
            self.ended_bytes += len(row)
            if position % SLICE_ROWS == 0:
                yield

    def _end_keys(
        self, ending: Sequence[_Ending], version: bytes, overdue: Mapping[_Ending, bytes]
    ) -> Generator[None, None, set[_Ending]]:
        """
        Delete those keys that are still what the bound writes made of them, and give them.

        The history keeps the deadline of each ``overdue`` one, which tells a read of the past since when it was gone.
        """
        ended: set[_Ending] = set()
        put, note, tombstone, suffix = self._put, self._changes.append, TOMBSTONE + version[1:], version + KIND_DELETE
        family = history = record = b""
        for start in range(0, len(ending), SLICE_ROWS):
            keys = self._still_bound(ending[start : start + SLICE_ROWS])
            for key, bound_at in keys.items():
                if key[:FAMILY_ID_BYTES] != family:
                    family = key[:FAMILY_ID_BYTES]
                    history = HISTORY + family
                    record = version + KIND_EXPIRED + family_varint(int.from_bytes(family, "big"))
                sized_key = pack_u32(len(key) - FAMILY_ID_BYTES) + key[FAMILY_ID_BYTES:]
                put(CURRENT + key, tombstone)
                put(history + sized_key + suffix, overdue.get((key, bound_at), b""))
                note(record + sized_key)  # `layout.change_record`
            self.keys_expired += len(keys)
            ended.update(keys.items())
            if len(ending) > ENDED_AT_ONCE:
                yield
        return ended

    def _still_bound(self, keys: Sequence[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
        """Return the keys whose newest version is still the one given with them, in their order."""
        newest = self._versions([CURRENT + key for key, _ in keys])
        return {
            key: version
            for (key, version), found in zip(keys, newest, strict=True)
            if found == int.from_bytes(version, "big")
        }

    # --- the end of the group -----------------------------------------------------------------------------------------

    def stage_rows(self, batch: WriteBatch) -> None:
        """Put what the group has changed of leases and deadlines."""
        known = self._known
        if (self.clock_ms, self._deadlines) != (known.clock_ms, known.deadlines):
            self._rows.put(CLOCK_KEY, _CLOCK.pack(self.clock_ms, self._deadlines))
        if self._clock_at_ms != known.clock_at_ms:
            self._rows.put(CLOCK_AT_KEY, pack_u64(self._clock_at_ms) if self._clock_at_ms else None)
        self._rows.write(batch)

    def adopt(self) -> None:
        """The group is written: what it staged counts."""
        known = self._known
        known.owners |= self._owners
        for key, value in self._retired:
            known.former.note(key, value)
        for key, value in self._replaced:
            known.replaced.note(key, value)
        for lease_id, lease in self._leases.items():
            if lease is not None:
                known.leases[lease_id] = lease
            else:
                known.leases.pop(lease_id, None)
                known.owners.pop(lease_id, None)
        known.clock_ms, known.deadlines, known.looked_to = self.clock_ms, self._deadlines, self._looked_to
        known.clock_at_ms, known.backlog, known.cut_at = self._clock_at_ms, self._backlog, self._cut_at
        known.divided = self.divided
        known.deadlines_added_total += self._deadlines_added
        known.leases_ended_total += self._leases_ended
        known.keys_expired_total += self.keys_expired


def lease_not_found(lease_id: Index) -> Refusal:
    """The refusal of whatever names a lease that has ended, or never was."""
    return Refusal(ErrorCode.LEASE_NOT_FOUND, f"there is no lease {lease_id}: it has ended; grant a new one")


def lease_of_another(lease_id: Index) -> Refusal:
    """The refusal of whoever would use, renew or end a lease of somebody else."""
    text = f"lease {lease_id} belongs to another user; grant one of your own, or ask an administrator to end it"
    return Refusal(ErrorCode.PERMISSION_DENIED, text)


def _behind(prefix: bytes) -> bytes:
    """The first key after all that begin with a prefix that ends with the id of a lease."""
    return prefix[:-8] + pack_u64(_lease_id(prefix) + 1)
