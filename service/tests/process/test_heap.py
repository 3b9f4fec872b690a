"""A node's heap reuses large buffers, and gives its holes back. The settings hold for a whole process."""

import json
import platform
import subprocess
import sys

import pytest

from kvorum.app import _heap

MEBIBYTE = 1024 * 1024

PROGRAM = """
import json, mmap, resource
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
heap.tick(0.0)
print(json.dumps([fresh_bytes, kept_bytes, resident() - before]))
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has these settings")
def test_large_buffers_are_reused_and_holes_are_given_back():
    """400 MiB are copied. Then one buffer that lives on keeps the heap from shrinking."""
    output = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, check=True).stdout
    fresh_bytes, kept_bytes, trimmed_bytes = json.loads(output)
    assert fresh_bytes < 20 * MEBIBYTE
    assert trimmed_bytes < 20 * MEBIBYTE < kept_bytes


def test_another_c_library_keeps_its_own_rules(monkeypatch):
    """Neither musl nor macOS has `malloc_trim`, and any call into this library would raise."""
    asked = []

    class Library:
        def __getattr__(self, name):
            asked.append(name)
            raise AttributeError(name)

    monkeypatch.setattr(_heap.ctypes, "CDLL", lambda _: Library())
    _heap.Heap().tick(0.0)
    assert asked == ["malloc_trim"]
