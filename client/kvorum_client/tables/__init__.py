"""Typed records with indexes. docs/internals/formats/tables.md describes what is stored, and why it stays exact."""

from __future__ import annotations

from kvorum_client.tables._audit import Problem
from kvorum_client.tables._errors import DuplicateError, NotPreparedError, UnreadableRecordError
from kvorum_client.tables.aio import AsyncIndex, AsyncTable
from kvorum_client.tables.blocking import Index, Table

__all__ = [
    "AsyncIndex",
    "AsyncTable",
    "DuplicateError",
    "Index",
    "NotPreparedError",
    "Problem",
    "Table",
    "UnreadableRecordError",
]
