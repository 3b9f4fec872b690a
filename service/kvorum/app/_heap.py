"""
Has the C library reuse large buffers, and give free memory back to the system now and then (app/DESIGN.md).

A fresh page costs more than copying into it, and a write copies its value several times. Only glibc has these calls.
Other C libraries keep their own rules.
"""

from __future__ import annotations

import asyncio
import ctypes
import mmap
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

MEBIBYTE: Final = 1024 * 1024

MMAP_BYTES: Final = 8 * MEBIBYTE
"""A larger buffer gets a mapping of its own, which ends when the buffer is freed."""

FREE_TOP_BYTES: Final = 16 * MEBIBYTE
"""So much may stay free at the top of each thread's heap. `malloc_trim` shortens only the main thread's heap."""

TRIM_S: Final = 10.0
"""How long a hole in the heap keeps its pages at most."""

PIECE_BYTES: Final = tuple(4 * MEBIBYTE >> shift for shift in (0, 2, 4, 6, 8))
"""The sizes of the buffers that fill the holes during a trim, from 4 MiB down to 16 KiB, a block of the store."""

AT_ONCE_BYTES: Final = 128 * MEBIBYTE
"""If more has been freed since the last trim, the pages are given back in steps."""

STEP_BYTES: Final = 16 * MEBIBYTE
"""The system needs about 3 ms to take so many bytes back."""

_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3


class _Usage(ctypes.Structure):
    """What `mallinfo2` returns."""

    _fields_ = (("_", ctypes.c_size_t * 8), ("fordblks", ctypes.c_size_t), ("keepcost", ctypes.c_size_t))


class Heap:
    """Create it in the main thread, before the node allocates much. The settings hold for the whole process."""

    def __init__(self) -> None:
        self._library = library = ctypes.PyDLL(None)  # it keeps the GIL, for which each call would else wait again
        self._is_glibc = hasattr(library, "malloc_trim")
        if not self._is_glibc:
            return
        library.mallopt(_M_MMAP_THRESHOLD, MMAP_BYTES)
        library.mallopt(_M_TRIM_THRESHOLD, FREE_TOP_BYTES)
        library.malloc.restype = library.sbrk.restype = ctypes.c_size_t
        library.malloc.argtypes = library.free.argtypes = library.sbrk.argtypes = [ctypes.c_size_t]
        library.madvise.argtypes = [ctypes.c_size_t, ctypes.c_size_t, ctypes.c_int]
        self._usage = getattr(library, "mallinfo2", None)  # since glibc 2.33
        if self._usage is not None:
            self._usage.restype = _Usage
        self._first_end: int = library.sbrk(0)
        self._pin, self._pinned_end, self._free_bytes = 0, self._first_end, 0

    async def keep_trimmed(self) -> None:
        """Trim for as long as the process runs. Requests of many sizes would else leave holes for good."""
        while self._is_glibc:
            await asyncio.sleep(TRIM_S)
            await self.trim()

    async def trim(self) -> None:
        """Give the pages of all holes back."""
        self._pin_top()
        before, self._free_bytes = self._free_bytes, 0 if self._usage is None else self._usage().fordblks
        if self._free_bytes - before > AT_ONCE_BYTES:
            step_bytes = 0
            for size in self._release_pieces():
                step_bytes += size
                if step_bytes >= STEP_BYTES:
                    step_bytes = 0
                    await asyncio.sleep(0)
        self._library.malloc_trim(0)

    def _pin_top(self) -> None:
        """Keep an unused buffer near the top. A `free` that joins a large hole to the top gives it back at once."""
        library, size = self._library, PIECE_BYTES[0]
        if library.sbrk(0) - self._pinned_end > 2 * FREE_TOP_BYTES:
            unneeded = [self._pin, *self._fill_holes(size)]
            self._pin, self._pinned_end = library.malloc(size), library.sbrk(0)
            for address in unneeded:
                library.free(address)

    def _release_pieces(self) -> Iterator[int]:
        """Fill the holes with buffers, give their pages back, and free them. Yields a buffer's size after each call."""
        library, pieces = self._library, list[tuple[int, int]]()
        for size in PIECE_BYTES:
            for address in self._fill_holes(size):
                pieces.append((address, size))
                skipped = -address % mmap.PAGESIZE  # Safety: the pages at both ends are shared with the neighbours
                whole_bytes = max(0, size - skipped) // mmap.PAGESIZE * mmap.PAGESIZE  # a page may have 64 KiB
                library.madvise(address + skipped, whole_bytes, mmap.MADV_DONTNEED)
                yield size
        for address, size in pieces:
            library.free(address)
            yield size

    def _fill_holes(self, size: int) -> Iterator[int]:
        """Allocate buffers until the heap has to grow; yields their addresses."""
        library = self._library
        # The limit is for a preloaded allocator, which never moves the end of this heap.
        for _ in range((library.sbrk(0) - self._first_end) // size):
            end, address = library.sbrk(0), library.malloc(size)
            if not address or library.sbrk(0) != end:
                library.free(address)
                return
            yield address
