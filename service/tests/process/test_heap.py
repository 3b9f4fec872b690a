"""A node's heap reuses large buffers, and gives its holes back. The settings hold for a whole process."""

import json
import platform
import subprocess
import sys

import pytest

from kvorum.app import _heap

MEBIBYTE = 1024 * 1024

PROGRAM = """
import asyncio, json, mmap, resource
from kvorum.app._heap import Heap

def resident():
    return int(open("/proc/self/statm").read().split()[1]) * mmap.PAGESIZE

def faults():
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt

heap, value = Heap(), b"x" * 2**20
began = faults()
for _ in range(100):
    copies = [value[1:] for _ in range(4)]
fresh_bytes = (faults() - began) * mmap.PAGESIZE

before = resident()
copies = [value[1:] for _ in range(100)]
del copies[:-1]
kept_bytes = resident() - before
asyncio.run(heap.trim())
print(json.dumps([fresh_bytes, kept_bytes, resident() - before]))
"""

STEPS = """
import asyncio, json, mmap, sys
from kvorum.app import _heap

def resident():
    return int(open("/proc/self/statm").read().split()[1]) * mmap.PAGESIZE

async def watch():
    trimming, sizes = asyncio.create_task(heap.keep_trimmed()), [resident()]
    while sizes[-1] > before + 32 * 2**20:
        await asyncio.sleep(0)
        sizes.append(resident())
    return max(earlier - later for earlier, later in zip(sizes, sizes[1:]))

_heap.TRIM_S, heap, before = 0, _heap.Heap(), resident()
size, every = map(int, sys.argv[1:])
blocks = [b"x" * size for _ in range(160 * 2**20 // size)]
asyncio.run(heap.trim())
full = resident()
blocks = blocks[::every]
print(json.dumps([max(full - resident(), asyncio.run(watch())), all(block == b"x" * size for block in blocks)]))
"""

only_glibc = pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has these settings")


@only_glibc
def test_large_buffers_are_reused_and_holes_are_given_back():
    """400 MiB are copied. Then one buffer that lives on keeps the heap from shrinking."""
    output = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, check=True).stdout
    fresh_bytes, kept_bytes, trimmed_bytes = json.loads(output)
    assert fresh_bytes < 20 * MEBIBYTE
    assert trimmed_bytes < 20 * MEBIBYTE < kept_bytes


@only_glibc
@pytest.mark.slow
@pytest.mark.parametrize(("size", "every"), [(64 * 1024, 10_000), (16 * 1024, 20)])
def test_emptied_cache_is_given_back_in_short_steps(size, every):
    """Of 160 MiB, only the lowest block lives on, or some between the holes. They keep their bytes."""
    command = [sys.executable, "-c", STEPS, str(size), str(every)]
    step_bytes, is_intact = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=60).stdout)
    assert step_bytes < 2 * _heap.STEP_BYTES
    assert is_intact


async def test_another_c_library_keeps_its_own_rules(monkeypatch):
    """Neither musl nor macOS has `malloc_trim`, and any call into this library would raise."""
    asked = []

    class Library:
        def __getattr__(self, name):
            asked.append(name)
            raise AttributeError(name)

    monkeypatch.setattr(_heap.ctypes, "PyDLL", lambda _: Library())
    await _heap.Heap().keep_trimmed()
    assert asked == ["malloc_trim"]
