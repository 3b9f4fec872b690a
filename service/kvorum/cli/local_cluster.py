"""An earlier import path of `kvorum.testing`."""

from kvorum.testing import HTTP_PORT_DISTANCE, PEER_PORT_DISTANCE, LocalCluster, LocalNode, find_free_ports
from kvorum.testing.ports import PORTS

__all__ = ["HTTP_PORT_DISTANCE", "PEER_PORT_DISTANCE", "PORTS", "LocalCluster", "LocalNode", "find_free_ports"]
