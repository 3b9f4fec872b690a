"""The limits of the memory cache that nodes and clients must agree on (contract section 3.10)."""

from __future__ import annotations

from typing import Final

VALUE_BYTES_MAX: Final = 1024 * 1024
"""A larger value is not stored. The values of one request have this size at most, together."""

KEYS_MAX: Final = 250
"""Of one request."""

ABANDONED_MAX: Final = 1024
"""Writes that one request can exclude."""

EPOCH_S_MIN: Final = 1.0
"""An epoch lasts at least this long. So a client knows that the outcome of a quicker write cannot be forgotten."""

EPOCHS_APART: Final = 2**32
"""Epochs of different leaderships differ by at least this much, and those of one leadership by less."""
