"""
The byte-level asyncio client of kvorum. Most programs use `kvorum_client.database`, which is built on it.

``KvorumClient`` makes calls and fails over between nodes; ``Transaction`` is what its ``transaction`` and ``run`` hand
out; every error is a ``KvorumError`` that says whether it may be retried and whether the outcome is known.
DESIGN.md beside this file is a map of the package.
"""

from __future__ import annotations

from kvorum_client import _former
from kvorum_client._api.client import KvorumClient
from kvorum_client._base.counters import CounterOverflowError, NotACounterError
from kvorum_client._calls.watch import Watch
from kvorum_client._connections.pool import Connector
from kvorum_client._connections.tls import Tls
from kvorum_client._connections.tokens import Token
from kvorum_client._transactions.transaction import SnapshotReads, Transaction
from kvorum_client.errors import (
    CertificateRefusedError,
    ClientClosedError,
    ConflictError,
    DatabaseInUseError,
    FutureVersionError,
    HistoryGoneError,
    InvalidRequestError,
    KvorumError,
    LeaseLostError,
    LeaseNotFoundError,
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
from kvorum_client.results import (
    ClusterHealth,
    KeyValue,
    LeaseInfo,
    Member,
    NodeHealth,
    NodeStatus,
    WatchEvent,
    WatchRange,
)

__all__ = [
    "CertificateRefusedError",
    "ClientClosedError",
    "ClusterHealth",
    "ConflictError",
    "Connector",
    "CounterOverflowError",
    "DatabaseInUseError",
    "FutureVersionError",
    "HistoryGoneError",
    "InvalidRequestError",
    "KeyValue",
    "KvorumClient",
    "KvorumError",
    "LeaseInfo",
    "LeaseLostError",
    "LeaseNotFoundError",
    "Member",
    "NodeHealth",
    "NodeStatus",
    "NotACounterError",
    "Observer",
    "OutcomeUnknownError",
    "OverloadedError",
    "PermissionDeniedError",
    "ProtocolViolationError",
    "QuotaExceededError",
    "ReadTimeoutError",
    "SnapshotReads",
    "StaleReadError",
    "Tls",
    "Token",
    "TooLargeError",
    "Transaction",
    "TransactionClosedError",
    "TransactionTooOldError",
    "UnavailableError",
    "UnreadableError",
    "Watch",
    "WatchEvent",
    "WatchRange",
    "WrongPortError",
]

_former.keep_former_paths()
