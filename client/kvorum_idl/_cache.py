"""The limits of the memory cache that nodes and clients must agree on (contract section 3.10)."""

from __future__ import annotations

from typing import Final

VALUE_BYTES_MAX: Final = 1024 * 1024
"""A larger value is not stored. The values of one request have this size at most, together."""

KEYS_MAX: Final = 250
"""Of one request."""

ABANDONED_MAX: Final = 1024
"""Writes that one request can exclude."""
