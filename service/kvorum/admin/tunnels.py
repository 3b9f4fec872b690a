"""Keeps a command that was given a tunnel from calling the members on other machines in clear text."""

from __future__ import annotations

import socket
import sys
from typing import TYPE_CHECKING

from kvorum.config.endpoints import local_socket
from kvorum_client._connections.dialling import Plain
from kvorum_idl.endpoints import HTTP_PORT_DISTANCE, split_endpoint

if TYPE_CHECKING:
    from collections.abc import Sequence


class TunnelGuard(Plain):
    """The connector that all of a command's clients share. A node's own port, as in its pod, is no tunnel."""

    def __init__(self, given: Sequence[str], https: Sequence[str] = ()) -> None:
        super().__init__(given)
        self._http_ports = [split_endpoint(each)[1] - (0 if https else HTTP_PORT_DISTANCE) for each in https or given]

    def _allowed(self, addresses: list[str], *, is_given: bool) -> list[str]:
        # At each dial, because the command may have started before the node.
        self.may_leave = self.may_leave or (sys.platform == "linux" and any(map(_is_node_here, self._http_ports)))
        return super()._allowed(addresses, is_given=is_given)


def _is_node_here(http_port: int) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        return probe.connect_ex(local_socket(http_port)) == 0
