"""
Hostile openings of connections to a closed cluster with TLS.

They come from many addresses, encrypted or not, with and without an identity. Each opening has a connection of its own,
at whose end the node must have answered or hung up.
"""

from __future__ import annotations

import random
import socket
import ssl
import subprocess
import sys
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Final

from abuse.flood import ANSWER_S
from abuse.harness import AUTHENTICATE
from abuse.inputs import BLOCK, client_inputs
from kvorum.security.authority import AUTHORITY, CERTIFICATE, KEY, keep_authority, keep_certificate
from kvorum.testing import HTTP_PORT_DISTANCE, PEER_PORT_DISTANCE

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

PORTS: Final = (0, 0, 0, HTTP_PORT_DISTANCE, PEER_PORT_DISTANCE)
"""Below the client port; three of five openings go to that one."""

SETTINGS: Final = """[cluster]
form_closed = true
[tls]
cert_file = "{folder}/tls.crt"
key_file = "{folder}/tls.key"
ca_file = "{folder}/ca.crt"
peers = "require"
"""


@dataclass(frozen=True, slots=True)
class Doors:
    """What an attacker has: the ports, the CA, and the token of a user who may do nothing."""

    ports: Sequence[int]
    ca_file: str
    token: str


def make_certificates(folder: Path) -> str:
    """Files for all nodes; the settings that name them."""
    made = keep_certificate({}, keep_authority({}, "abuse"), ["127.0.0.1", "localhost"])
    for name in (CERTIFICATE, KEY, AUTHORITY):
        (folder / name).write_bytes(made[name])
    return SETTINGS.format(folder=folder)


def administer(port: int, *arguments: str) -> str:
    """A command on the machine of a node."""
    command = [sys.executable, "-m", "kvorum", *arguments, "--endpoints", f"127.0.0.1:{port}"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@cache
def _context(ca_file: str) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=ca_file)


def _hello(context: ssl.SSLContext) -> bytes:
    """The first bytes of a client that speaks TLS."""
    sent = ssl.MemoryBIO()
    client = context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost")
    try:
        client.do_handshake()
    except ssl.SSLWantReadError:
        return sent.read()
    raise AssertionError


def _damaged(chance: random.Random, data: bytes) -> bytes:
    """Cut off, with other bytes in it, or with more after it."""
    data = data or b"\x00"
    found = bytearray(data[: chance.randrange(1, len(data) + 1)] if chance.random() < 0.5 else data)
    for _ in range(chance.randrange(4)):
        found[chance.randrange(len(found))] = chance.randrange(256)
    return bytes(found) + chance.randbytes(chance.choice((0, 0, 1, 100, 20_000)))


def throw(doors: Doors, seed: int, block: int) -> list[str]:
    """One block of openings; what went wrong."""
    problems = []
    for number, message in enumerate(client_inputs(seed, block)):
        problem = _open(doors, random.Random(f"opening {seed} {block} {number}"), message)
        if problem:
            problems.append(f"opening {number} of seed {seed}, block {block}: {problem}")
    assert number == BLOCK - 1
    return problems


def _open(doors: Doors, chance: random.Random, message: bytes) -> str:
    context = _context(doors.ca_file)
    # Wrong tokens are rare: the answer to each takes a second.
    shown = "" if chance.random() < 0.5 else doors.token if chance.random() < 0.97 else "kvorum_wrong"
    identity = AUTHENTICATE.encode(AUTHENTICATE.request({"token": shown.encode()}), 0) if shown else b""
    connection = socket.socket()
    try:
        connection.settimeout(ANSWER_S)
        connection.bind((f"127.{chance.randrange(1, 255)}.{chance.randrange(256)}.{chance.randrange(1, 255)}", 0))
        connection.connect(("127.0.0.1", chance.choice(doors.ports) - chance.choice(PORTS)))
        kind = chance.randrange(4)
        if kind == 0:
            connection.sendall(_damaged(chance, _hello(context)))
        elif kind == 1:
            connection.sendall(identity + message)
        else:
            connection = context.wrap_socket(connection, server_hostname="localhost")
            connection.sendall(identity + (message if kind == 2 else _damaged(chance, message)))
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(65_536):
            pass
    except TimeoutError:
        return f"neither an answer nor the end of the connection within {ANSWER_S:g} s"
    except OSError:
        pass  # the node hung up first; errors of TLS are among these
    finally:
        connection.close()
    return ""
