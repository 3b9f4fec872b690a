"""A write that was given up never lands on a later one. A proxy keeps that write, and delivers it when it is told."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import socket
import threading
import time

import pytest

import kvorum
from kvorum_client import ClientClosedError, KvorumClient
from kvorum_client._calls import fence
from kvorum_client._monitor.leader import LeaderTracker
from tests.support.harness import Cluster, shared
from tests.support.waiting import eventually
from tests.support.wire import Incomplete, Reader

LATE = b"comes late"
FENCE = b"\0\0\0\x05fence"
PATIENCE_S = 60


def whole_requests(client):
    """TCP may cut a request anywhere. A piece could hide a word, and the node would never answer it."""
    data = bytearray()
    while part := client.recv(1 << 20):
        data += part
        with contextlib.suppress(Incomplete):
            while data:
                reader = Reader(data, 4)
                reader.bytes(), reader.take(">i"), reader.struct()
                yield bytes(data[: reader.at])
                del data[: reader.at]


class Delay:
    """Keeps a client's requests from the first with one of the ``words`` on, also after the client has hung up."""

    def __init__(self, port):
        self.words = [LATE]
        self.passed = bytearray()
        self.kept = {}
        """The bytes for each connection to the node."""
        self.hangs_up = False
        """Whether a client loses its connection at once, so that its other calls do not queue behind what is kept."""
        self._clients = {}
        self._port, self._answered, self._sockets = port, {}, []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                self._sockets.append(client := self._listener.accept()[0])
                self._sockets.append(node := socket.create_connection(("127.0.0.1", self._port)))
                self._clients[node] = client
                self._answered[node] = threading.Event()
                for copy in (self._requests, self._replies):
                    threading.Thread(target=copy, args=(client, node), daemon=True).start()

    def _requests(self, client, node):
        with contextlib.suppress(OSError):
            for data in whole_requests(client):
                if node in self.kept or any(word in data for word in self.words):
                    self.kept[node] = self.kept.get(node, b"") + data
                    if self.hangs_up:
                        self.hang_up()
                else:
                    self.passed += data
                    node.sendall(data)

    def _replies(self, client, node):
        with contextlib.suppress(OSError):
            while data := node.recv(1 << 20):
                self._answered[node].set()
                with contextlib.suppress(OSError):
                    client.sendall(data)

    def count(self, word=LATE):
        return b"".join([*self.kept.values()]).count(word)

    def hang_up(self):
        for node in [*self.kept]:
            with contextlib.suppress(OSError):
                self._clients[node].shutdown(socket.SHUT_RDWR)

    def deliver(self):
        """Send all that was kept, and wait until the node has begun to answer it."""
        assert self.kept
        self.words = []
        for node, data in [*self.kept.items()]:
            self._answered[node].clear()
            node.sendall(data)
            assert self._answered[node].wait(PATIENCE_S)

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._acceptor.join()  # the acceptor may still add the sockets of one connection
        for each in (self._listener, *self._sockets):
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
            each.close()


@pytest.fixture(scope="module")
def today(tmp_path_factory):
    with shared(Cluster(tmp_path_factory.mktemp("today"), 1).alone()) as cluster:
        yield cluster.nodes[0]


@pytest.fixture
def delay(today, monkeypatch):
    """The only way to a node."""
    monkeypatch.setattr(LeaderTracker, "_learn", lambda nodes, endpoint: endpoint in nodes.pools)
    with contextlib.closing(Delay(today.port)) as proxy:
        yield proxy


@pytest.fixture
def url(delay, tmp_path):
    return f"kvorum://{delay.endpoint}/{tmp_path.name}"


async def holds(delay, count, word=LATE):
    async def so():
        return delay.count(word) >= count

    await eventually(so, f"the proxy to keep {count} requests")


async def give_up(delay, *writes):
    """Cancel writes once they are on their way."""
    before, tasks = delay.count(), [asyncio.create_task(write) for write in writes]
    await holds(delay, before + len(tasks))
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    delay.hang_up()


@contextlib.contextmanager
def interrupted(delay):
    """Ctrl-C comes once the proxy has kept a write."""

    def interrupt():
        while not delay.count():
            time.sleep(0.001)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        threading.Thread(target=interrupt, daemon=True).start()
        with pytest.raises(KeyboardInterrupt):
            yield
        delay.hang_up()
    finally:
        signal.signal(signal.SIGUSR1, before)


WRITES = {
    "set": lambda db: db.set("state", LATE.decode()),
    "large": lambda db: db.set("state", LATE.decode() + "." * 300_000),
    "transaction": lambda db: db.run(lambda tr: tr.set("state", LATE.decode())),
}


@pytest.mark.extended(after=4)
@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("is_first", [False, True])
def test_interrupted_write_does_not_replace_a_later_one(delay, url, write, is_first):
    """The first call of a program is made by the loop's thread, and later ones by the caller's."""
    with kvorum.connect(url) as db:
        for _ in range(0 if is_first else 5):
            db.set("state", "first")
        with interrupted(delay):
            WRITES[write](db)
        db.set("state", "new")
        delay.deliver()
        assert db.get("state") == "new"


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("asked_max", [0, fence._WRITERS_ASKED_MAX])
async def test_cancelled_write_is_excluded_before_its_task_has_run_again(delay, url, write, asked_max, monkeypatch):
    """The program cancels a task and writes at once, without awaiting that task."""
    monkeypatch.setattr(fence, "_WRITERS_ASKED_MAX", asked_max)

    async def put(tr):
        tr.set("state", LATE.decode())

    async with kvorum.connect_async(url) as db:
        await db.set("state", "first")
        task = asyncio.ensure_future(db.run(put) if write == "transaction" else WRITES[write](db))
        await holds(delay, 1)
        delay.hang_up()
        task.cancel()
        await db.set("state", "new")
        await asyncio.to_thread(delay.deliver)
        assert await db.get("state") == "new"


async def test_read_after_a_timeout_tells_the_fate_of_the_write(delay):
    """Every attempt of the write is kept."""
    async with KvorumClient([delay.endpoint]) as client:
        await client.set(b"timeout", b"first")
        with pytest.raises(kvorum.OutcomeUnknownError):
            await client.set(b"timeout", LATE, timeout_s=1)
        delay.hang_up()
        assert await client.get(b"timeout") == b"first"
        await asyncio.to_thread(delay.deliver)
        assert await client.get(b"timeout") == b"first"


async def test_flood_of_cancelled_writes_takes_one_fence(delay, url):
    """However many calls wait for it."""
    async with kvorum.connect_async(url) as db:
        await db.set("warm", 1)
        await give_up(delay, *(db.set(("k", number), LATE.decode()) for number in range(100)))
        await asyncio.gather(*(db.set(("k", number), "new") for number in range(50)))
        assert delay.passed.count(FENCE) == 1
        await asyncio.to_thread(delay.deliver)
        assert [value async for _, value in db.items("k")] == ["new"] * 50


async def test_write_that_is_still_awaited_is_not_excluded(delay, url):
    """It has a lower request id than the write that is given up, and arrives after the fence."""
    async with kvorum.connect_async(f"{url}?timeout={PATIENCE_S}") as db:
        await db.set("warm", 1)
        delay.hangs_up = True
        awaited, abandoned = (asyncio.create_task(db.set(key, f"{key} comes late")) for key in ("awaited", "abandoned"))
        await holds(delay, 1, b"awaited comes late")
        await holds(delay, 1, b"abandoned comes late")
        abandoned.cancel()
        await asyncio.wait((abandoned,))
        assert await db.get("awaited") is None
        await asyncio.to_thread(delay.deliver)
        await awaited
        assert (await db.get("awaited"), await db.get("abandoned")) == ("awaited comes late", None)


async def test_only_writes_and_linearizable_reads_wait_for_the_fence(delay):
    """Those that wait in vain say why, and have had no effect."""
    async with KvorumClient([delay.endpoint]) as client:
        await client.set(b"waits", b"first")
        lease = await client.grant_lease(60)
        await give_up(delay, client.set(b"waits", LATE))
        delay.words.append(FENCE)
        for call in (client.get(b"waits", timeout_s=0.2), client.set(b"waits", b"unsent", timeout_s=0.2)):
            with pytest.raises(kvorum.UnavailableError, match="earlier write that was given up"):
                await call
        await holds(delay, 1, FENCE)
        await client.renew_lease(lease)
        for options in ({"consistency": "local"}, {"consistency": "leader"}, {"max_age_s": 1}):
            assert await client.get(b"waits", **options) == b"first"
        assert client.caller.fence.abandoned
        assert b"unsent" not in delay.passed + b"".join(delay.kept.values())


async def test_call_outlasts_a_fence_that_fails(delay, monkeypatch):
    """A hasty call has begun that fence, and the patient call begins another one."""
    monkeypatch.setattr(fence, "FENCE_S", 1.0)
    async with KvorumClient([delay.endpoint]) as client:
        await client.set(b"patient", b"first")
        await give_up(delay, client.set(b"patient", LATE))
        delay.words.append(FENCE)
        with pytest.raises(kvorum.UnavailableError):
            await client.get(b"patient", timeout_s=0.01)
        failing = client.caller.fence._under_way
        patient = asyncio.create_task(client.get(b"patient", timeout_s=PATIENCE_S))
        assert await failing is not None
        delay.words.remove(FENCE)
        delay.hang_up()
        assert await patient == b"first"


async def test_close_ends_a_call_that_waits_for_the_fence(delay):
    """The error must not invite a retry."""
    async with KvorumClient([delay.endpoint]) as client:
        await client.set(b"closed", b"first")
        await give_up(delay, client.set(b"closed", LATE))
        delay.words.append(FENCE)
        read = asyncio.create_task(client.get(b"closed"))
        await holds(delay, 1, FENCE)
    with pytest.raises(ClientClosedError):
        await read


async def test_read_of_an_embedded_store_waits_for_a_cancelled_write():
    """Such a read usually needs no request, and would overtake the write."""
    async with kvorum.connect_async("memory:") as db:
        for turns in range(1, 30):
            write = asyncio.create_task(db.set("state", turns))
            for _ in range(turns % 6):
                await asyncio.sleep(0)
            write.cancel()
            await asyncio.wait((write,))
            found = await db.get("state")
            await db.set("other", turns)
            assert await db.get("state") == found
