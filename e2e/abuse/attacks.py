"""
What clients can do to a cluster without breaking the protocol. Each attack once stopped a node, or its other clients.

`ATTACKS` holds them all; `campaign` plays them.
"""

from __future__ import annotations

import asyncio
import itertools
import socket
from typing import TYPE_CHECKING, Final

import kvorum_idl
from abuse.harness import READ_VERSION, Attack, Target, commit, connect, get, get_range, put
from kvorum.testing import HTTP_PORT_DISTANCE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

ROWS: Final = 50_000
ROWS_OF_COMMIT: Final = 5_000
LARGE_VALUES: Final = 200
"""Values of 100 kB."""


async def _write(target: Target, pairs: Iterable[tuple[bytes, bytes]], at_once: int) -> None:
    async with connect(target.leader) as line:
        rest = iter(pairs)
        while part := list(itertools.islice(rest, at_once)):
            await line.call(commit([("set", key, value, None) for key, value in part]))


async def write_rows(target: Target) -> None:
    """Many small rows, and a version from before them."""
    async with connect(target.leader) as line:
        reply = await line.call(READ_VERSION.encode(READ_VERSION.request({}), 0))
        target.version = READ_VERSION.decode(reply, 0).read_version
    await _write(target, ((b"row%06d" % number, b"v" * 100) for number in range(ROWS)), ROWS_OF_COMMIT)


async def write_large_values(target: Target) -> None:
    """A few rows that make large replies."""
    await _write(target, ((b"large%03d" % number, bytes(100_000)) for number in range(LARGE_VALUES)), 50)


# --- apply -----------------------------------------------------------------------------------------------------------

OVERLAPPING: Final = [
    kvorum_idl.ConflictRange(begin_key=b"row%05d" % number, end_key=b"rox%05d" % number) for number in range(1000)
]


APART: Final = [
    kvorum_idl.ConflictRange(begin_key=b"row%05d" % number, end_key=b"row%05d\xff" % number) for number in range(1000)
]


async def conflict_with_everything(target: Target, number: int, sent: Callable[[], None]) -> None:
    """Commits whose 1,000 conflict ranges overlap, at a version after which all rows were written."""
    message = commit([("set", b"mine", b"v", None)], target.version, read_conflict_ranges=OVERLAPPING)
    async with connect(target.ports[number % len(target.ports)]) as line:
        while True:
            sent()
            await line.call(message)
            await asyncio.sleep(0.1)


async def create_families(target: Target, number: int, sent: Callable[[], None]) -> None:
    """Commits whose 200 writes all name new column families."""
    async with connect(target.ports[number % len(target.ports)]) as line:
        for turn in itertools.count():
            sent()
            names = (f"{number}/{turn}/{family}" for family in range(200))
            await line.call(commit([("set", b"k", b"", name) for name in names]))


WITHOUT_FAMILIES: Final = commit([("set", b"k%d" % number, b"", None) for number in range(200)])


# --- memory ----------------------------------------------------------------------------------------------------------

BEGUN: Final = put(b"k", bytes(14_000_000))[:-100]
PIECE_BYTES: Final = 64 * 1024


async def never_end_a_write(target: Target, number: int, sent: Callable[[], None]) -> None:
    """All but the last bytes of 14 MB, then silence until the node hangs up."""
    async with connect(target.ports[number % len(target.ports)]) as line:
        sent()
        # Small pieces and a small buffer: otherwise the attacker spends its time on filling its own memory.
        line.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, PIECE_BYTES)
        for at in range(0, len(BEGUN), PIECE_BYTES):
            await line.send(BEGUN[at : at + PIECE_BYTES])
        await line.reader.read()
        await asyncio.sleep(1)


async def ask_and_ignore(target: Target, number: int, sent: Callable[[], None]) -> None:
    """Asks for pages of 8 MB again and again, and takes none."""
    ask = get_range(begin_key=b"large", end_key=b"largf", limit=0, deadline_ms=10_000)
    async with connect(target.ports[number % len(target.ports)]) as line:
        line.writer.transport.pause_reading()
        while True:
            sent()
            await line.send(ask)
            await asyncio.sleep(1)


async def ask_for_all_and_ignore(target: Target, number: int, sent: Callable[[], None]) -> None:
    """As a client of the predecessor, which gets the range whole: 20 MB."""
    ask = get_range(begin_key=b"large", end_key=b"largf", limit=0, reverse=None)
    async with connect(target.ports[number % len(target.ports)]) as line:
        line.writer.transport.pause_reading()
        sent()
        await line.send(ask)
        await asyncio.sleep(5)


# --- time ------------------------------------------------------------------------------------------------------------


async def skip_rows(target: Target, number: int, sent: Callable[[], None]) -> None:
    """Range reads that look at every row and return none."""
    skip = get_range(begin_key=b"row", end_key=b"rox", begin_offset=2**31 - 1)
    async with connect(target.ports[number % len(target.ports)]) as line:
        while True:
            sent()
            await line.call(skip)


async def send_tiny_fields(target: Target, number: int, sent: Callable[[], None]) -> None:
    """Reads of a megabyte each, made of a quarter of a million fields that no request has."""
    message = get(b"k")[:-2] + b"\x02\x00\x63\x01" * 250_000 + b"\0\0"
    async with connect(target.ports[number % len(target.ports)]) as line:
        while True:
            sent()
            await line.call(message)


async def stall_downloads(target: Target, number: int, sent: Callable[[], None]) -> None:
    """Snapshots over HTTP that nobody takes."""
    async with connect(target.ports[number % len(target.ports)] - HTTP_PORT_DISTANCE) as line:
        line.writer.transport.pause_reading()
        sent()
        await line.send(b"GET /snapshot HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await asyncio.sleep(5)


ATTACKS: Final = (
    Attack(
        "overlapping conflict ranges",
        conflict_with_everything,
        clients=1,
        prepare=write_rows,
        harmless=commit([("set", b"mine", b"v", None)], read_conflict_ranges=APART),
    ),
    Attack("column families without end", create_families, clients=4, harmless=WITHOUT_FAMILIES),
    Attack("unfinished messages", never_end_a_write, clients=200),
    Attack("unread replies", ask_and_ignore, clients=200, prepare=write_large_values),
    Attack("unread whole ranges", ask_for_all_and_ignore, clients=200, prepare=write_large_values),
    Attack("skipping range reads", skip_rows, clients=500, prepare=write_rows),
    Attack("messages of tiny fields", send_tiny_fields, clients=200),
    Attack("stalled snapshot downloads", stall_downloads, clients=20, prepare=write_large_values),
)
