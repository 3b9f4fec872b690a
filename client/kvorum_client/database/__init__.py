"""
The database as Python programs see it: any key, any value, one URL.

`connect` gives a `Database` for ordinary code, `connect_async` an `AsyncDatabase` with the same names for asyncio.
Underneath is `kvorum_client.KvorumClient`, which speaks bytes and the contract.
"""

from __future__ import annotations

from kvorum_client import _former
from kvorum_client._base.counters import CounterOverflowError, NotACounterError
from kvorum_client.database.aio import AsyncDatabase, connect_async
from kvorum_client.database.blocking import Database, connect
from kvorum_client.database.decorator import transactional
from kvorum_client.database.locks.aio import AsyncLease, AsyncLock, LockHolder
from kvorum_client.database.locks.blocking import Lease, Lock
from kvorum_client.database.locks.renewal import KeptLease
from kvorum_client.database.transactions.aio import AsyncReadTransaction, AsyncTransaction
from kvorum_client.database.transactions.blocking import ReadTransaction, Transaction
from kvorum_client.database.transactions.running import outside_transaction
from kvorum_client.database.values.codecs import Codec
from kvorum_client.database.values.pages import Page
from kvorum_client.database.watches.blocking_changes import Changes
from kvorum_client.database.watches.blocking_commits import Commits
from kvorum_client.database.watches.blocking_mirror import Mirror
from kvorum_client.database.watches.changes import AsyncChanges, Change
from kvorum_client.database.watches.commits import AsyncCommits, Commit
from kvorum_client.database.watches.mirror import AsyncMirror
from kvorum_client.database.watches.mirror_snapshot import MirrorSnapshot
from kvorum_client.errors import (
    CertificateRefusedError,
    ClientClosedError,
    ConflictError,
    CursorError,
    DatabaseFailedError,
    DatabaseInUseError,
    FutureVersionError,
    HistoryGoneError,
    InvalidRequestError,
    KvorumError,
    LeaseLostError,
    LeaseNotFoundError,
    NotOfferedError,
    OutcomeUnknownError,
    OverloadedError,
    PermissionDeniedError,
    ProtocolViolationError,
    QuotaExceededError,
    ReadTimeoutError,
    StaleReadError,
    TooLargeError,
    TransactionClosedError,
    TransactionTooOldError,
    UnavailableError,
    UnreadableError,
    WrongPortError,
)
from kvorum_client.observer import Observer
from kvorum_client.subspace import Subspace
from kvorum_client.tuples import Versionstamp

__all__ = [
    "AsyncChanges",
    "AsyncCommits",
    "AsyncDatabase",
    "AsyncLease",
    "AsyncLock",
    "AsyncMirror",
    "AsyncReadTransaction",
    "AsyncTransaction",
    "CertificateRefusedError",
    "Change",
    "Changes",
    "ClientClosedError",
    "Codec",
    "Commit",
    "Commits",
    "ConflictError",
    "CounterOverflowError",
    "CursorError",
    "Database",
    "DatabaseFailedError",
    "DatabaseInUseError",
    "FutureVersionError",
    "HistoryGoneError",
    "InvalidRequestError",
    "KeptLease",
    "KvorumError",
    "Lease",
    "LeaseLostError",
    "LeaseNotFoundError",
    "Lock",
    "LockHolder",
    "Mirror",
    "MirrorSnapshot",
    "NotACounterError",
    "NotOfferedError",
    "Observer",
    "OutcomeUnknownError",
    "OverloadedError",
    "Page",
    "PermissionDeniedError",
    "ProtocolViolationError",
    "QuotaExceededError",
    "ReadTimeoutError",
    "ReadTransaction",
    "StaleReadError",
    "Subspace",
    "TooLargeError",
    "Transaction",
    "TransactionClosedError",
    "TransactionTooOldError",
    "UnavailableError",
    "UnreadableError",
    "Versionstamp",
    "WrongPortError",
    "connect",
    "connect_async",
    "outside_transaction",
    "transactional",
]

_former.keep_former_paths()
