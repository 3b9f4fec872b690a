"""
The parser of one connection turns bytes into requests. It does no I/O.

    parser.feed(data)
    while parser.is_ready:
        if parser.partial:
            parser.scan_partial()
        elif parsed := parser.next_request():
            ...

A generated reader decodes a complete message in the usual form. The scanner checks every other message first, a limited
number of values at a time.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from kvorum.thrift.adapter.call import AbsentRequestCall
from kvorum.thrift.protocol import codec
from kvorum.thrift.protocol.scanner import Progress, Scanner
from kvorum.thrift.routes import NAME_AT, NAME_LENGTH_AT

if TYPE_CHECKING:
    from kvorum.thrift.routes import Route, Routes

type Parsed = tuple[Route, bytes, codec.Request, int]
"""A request's route, its raw sequence id, its fields, and the bytes of memory that the fields take."""

SCAN_STEPS: Final = 1000
"""Values that the scanner checks at a time: a quarter of a millisecond."""

STRUCT_BYTES: Final = 512
ELEMENT_BYTES: Final = 64
"""Memory of a decoded struct in a list, and of any other element. On the wire, either may take one byte."""


class Parser:
    """Holds the bytes that are no requests yet: either in `_data` or in `partial`, never in both."""

    __slots__ = ("_at", "_data", "_routes", "_scanner", "is_ready", "partial")

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self._data = b""
        self._at = 0
        """Where the next message begins in `_data`."""
        self.partial = bytearray()
        """The bytes from the start of a message whose end the scanner has not reached."""
        self._scanner: Scanner | None = None
        """The scan of the next message, from its first step until the message is decoded."""
        self.is_ready = False
        """The parser can go on without further bytes."""

    @property
    def size(self) -> int:
        """The bytes that are not parsed."""
        return len(self._data) - self._at + len(self.partial)

    @property
    def missing_bytes(self) -> int:
        """The least that the partial message still lacks."""
        assert self._scanner is not None
        return self._scanner.need - len(self.partial)

    def lone_request(self, data: bytes) -> tuple[Route, bytes, codec.Request] | None:
        """Decode ``data`` if it is exactly one small request, and no bytes wait before it. The parser keeps nothing."""
        size = len(data)
        if self.is_ready or self.partial or size <= NAME_AT:
            return None
        route = self._routes.by_name.get(data[NAME_AT : NAME_AT + data[NAME_LENGTH_AT]])
        if route is None or size > route.lone_bytes_max:
            return None
        decoded = route.read(data, 0, route.lone_items_max)
        if decoded is None:
            return None
        end, seqid, request = decoded
        return (route, seqid, request) if end == size else None

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        if self.partial:
            self.partial += data
            self.is_ready = self.missing_bytes <= 0
        else:
            self._data += data
            self.is_ready = bool(self._data)

    def next_request(self) -> Parsed | None:
        """
        Decode the next message. None: the message has moved to `partial`, because it needs more bytes or more steps.

        Raises:
            MalformedError: The bytes are no message.
        """
        data, start = self._data, self._at
        decoded = self._routes.read(data, start) or self._scan_and_decode()
        if decoded is None:
            return None
        route, (end, seqid, request) = decoded
        self._at = end
        self._scanner = None
        self.is_ready = end < len(data)
        size = end - start
        if route.has_lists:
            size += _memory_of_lists(request)
        return route, seqid, request, size

    def scan_partial(self) -> int:
        """
        Scan more of the partial message. Return its size once `next_request` can decode it, and 0 before.

        Raises:
            MalformedError: The bytes are no message.
        """
        assert self._scanner is not None
        progress = self._scanner.scan(self.partial, 0, SCAN_STEPS)
        self.is_ready = progress != Progress.STARVED
        if progress != Progress.DONE:
            return 0
        self._data, self.partial = bytes(self.partial), bytearray()
        return self._scanner.end

    def free_parsed(self) -> None:
        """Free the bytes of the decoded messages. This copies the remaining bytes, so call it once for a batch."""
        self._data, self._at = self._data[self._at :], 0

    def clear(self) -> None:
        """Drop all bytes."""
        self._data, self._at = b"", 0
        self.partial = bytearray()
        self._scanner = None
        self.is_ready = False

    def _scan_and_decode(self) -> tuple[Route, tuple[int, bytes, codec.Request]] | None:
        """Decode a message that the generated readers don't take. The result is like that of `Routes.read`."""
        routes, scanner = self._routes, self._scanner
        if scanner is None:  # otherwise `scan_partial` has finished the scan
            scanner = self._scanner = Scanner(routes.message_bytes_max, routes.rules)
            progress = scanner.scan(self._data, self._at, SCAN_STEPS)
            if progress != Progress.DONE:
                self.partial += self._data[self._at :]
                self._data, self._at = b"", 0
                self.is_ready = progress != Progress.STARVED
                return None
        end = self._at + scanner.end
        route = routes.by_name.get(scanner.name)
        if route is None:
            return routes.unknown, (end, scanner.seqid, scanner.name)
        request = codec.decode_request(route.method.name, self._data, self._at, scanner)
        if request is None:
            route = replace(route, call_type=AbsentRequestCall, has_lists=False)
        return route, (end, scanner.seqid, request)


def _memory_of_lists(request: codec.Request) -> int:
    size = 0
    for value in filter(None, request):
        if type(value) is list:
            size += len(value) * (STRUCT_BYTES if isinstance(value[0], tuple) else ELEMENT_BYTES)
    return size
