"""Free ports for nodes on this machine."""

from __future__ import annotations

import random
import socket
from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

PEER_PORT_DISTANCE: Final = 2000
HTTP_PORT_DISTANCE: Final = 1000

PORTS: Sequence[int] = range(14_000, 32_000)
"""Client ports. Peer and HTTP ports are still above the well-known ones, and all are below those of outgoing
connections."""

_given: Final[deque[int]] = deque(maxlen=300)
"""The latest ports that were given out. They look free while their node starts or is down."""


def find_free_ports(count: int) -> list[int]:
    """
    Client ports whose peer and HTTP ports are free as well.

    Raises:
        OSError: There are not enough.
    """
    found: list[int] = []
    for port in random.SystemRandom().sample(PORTS, 1000):
        trio = {port, port - HTTP_PORT_DISTANCE, port - PEER_PORT_DISTANCE}
        if trio.isdisjoint(_given) and all(map(_is_free, trio)):
            found.append(port)
            _given.extend(trio)
            if len(found) == count:
                return found
    message = f"no {count} client ports with free peer and HTTP ports between {PORTS[0]} and {PORTS[-1]}"
    raise OSError(message)


def _is_free(port: int) -> bool:
    with socket.socket(socket.AF_INET) as probe:
        try:
            probe.bind(("", port))
        except OSError:
            return False
    return True
