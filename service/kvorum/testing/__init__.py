"""
Real nodes on this machine, for tests: start, kill, pause and ask them.

::

    with LocalCluster(directory) as cluster:
        cluster.start()
        cluster.leader().kill()

The demo, the benchmarks and kvorum's own tests start their nodes with it. `pytest_plugin` has the fixtures.
"""

from kvorum.testing.cluster import Certificates, LocalCluster, LocalNode, NodeProcess
from kvorum.testing.ports import find_free_ports
from kvorum.testing.process import Process, stop_all, wait_for
from kvorum_idl.endpoints import HTTP_PORT_DISTANCE, PEER_PORT_DISTANCE

__all__ = [
    "HTTP_PORT_DISTANCE",
    "PEER_PORT_DISTANCE",
    "Certificates",
    "LocalCluster",
    "LocalNode",
    "NodeProcess",
    "Process",
    "find_free_ports",
    "stop_all",
    "wait_for",
]
