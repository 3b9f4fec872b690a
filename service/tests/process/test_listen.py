"""On which addresses real nodes listen, as the kernel reports it."""

import contextlib
import ipaddress
import socket

import pytest

from kvorum.admin.client import AdminClient, AdminError, NodeConnection
from kvorum.testing import LocalCluster, find_free_ports, wait_for
from kvorum.testing.cluster import NodeProcess
from tests.process.procfs import listening
from tests.support.harness import KVORUM, kvorum

EXPOSED = "listens beyond loopback"


def run(node, *flags):
    node.program = KVORUM
    node.start(*flags)
    wait_for(node.ready, "ready node", [node])
    wait_for(lambda: "listening for clients" in node.text, "client port", [node])
    return {(address, port) for address, port in listening(node) if address not in ("::", "::1")}


def test_all_three_ports_are_on_the_addresses_that_were_named(tmp_path):
    """The launcher names loopback. An open node that listens on every interface says so."""
    with LocalCluster(tmp_path, size=1) as cluster:
        (node,) = cluster.nodes
        ports = node.port, node.port - 1000, node.port - 2000
        assert run(node) == {("127.0.0.1", port) for port in ports}
        assert all(ipaddress.ip_address(address).is_loopback for address, _ in listening(node))
        node.stop()
        assert EXPOSED not in node.text

        assert run(node, "--listen", "*") == {("0.0.0.0", port) for port in ports}
        wait_for(lambda: EXPOSED in node.text, "warning", [node])


def test_node_listens_on_loopback_by_default(tmp_path, monkeypatch):
    """Neither its file, nor its environment, nor a flag names an address."""
    monkeypatch.setattr(NodeProcess, "_defaults", lambda _: {})
    with LocalCluster(tmp_path, size=1) as cluster:
        (node,) = cluster.nodes
        assert {address for address, _ in run(node)} == {"127.0.0.1"}


def test_cluster_without_a_ca_is_closed_beyond_loopback_only_on_request(tmp_path):
    """The command is refused, and a node that finds its cluster closed stops."""
    with LocalCluster(tmp_path, size=1) as cluster:
        (node,) = cluster.nodes
        run(node, "--listen", "*")
        refused = kvorum("access", "close", "-e", node.endpoint)
        assert refused.returncode != 0
        assert "the cluster stays open" in refused.stderr
        with pytest.raises(AdminError, match="the cluster stays open"):
            AdminClient([node.http_endpoint], 60).post("/admin/access/close", {})
        node.stop()

        node.environment["KVORUM_TLS__PEERS"] = "accept"
        run(node, "--listen", "*")
        assert kvorum("access", "close", "-e", node.endpoint).returncode == 0
        node.stop()

        del node.environment["KVORUM_TLS__PEERS"]
        node.start("--listen", "*")
        assert node.wait() == 1
        assert 'write [tls] peers = "accept"' in node.text


def test_closing_through_one_node_stops_no_other(tmp_path):
    """The command names the members whose settings do not allow a closed cluster."""
    with LocalCluster(tmp_path, size=3) as cluster:
        first = cluster.nodes[0]
        first.environment["KVORUM_TLS__PEERS"] = "accept"
        for node in cluster.nodes:
            node.environment["KVORUM_DEPLOYMENT__LISTEN"] = "*"
        cluster.start()
        cluster.leader()
        wait_for(lambda: all(node.ready() for node in cluster.nodes), "ready nodes", cluster.nodes)
        for through in (["-e", first.endpoint], ["--http-endpoints", first.http_endpoint]):
            refused = kvorum("access", "close", *through)
            assert (refused.returncode, "node 1, node 2 would stop" in refused.stderr) == (1, True), refused.stderr
        assert kvorum("access", "show", "-e", first.endpoint).stdout.startswith("open")


def test_command_is_not_led_to_a_node_that_has_its_port_on_another_address(tmp_path):
    """On this machine a command changes over to a node's Unix socket, which is named after the port."""
    with LocalCluster(tmp_path, size=1) as cluster:
        (node,) = cluster.nodes
        run(node)
        with socket.create_server(("127.0.0.2", node.port - 1000)) as tunnel:
            connection = NodeConnection(f"127.0.0.2:{tunnel.getsockname()[1]}", 30, None)
            connection.connect()
            assert connection.sock.family == socket.AF_INET
            connection.close()
        with contextlib.closing(NodeConnection(node.http_endpoint, 30, None)) as connection:
            connection.connect()
            assert connection.sock.family == socket.AF_UNIX


def test_demo_refuses_ports_that_are_taken():
    """It would write its keys to the cluster that listens there."""
    (port,) = find_free_ports(1)
    with socket.create_server(("127.0.0.1", port)):
        done = kvorum("demo", "--port", str(port))

    assert done.returncode == 1
    assert f"the demo needs port {port}" in done.stderr
