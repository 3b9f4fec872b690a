"""
Has the C library reuse large buffers, and give free memory back to the system now and then (app/DESIGN.md).

A fresh page costs more than copying into it, and a write copies its value several times. Only glibc has these calls.
Other C libraries keep their own rules.
"""

from __future__ import annotations

import ctypes
from math import inf
from typing import Final

MEBIBYTE: Final = 1024 * 1024

MMAP_BYTES: Final = 8 * MEBIBYTE
"""A larger buffer gets a mapping of its own, which ends when the buffer is freed."""

FREE_TOP_BYTES: Final = 16 * MEBIBYTE
"""So much may stay free at the top of each thread's heap. `malloc_trim` shortens only the main thread's heap."""

TRIM_S: Final = 10.0
"""How long a hole in the heap keeps its pages at most."""

_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3


class Heap:
    """Create it before the node allocates much. The settings hold for the whole process."""

    def __init__(self) -> None:
        library = ctypes.CDLL(None)
        self._trim = getattr(library, "malloc_trim", None)
        self._trim_at = -inf
        if self._trim is not None:
            library.mallopt(_M_MMAP_THRESHOLD, MMAP_BYTES)
            library.mallopt(_M_TRIM_THRESHOLD, FREE_TOP_BYTES)

    def tick(self, now: float) -> None:
        """Give the pages of all holes back when that is due. Requests of many sizes would else leave holes for good."""
        if self._trim is not None and now >= self._trim_at:
            self._trim_at = now + TRIM_S
            self._trim(0)
