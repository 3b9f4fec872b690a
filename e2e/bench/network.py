"""Relays on loopback that delay or hold back bytes, and a balancer like a Kubernetes Service. Linux only."""

import asyncio
import contextlib
import math
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, Self

import uvloop

from kvorum.testing import Process

NODE_HOST: Final = "127.0.0.1"
RELAY_HOST: Final = "127.0.0.2"
"""Nodes advertise this host, so that all traffic passes a relay with the node's own port number."""
BALANCER_HOST: Final = "127.0.0.3"
CLIENTS: Final = -1
"""Stands for all programs, where a link names a node by its number."""
CUT: Final = math.inf
LOOK_S: Final = 0.05
"""How soon held bytes move on after a cut has healed."""

Link = tuple[int, int]
"""Sender and receiver."""
Dial = Callable[["_Socket"], Coroutine[Any, Any, None]]
"""Connects an accepted socket with a node."""


class _Socket(asyncio.Protocol):
    """One of the two sockets of a relayed connection. What it receives, also the end, goes to the other one."""

    def __init__(self, network: Network, dial: Dial | None = None) -> None:
        self._network, self._dial = network, dial
        self._received: deque[tuple[float, bytes]] = deque()
        self._other: _Socket | None = None
        self._is_waiting = False

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        self._network.transports.add(transport)
        if self._dial is not None:
            self._dialling = asyncio.create_task(self._dial(self))

    def data_received(self, data: bytes) -> None:
        self._received.append((time.monotonic(), data))
        if self._other is not None and not self._is_waiting:
            self._pass_on()

    def connection_lost(self, _: Exception | None) -> None:
        self._network.transports.discard(self.transport)
        self.data_received(b"")

    def join(self, other: _Socket, link: Link) -> None:
        self._other, self._link = other, link
        self._pass_on()

    def _pass_on(self) -> None:
        self._is_waiting = False
        while self._received and not self._other.transport.is_closing():
            if (left_s := self._received[0][0] + self._network.delays.get(self._link, 0) - time.monotonic()) > 0:
                self._is_waiting = self._network.has_delayed = True
                asyncio.get_running_loop().call_later(min(left_s + 0.001, LOOK_S), self._pass_on)
                return
            if data := self._received.popleft()[1]:
                self._other.transport.write(data)
            else:
                self._other.transport.close()


class Network:
    """The links of one cluster. A relay accepts every dial, also on a link that is cut."""

    def __init__(self) -> None:
        self.delays: dict[Link, float] = {}
        """Seconds that bytes take in one direction."""
        self.has_delayed = False
        self.favourite: int | None = None
        """The node that gets all new connections of the balancer. Without one, chance decides."""
        self.transports: set[asyncio.Transport] = set()
        self._servers: list[asyncio.Server] = []

    def __enter__(self) -> Self:
        """Start the thread of all relays."""
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Close all ports and connections."""
        self._run(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def relay(self, port: int, node: int, callers: Sequence[Process] = ()) -> None:
        """Pass a port of `RELAY_HOST` on to a node. A peer port needs the processes that may call it."""
        self._run(self._listen(RELAY_HOST, port, partial(self._dial, lambda: (node, port), callers)))

    def balancer(self, ports: Sequence[int], host: str = BALANCER_HOST, port: int = 0) -> str:
        """One endpoint for these client ports. It has no health check, so a sick node keeps its share."""

        def choose() -> tuple[int, int]:
            node = random.randrange(len(ports)) if self.favourite is None else self.favourite
            return node, ports[node]

        return f"{host}:{self._run(self._listen(host, port, partial(self._dial, choose, ())))}"

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _listen(self, host: str, port: int, dial: Dial) -> int:
        self._servers.append(await self._loop.create_server(partial(_Socket, self, dial), host, port))
        return self._servers[-1].sockets[0].getsockname()[1]

    async def _dial(self, choose: Callable[[], tuple[int, int]], callers: Sequence[Process], near: _Socket) -> None:
        node, port = choose()
        try:
            ports = (near.transport.get_extra_info("peername") or ("", 0))[1], port
            caller = await asyncio.to_thread(_owner, *ports, callers) if callers else CLIENTS
            _, far = await self._loop.create_connection(partial(_Socket, self), NODE_HOST, port)
        except OSError:
            near.transport.abort()
        else:
            near.join(far, (caller, node))
            far.join(near, (node, caller))

    async def _close(self) -> None:
        for server in self._servers:
            server.close()
        dials = asyncio.all_tasks() - {asyncio.current_task()}
        await asyncio.gather(*dials)
        for transport in [*self.transports]:
            transport.abort()


def _owner(own_port: int, relay_port: int, processes: Sequence[Process]) -> int:
    """Which of the processes has dialled a relay from this port."""
    ends = f":{own_port:04X} 0200007F:{relay_port:04X}"  # RELAY_HOST, as the kernel prints it
    rows = Path("/proc/net/tcp").read_text(encoding="utf-8").splitlines()
    sockets = {f"socket:[{row.split()[9]}]" for row in rows if ends in row}
    for number, process in enumerate(processes):
        for descriptor in Path(f"/proc/{process.pid}/fd").glob("*"):
            with contextlib.suppress(OSError):
                if str(descriptor.readlink()) in sockets:
                    return number
    raise ConnectionError("the caller has hung up")
