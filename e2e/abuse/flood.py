"""
Hostile bytes over real sockets, to the client, peer and HTTP port of each node of a cluster.

Every input has a connection of its own, at whose end the node must have answered or hung up.
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import itertools
import json
import socket
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final, NamedTuple

from abuse.inputs import BLOCK, client_inputs, http_inputs, peer_inputs, streams
from kvorum import __version__
from kvorum.core.cluster_version import NEWEST
from kvorum.core.ports import Greeting
from kvorum.peers.frames import (
    HANDSHAKE_HEADER_BYTES,
    HandshakeKind,
    decode_greeting,
    encode_greeting,
    encode_handshake,
    handshake_bytes,
)
from kvorum.testing import HTTP_PORT_DISTANCE, PEER_PORT_DISTANCE

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

ANSWER_S: Final = 60.0
"""An answer or the end of the connection must come within this time."""

HTTP_WAIT_S: Final = 0.05
"""How long an answer over HTTP is waited for before the client says that it sends nothing more."""

CLIENTS: Final = 16
"""Clients of a block at once: a request that is not complete, or asks for what is to come, may only wait."""

GREETINGS_MAX: Final = 10
"""How often a node is asked, once a second, until it lets a stranger in."""

_RESET: Final = struct.pack("ii", 1, 0)
"""Closes without leaving a port that waits for a minute."""


class Part(NamedTuple):
    """One block for one port."""

    port_name: str
    seed: int
    block: int


def parts(seed: int, inputs: int) -> list[Part]:
    """At least so many inputs: of twenty blocks three for the peer port, one for HTTP, the others for clients."""
    names = itertools.cycle(
        ("client", "peer", "client", "client", "http", *["client", "peer", "client"] * 2, *["client"] * 9)
    )
    return [Part(name, seed, block) for block, name in zip(range(-(-inputs // BLOCK)), names, strict=False)]


def throw(ports: Sequence[int], birth_id: bytes, part: Part) -> list[str]:
    """Send one block to nodes with these client ports, in turn; what went wrong."""
    name, seed, block = part
    distance, wait_s = 0, 0.0
    inputs: Iterable[tuple[int, bytes]]
    if name == "client":
        inputs = ((first, b"".join(data)) for first, data in streams(client_inputs(seed, block)))
    elif name == "peer":
        distance, inputs = PEER_PORT_DISTANCE, enumerate(peer_inputs(seed, block, birth_id))
    else:
        distance, wait_s, inputs = HTTP_PORT_DISTANCE, HTTP_WAIT_S, enumerate(http_inputs(seed, block))

    def send(to: int, numbered: tuple[int, bytes]) -> tuple[int, str]:
        number, data = numbered
        return number, exchange(to - distance, data, wait_s)

    with ThreadPoolExecutor(CLIENTS) as pool:
        sent = list(pool.map(send, itertools.cycle(ports), inputs))
    return [
        f"{name} port: from input {number} of seed {seed}, block {block}: {problem}"
        for number, problem in sent
        if problem
    ]


def exchange(port: int, data: bytes, wait_s: float = 0.0) -> str:
    """Send one input, say that this was all, and read to the end; what is wrong with that, or nothing."""
    with socket.socket() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
        connection.settimeout(ANSWER_S)
        try:
            connection.connect(("127.0.0.1", port))
        except OSError as error:
            return f"no connection: {error}"
        try:
            connection.sendall(data)
            if wait_s:
                connection.settimeout(wait_s)
                with contextlib.suppress(TimeoutError):
                    while connection.recv(65_536):
                        pass
                connection.settimeout(ANSWER_S)
            connection.shutdown(socket.SHUT_WR)
            while connection.recv(65_536):
                pass
        except TimeoutError:
            return f"neither an answer nor the end of the connection within {ANSWER_S:g} s"
        except OSError:
            pass  # the node hung up first
    return ""


def birth_id_of(port: int) -> bytes:
    """What a node tells peers about the beginning of its cluster; without it they are not let in."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port - HTTP_PORT_DISTANCE, timeout=30)) as asked:
        asked.request("GET", "/status")
        cluster_id = bytes.fromhex(json.loads(asked.getresponse().read())["cluster_id"])
    greeting = Greeting(cluster_id, bytes(16), 99, 1, "elsewhere:9090", __version__, (0, 0), applies=NEWEST)
    hello = encode_handshake(HandshakeKind.HELLO, encode_greeting(greeting))
    for _ in range(GREETINGS_MAX):
        with socket.create_connection(("127.0.0.1", port - PEER_PORT_DISTANCE), 30) as connection:
            connection.sendall(hello)
            header = connection.recv(HANDSHAKE_HEADER_BYTES, socket.MSG_WAITALL)
            body = connection.recv(handshake_bytes(header) - len(header), socket.MSG_WAITALL)
        if header[9] == HandshakeKind.ACCEPTED:
            return decode_greeting(body).birth_id
        time.sleep(1)
    raise ConnectionRefusedError(body.decode())


def main() -> None:
    """Send one block again to nodes that run already."""
    parser = argparse.ArgumentParser(description="Send one block of hostile bytes again to nodes that run.")
    parser.add_argument("--ports", type=int, nargs="+", required=True, help="client ports of the nodes")
    parser.add_argument("--to", choices=("client", "peer", "http"), required=True, help="port to send to")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--block", type=int, required=True)
    taken = parser.parse_args()
    problems = throw(taken.ports, birth_id_of(taken.ports[0]), Part(taken.to, taken.seed, taken.block))
    print(*problems or ["every input was answered, or its connection closed"], sep="\n")
    sys.exit(bool(problems))


if __name__ == "__main__":
    main()
