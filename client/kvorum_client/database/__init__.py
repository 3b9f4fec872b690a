"""
The database as Python programs see it: any key, any value, one URL.

`connect` gives a `Database` for ordinary code, `connect_async` an `AsyncDatabase` with the same names for asyncio.
Underneath is `kvorum_client.KvorumClient`, which speaks bytes and the contract.
"""

from __future__ import annotations

from kvorum_client.database.aio import AsyncDatabase, AsyncTransaction, connect_async
from kvorum_client.database.blocking import Changes, Database, Lease, Lock, Transaction, connect
from kvorum_client.database.changes import AsyncChanges, Change
from kvorum_client.database.leases import AsyncLease, AsyncLock
from kvorum_client.database.transactional import transactional
from kvorum_client.errors import (
    ClientClosedError,
    ConflictError,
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

__all__ = [
    "AsyncChanges",
    "AsyncDatabase",
    "AsyncLease",
    "AsyncLock",
    "AsyncTransaction",
    "Change",
    "Changes",
    "ClientClosedError",
    "ConflictError",
    "Database",
    "DatabaseFailedError",
    "DatabaseInUseError",
    "FutureVersionError",
    "HistoryGoneError",
    "InvalidRequestError",
    "KvorumError",
    "Lease",
    "LeaseLostError",
    "LeaseNotFoundError",
    "Lock",
    "NotOfferedError",
    "Observer",
    "OutcomeUnknownError",
    "OverloadedError",
    "PermissionDeniedError",
    "ProtocolViolationError",
    "QuotaExceededError",
    "ReadTimeoutError",
    "StaleReadError",
    "Subspace",
    "TooLargeError",
    "Transaction",
    "TransactionClosedError",
    "TransactionTooOldError",
    "UnavailableError",
    "UnreadableError",
    "WrongPortError",
    "connect",
    "connect_async",
    "transactional",
]
