"""
Who may do what, as far as all replicas must agree on it: the records of accounts, and whether they count.

The records are opaque here; `security.accounts` says what is in them. They are rows of the store, so snapshots and
state hashes have them, and no client can read or write them. The rows, in the space of `layout.META`::

    00 "access"                  -> version of the latest change u64, closed u8
    00 "access" 00 name          -> the record of an account
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.statemachine.rows.layout import META

if TYPE_CHECKING:
    from kvorum.core.ids import Index
    from kvorum.core.operations import AccessChange
    from kvorum.core.ports import View, WriteBatch

ACCOUNTS_MAX: Final = 10_000
"""Accounts of a cluster. Part of the format, as are the next two: every replica must decide alike."""

RECORD_BYTES_MAX: Final = 64 * 1024
"""One record: a thousand grants."""

RECORDS_BYTES_MAX: Final = 16 * 1024 * 1024
"""All records together; each node keeps them in memory."""

ACCESS_KEY: Final = META + b"access"
ACCOUNT_PREFIX: Final = ACCESS_KEY + b"\x00"
ACCESS_ROWS: Final = (ACCESS_KEY, ACCESS_KEY + b"\x01")
"""Bounds of all rows of this module."""

_HEAD: Final = struct.Struct(">QB")


class AccessRecords:
    """What a store has of them, in memory; only a group that was written changes it."""

    def __init__(self, view: View) -> None:
        row = view.get(ACCESS_KEY)
        self.version: Index = 0
        """Of the latest change; 0: there was none."""
        self.closed = False
        """Whether requests need rights."""
        if row is not None:
            self.version, closed = _HEAD.unpack(row)
            self.closed = bool(closed)
        rows = view.iterate(ACCOUNT_PREFIX, ACCESS_ROWS[1])
        self.records: dict[bytes, bytes] = {key[len(ACCOUNT_PREFIX) :]: record for key, record in rows}
        """By name."""

    def refusal(self, change: AccessChange) -> Refusal | None:
        """Why a change cannot be made; None if it can."""
        if change.expected != self.version:
            text = f"rights were changed meanwhile, at version {self.version}; look at them again, then repeat it"
            return Refusal(ErrorCode.CONFLICT, text)
        after = self.records | dict(change.records)
        if sum(map(bool, after.values())) > ACCOUNTS_MAX:
            return Refusal(ErrorCode.TOO_LARGE, f"more than {ACCOUNTS_MAX} users and roles; remove some")
        if any(len(record) > RECORD_BYTES_MAX for _, record in change.records):
            return Refusal(ErrorCode.TOO_LARGE, f"one user or role needs more than {RECORD_BYTES_MAX} bytes; use roles")
        if sum(map(len, after.values())) > RECORDS_BYTES_MAX:
            return Refusal(ErrorCode.TOO_LARGE, f"users and roles need more than {RECORDS_BYTES_MAX} bytes; use roles")
        return None

    @staticmethod
    def stage(change: AccessChange, version: Index, batch: WriteBatch) -> None:
        """Put the rows of a change that is not refused."""
        batch.put(ACCESS_KEY, _HEAD.pack(version, change.closed))
        for name, record in change.records:
            if record:
                batch.put(ACCOUNT_PREFIX + name, record)
            else:
                batch.delete(ACCOUNT_PREFIX + name)

    def adopt(self, change: AccessChange, version: Index) -> None:
        """Apply a change of access, once its group is written."""
        self.version, self.closed = version, change.closed
        # A new one each time: others hold on to the old one.
        self.records = {name: record for name, record in (self.records | dict(change.records)).items() if record}
