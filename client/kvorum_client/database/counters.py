"""Keeps the imports of programs written against 0.3.0 working. The format of counters is in `kvorum_idl.values`."""

from __future__ import annotations

from kvorum_idl.values import COUNTER_BYTES, COUNTER_LIMIT, as_counter, is_counter

__all__ = ["COUNTER_BYTES", "COUNTER_LIMIT", "as_counter", "is_counter"]
