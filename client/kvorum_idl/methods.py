"""The kind of each method of the service (contract section 2.2). Its fields and structs are in ``kvstore.thrift``."""

from __future__ import annotations

from enum import Enum
from typing import Final


class CallKind(Enum):
    """How a call is ordered, routed and repeated."""

    READ = "read"
    """Reads the newest state at a consistency level; may be repeated."""
    SNAPSHOT = "snapshot"
    """Reads at a version that the client names; every node gives the same answer."""
    RENEWAL = "renewal"
    """Like a read, but a client lets it wait for no other call."""
    WRITE = "write"
    """Enters the log, as nothing else does; repeated only with the same request id."""
    CACHE = "cache"
    """Served from the leader's memory; may be repeated, a write with the same request id."""
    LOCAL = "local"
    """Answered by one node alone, and never sent elsewhere."""


METHODS: Final = {
    "getReadVersion": CallKind.READ,
    "get": CallKind.READ,
    "getRange": CallKind.READ,
    "getMany": CallKind.READ,
    "getKeys": CallKind.READ,
    "snapshotRead": CallKind.SNAPSHOT,
    "snapshotGet": CallKind.SNAPSHOT,
    "snapshotGetRange": CallKind.SNAPSHOT,
    "setReadVersion": CallKind.SNAPSHOT,
    "watch": CallKind.SNAPSHOT,
    "atomicCommit": CallKind.WRITE,
    "setKey": CallKind.WRITE,
    "deleteKey": CallKind.WRITE,
    "setVersionstampedKey": CallKind.WRITE,
    "setVersionstampedValue": CallKind.WRITE,
    "grantLease": CallKind.WRITE,
    "revokeLease": CallKind.WRITE,
    "fence": CallKind.WRITE,
    "renewLease": CallKind.RENEWAL,
    "listLeases": CallKind.READ,
    "cacheGet": CallKind.CACHE,
    "cacheKeys": CallKind.CACHE,
    "cacheWrite": CallKind.CACHE,
    "addReadConflict": CallKind.LOCAL,
    "addReadConflictRange": CallKind.LOCAL,
    "getCommittedVersion": CallKind.LOCAL,
    "authenticate": CallKind.LOCAL,
    "setFaultInjection": CallKind.LOCAL,
    "ping": CallKind.LOCAL,
    "getClusterHealth": CallKind.LOCAL,
    "getDatabaseStats": CallKind.LOCAL,
    "getLoad": CallKind.LOCAL,
    "getNodeInfo": CallKind.LOCAL,
    "getStatus": CallKind.LOCAL,
    "witness": CallKind.LOCAL,
}
