"""
PEM files that are pipes, as in ``<(sops -d tls.key)``.

A pipe gives its data only once, but OpenSSL opens a path for each context. So the data stays in memory.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import select
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_END_OF_KEY: Final = re.compile(rb"-----END [A-Z ]*PRIVATE KEY-----")
_CLOSE_WAIT_MS: Final = 1000
"""How long a writer may be silent after a key, before its pipe counts as left open."""
_READ_BYTES: Final = 65536

_received: Final[dict[Path, bytes]] = {}
_left_open: Final[set[Path]] = set()
"""Another read of these pipes would never end."""


def receive(path: Path) -> None:
    """If the path is a pipe, keep what its writer sends. Only the first call waits for a writer."""
    if path.is_file():
        _received.pop(path, None)
    elif path.is_fifo() and path not in _received:
        with path.open("rb") as pipe:
            _received[path] = _read(path, pipe.fileno())
    elif path.is_fifo() and path not in _left_open:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
            os.set_blocking(pipe.fileno(), True)
            _received[path] = _read(path, pipe.fileno()) or _received[path]


def _read(path: Path, pipe: int) -> bytes:
    """Read until the writer closes the pipe, or is silent after a key."""
    events = select.poll()
    events.register(pipe, select.POLLIN)
    data = b""
    while more := os.read(pipe, _READ_BYTES):
        data += more
        if _END_OF_KEY.search(data) and not events.poll(_CLOSE_WAIT_MS):
            _left_open.add(path)
            break
    return data


def contents(path: Path) -> bytes:
    """What a file holds, or what a pipe has sent last."""
    return _received[path] if path in _received else path.read_bytes()


@contextlib.contextmanager
def readable(source: Path | bytes) -> Iterator[Path]:
    """A path from which OpenSSL can read the source once. Nothing is written to a disk."""
    data = _received.get(source, source) if isinstance(source, Path) else source
    if isinstance(data, Path):
        yield data
        return
    read_end, write_end = os.pipe()
    with os.fdopen(read_end, "rb"):
        with os.fdopen(write_end, "wb", buffering=0) as pipe:
            os.set_blocking(write_end, False)
            if pipe.write(data) != len(data):
                raise OSError(errno.EFBIG, "it is too large for a pipe")
        yield Path(f"/dev/fd/{read_end}")
