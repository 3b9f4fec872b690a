"""
The cluster version: what the entries of the log mean, as all members agree on it (cluster/DESIGN.md#cluster-version).

Replicas of two releases must apply each entry alike. So whatever changes the outcome of an entry, or writes a new kind
of entry, needs a new cluster version, and happens only once the cluster has reached it: compare with
`KvStoreExecutor.cluster_version`, and while a group is applied with `ApplyGroup.cluster_version`, which is exact for
the entry at hand. The version only rises, by an entry of the log, once every member can apply what it allows.

To add a version: add a constant with the next number and a sentence on what it allows, raise `NEWEST`, and add a row to
the table in docs/compatibility.md.
"""

from __future__ import annotations

import struct
from typing import Final

from kvorum.core.errors import LocalError

BASE: Final = 1
"""Where every log begins, and all that release 0.1.0 has stored."""

BOUNDED_WORK: Final = 2
"""The work that one entry can cause has a bound, and so have the column families and the size of the data."""

EXTENDED_OPERATIONS: Final = 3
"""Atomic operations, clears of whole ranges, leases, and keys that expire."""

ACCESS_CONTROL: Final = 4
"""
Users, roles and leases that belong to somebody. Older members would let everybody in
(security/DESIGN.md#authentication).
"""

BOUNDED_KEY_BYTES: Final = 5
"""The keys that a clear, a lease or a deadline deletes in one entry have a bound in bytes, beside their number."""

DOWNTIME: Final = 6
"""
The store knows the wall time of its clock, its leases and its versions, so that downtime can be counted.

Also, deadlines of deleted keys are removed, and an atomic operation that changes nothing is no write.
"""

RESULTS: Final = 7
"""
Commits have conditions and results, and can keep or change what a key ends with; so a key knows its lease.

Also, the time to live of a key may be shorter than a second, and longer than a year.
"""

ONE_REQUEST: Final = 8
"""A new lease can join the queue of a lock, and an addition can check that it finds a counter."""

FENCES: Final = 9
"""One entry can exclude all writes that a client has given up."""

EXACT: Final = 10
"""A key is gone when the clock reaches its deadline, even before its deletion. A commit may count without a limit."""

CAUSAL: Final = 11
"""No commit relies on the absence of an expired key before watchers can hear of its deletion."""

FLOOR: Final = FENCES
"""
Every peer that is let in can apply this version, so a leader raises the cluster to it without asking the members.

Clients' writes wait for that rise. Only code that applies entries, or runs before the rise, needs the lower versions.
"""

NEWEST: Final = CAUSAL
"""The highest one that this release can apply."""

_PAYLOAD: Final = struct.Struct(">I")


def encode_version(version: int) -> bytes:
    """Payload of a CLUSTER_VERSION entry, and the row of the store: u32, big-endian."""
    return _PAYLOAD.pack(version)


def decode_version(payload: bytes, offset: int = 0) -> int:
    """
    Read what `encode_version` wrote; the version may be above `NEWEST`.

    Raises:
        LocalError: It has another length.
    """
    if len(payload) - offset != _PAYLOAD.size:
        msg = f"a cluster version of {len(payload) - offset} bytes, not {_PAYLOAD.size}; run the release that wrote it"
        raise LocalError(msg)
    return int(_PAYLOAD.unpack_from(payload, offset)[0])


def too_new(version: int) -> str | None:
    """Why this release cannot go on with a state of this cluster version; None if it can."""
    if version <= NEWEST:
        return None
    return f"it is of cluster version {version}, this release knows up to {NEWEST}: run the release that raised it"
