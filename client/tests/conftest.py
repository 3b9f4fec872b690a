"""A scripted node: speaks the contract over a real socket and answers what the test tells it to."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from thriftpy2.protocol.cybin import TCyBinaryProtocol
from thriftpy2.thrift import TMessageType
from thriftpy2.transport.memory import TCyMemoryBuffer

import kvorum_idl
from kvorum.testing import find_free_ports
from kvorum_client import KvorumClient
from kvorum_client._connections.wire import MessageScanner
from tests.support.idle_clock import idle_clock

# Examples are seeded also when this folder runs alone.
settings.register_profile("client", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("client")

WATCH_CALL = b"\x80\x01\0\x01\0\0\0\x05watch"


class DropConnection(Exception):  # noqa: N818 - an order to the fake
    """Raised by a script: close the connection without a reply."""


class ScriptedNode:
    """Serves one port; `on(method, script)` decides the replies, `calls` records the requests in order."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, Any]] = []
        self.scripts: dict[str, Any] = {"ping": {"message": b"pong", "timestamp": 0, "server_timestamp": 1}}
        self.connections_max = 1000
        self.message_bytes_max = 1 << 30
        self.refused = 0
        self.endpoint = ""
        self.connections: set[asyncio.StreamWriter] = set()
        self._server: asyncio.Server | None = None
        self._serving: set[asyncio.Task[None]] = set()
        self.segment_bytes = 0

    async def start(self, port: int = 0) -> None:
        # The port is reserved, so that no other test's server answers in place of a stopped node.
        port = port or find_free_ports(1)[0]
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", port)
        self.endpoint = f"127.0.0.1:{port}"

    async def stop(self) -> None:
        if self._server is not None:
            # asyncio leaks a connection that it has accepted, but not yet set up, when its server closes.
            for listener in self._server.sockets:
                asyncio.get_running_loop().remove_reader(listener.fileno())
            for _ in range(4):
                await asyncio.sleep(0)
            self._server.close()
            for task in self._serving:
                task.cancel()
            await asyncio.gather(*self._serving, return_exceptions=True)
            await self._server.wait_closed()
            self._server = None

    def on(self, method: str, script: Any) -> None:
        """`script`: a dict of reply fields, a list of such used up one by one, or a function of the request."""
        self.scripts[method] = script

    def names(self) -> list[str]:
        return [name for name, _ in self.calls]

    def count(self, method: str) -> int:
        return self.names().count(method)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._server is None or not self._server.is_serving():  # it was accepted just before `stop`
            writer.transport.abort()
            return
        if len(self.connections) >= self.connections_max:
            self.refused += 1
            writer.transport.abort()
            return
        self.connections.add(writer)
        self._serving.add(asyncio.current_task())
        scanner, buffer, watches = MessageScanner(), bytearray(), []
        try:
            while data := await reader.read(65536):
                buffer += data
                if len(buffer) > self.message_bytes_max:
                    raise DropConnection
                while end := scanner.find_end(buffer, 0):
                    message = bytes(buffer[:end])
                    del buffer[:end]
                    if message.startswith(WATCH_CALL):
                        watches.append(asyncio.create_task(self._answer_watch(message, writer)))
                    else:
                        await self._answer(message, writer)
        except ConnectionError, DropConnection:
            writer.transport.abort()
        except asyncio.CancelledError:
            writer.transport.abort()
        finally:
            for watch in watches:
                watch.cancel()
            self.connections.discard(writer)
            self._serving.discard(asyncio.current_task())
            writer.close()
            with contextlib.suppress(ConnectionError):
                await writer.wait_closed()

    async def _answer_watch(self, message: bytes, writer: asyncio.StreamWriter) -> None:
        """A watch that waits holds up no other call of its connection."""
        try:
            await self._answer(message, writer)
        except ConnectionError, DropConnection:
            writer.transport.abort()

    async def _answer(self, message: bytes, writer: asyncio.StreamWriter) -> None:
        protocol = TCyBinaryProtocol(TCyMemoryBuffer(message, len(message)))
        name, _, sequence = protocol.read_message_begin()
        service = kvorum_idl.TransactionalKV
        arguments = getattr(service, name + "_args")()
        protocol.read_struct(arguments)
        self.calls.append((name, arguments.request))
        script = self.scripts.get(name, {"success": True})
        if isinstance(script, list):
            script = script.pop(0) if len(script) > 1 else script[0]
        if callable(script):
            script = script(arguments.request)
            if inspect.isawaitable(script):
                script = await script
        if isinstance(script, Exception):
            raise script
        result = getattr(service, name + "_result")()
        reply_type = type(result).thrift_spec[0][2]
        result.success = reply_type(**script)
        out = TCyMemoryBuffer(b"", 65536)
        answer = TCyBinaryProtocol(out)
        answer.write_message_begin(name, TMessageType.REPLY, sequence)
        answer.write_struct(result)
        payload = out.getvalue()
        if self.segment_bytes:
            for start in range(0, len(payload), self.segment_bytes):
                writer.write(payload[start : start + self.segment_bytes])
                await asyncio.sleep(0)
        else:
            writer.write(payload)


class VersionedStore:
    """The state of one node: every version of every key, and the conflict rule."""

    def __init__(self) -> None:
        self.version = 1
        self.rows: dict[tuple[str, bytes], list[tuple[int, bytes | None]]] = {}
        self.families = {"default": 0}
        self.page_pairs = 3
        self.commits: list[Any] = []

    def put(self, key: bytes, value: bytes | None, family: str = "default") -> None:
        self.version += 1
        self._write(family, key, value)

    def _write(self, family: str, key: bytes, value: bytes | None) -> None:
        self.families.setdefault(family, self.version)
        self.rows.setdefault((family, key), []).append((self.version, value))

    def value(self, family: str, key: bytes, version: int) -> bytes | None:
        return next((value for at, value in reversed(self.rows.get((family, key), [])) if at <= version), None)

    def newest(self, key: bytes, family: str = "default") -> bytes | None:
        return self.value(family, key, self.version)

    def read_version(self, _: Any) -> dict[str, Any]:
        return {"read_version": self.version, "success": True}

    def unknown(self, family: str, version: int) -> bool:
        return self.families.get(family, version + 1) > version

    def get(self, request: Any) -> dict[str, Any]:
        family = request.column_family or "default"
        if self.unknown(family, request.read_version):
            return {"value": b"", "found": False, "error": f"no {family}", "error_code": "INVALID_ARGUMENT"}
        value = self.value(family, request.key, request.read_version)
        return {"value": value or b"", "found": value is not None}

    def get_range(self, request: Any) -> dict[str, Any]:
        family = request.column_family or "default"
        if self.unknown(family, request.read_version):
            return {"key_values": [], "success": False, "error": f"no {family}", "error_code": "INVALID_ARGUMENT"}
        keys = sorted(
            key
            for at, key in self.rows
            if at == family and request.begin_key <= key < request.end_key
            and self.value(family, key, request.read_version) is not None
        )  # fmt: skip
        if request.reverse:
            keys.reverse()
        shown = keys[: min(self.page_pairs, request.limit)]
        pairs = [kvorum_idl.KeyValue(key=key, value=self.value(family, key, request.read_version)) for key in shown]
        more = len(keys) > len(shown)
        return {"key_values": pairs, "success": True, "has_more": more} | (
            {"next_key": keys[len(shown)]} if more else {}
        )

    def get_newest(self, request: Any) -> dict[str, Any]:
        request.read_version = self.version
        return self.get(request) | {"read_version": self.version}

    def get_newest_range(self, request: Any) -> dict[str, Any]:
        request.read_version = self.version
        return self.get_range(request) | {"read_version": self.version}

    def commit(self, request: Any) -> dict[str, Any]:
        self.commits.append(request)
        spans = [("default", key, key + b"\x00") for key in request.read_conflict_keys]
        for item in request.read_conflict_ranges or ():
            assert item.begin_key < item.end_key
            spans.append((item.column_family or "default", item.begin_key, item.end_key))
        for family, begin, end in spans:
            for (at, key), history in self.rows.items():
                if at == family and begin <= key < end and history[-1][0] > request.read_version:
                    return {"success": False, "error": "conflict", "error_code": "CONFLICT"}
        self.version += 1
        generated: dict[str, list[bytes]] = {"generated_keys": [], "generated_values": []}
        ordinal = 0
        for operation in request.operations:
            key, value = operation.key, operation.value
            stamp = self.version.to_bytes(8, "big") + ordinal.to_bytes(2, "big")
            if operation.type == "SET_VERSIONSTAMPED_KEY":
                key = key[:-10] + stamp
                generated["generated_keys"].append(key)
                ordinal += 1
            elif operation.type == "SET_VERSIONSTAMPED_VALUE":
                value = value[:-10] + stamp
                generated["generated_values"].append(value)
                ordinal += 1
            self._write(operation.column_family or "default", key, None if operation.type == "delete" else value)
        return {"success": True, "committed_version": self.version} | {
            name: items for name, items in generated.items() if items
        }


def leader_status(node_id: int, endpoint: str, *, role: str = "leader", term: int = 1) -> dict[str, Any]:
    return {
        "success": True,
        "node_id": node_id,
        "role": role,
        "term": term,
        "leader_id": 0,
        "leader_endpoint": endpoint,
        "members": [],
        "server_version": "test",
        "cluster_id": "0a" * 16,
    }


@pytest.fixture
async def idle_time():
    """The test's event loop counts only the time in which it waits, and that fast."""
    with idle_clock():
        yield


@pytest.fixture
async def nodes(idle_time):
    """Three scripted nodes; the first says it leads, the others say so too."""
    made = [ScriptedNode() for _ in range(3)]
    for node in made:
        await node.start()
    for number, node in enumerate(made):
        role = "leader" if number == 0 else "follower"
        node.on("getStatus", leader_status(number, made[0].endpoint, role=role))
    yield made
    for node in made:
        await node.stop()


@pytest.fixture
def drop() -> type[Exception]:
    """The order to drop the connection."""
    return DropConnection


@pytest.fixture
def status_of():
    """Build a getStatus reply."""
    return leader_status


@pytest.fixture
def make_node() -> type[ScriptedNode]:
    """For tests that bring their own loop."""
    return ScriptedNode


@pytest.fixture
def store(nodes):
    """The leader's state."""
    made = VersionedStore()
    nodes[0].on("getReadVersion", made.read_version)
    nodes[0].on("get", made.get_newest)
    nodes[0].on("getRange", made.get_newest_range)
    nodes[0].on("snapshotGet", made.get)
    nodes[0].on("snapshotGetRange", made.get_range)
    nodes[0].on("atomicCommit", made.commit)
    return made


@pytest.fixture
async def client(nodes):
    """A client of the node that keeps the store."""
    async with KvorumClient([nodes[0].endpoint], timeout_s=30.0) as made:
        yield made
