"""Commands behind a tunnel, where a member's address leads to another cluster or over an untrusted network."""

from __future__ import annotations

import asyncio
import socket

import pytest
from typer.testing import CliRunner

from kvorum import connect
from kvorum.cli.commands import app
from kvorum.testing import LocalCluster
from kvorum_client import results
from tests.support.harness import kvorum
from tests.support.patience import PatientCluster
from tests.support.tunnel import tunnel
from tests.unit.console.conftest import console

pytestmark = pytest.mark.process

FAR = "192.0.2.1"


def test_commands_leave_the_other_cluster_alone(tmp_path):
    """Neither is a check written to it, nor does its hash pass for that of the cluster that was named."""
    with LocalCluster(tmp_path / "near", size=1) as near, LocalCluster(tmp_path / "far", size=1) as far:
        # A node without a list of members serves no HTTP, as if only its client port were forwarded.
        far.config.write_text(f'[deployment]\nadvertise_endpoint = "{near.endpoints[0]}"\n')
        far.nodes[0].arguments = [*far.nodes[0].arguments, "--port", str(far.nodes[0].port)]
        near.start()
        far.start()
        near.leader()
        with connect(f"{near.url}?timeout=120") as here, connect(f"{far.url}?timeout=120") as there:
            here.set("who", "near")
            there.set("who", "far")

        checked = kvorum("check", "--url", far.url)
        assert checked.returncode == 1, checked.stdout
        assert "another cluster" in checked.stdout
        verified = kvorum("verify", "--url", far.url)
        assert verified.returncode == 4, verified.stdout
        assert "another cluster" in verified.stderr


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with PatientCluster(tmp_path_factory.mktemp("cluster"), size=2) as cluster:
        cluster.start()
        cluster.leader()
        yield cluster


@pytest.fixture
def dialled(monkeypatch):
    """The hosts that this process dials. Members seem to be on another machine, but every dial ends on loopback."""
    hosts, member, dial = set(), results.Member, socket.socket.connect

    def moved(node_id, endpoint, *rest, **named):
        return member(node_id, f"{FAR}:{endpoint.rpartition(':')[2]}", *rest, **named)

    def noted(self, address):
        if self.family == socket.AF_INET:
            hosts.add(address[0])
            address = "127.0.0.1", address[1]
        return dial(self, address)

    monkeypatch.setattr(results, "Member", moved)
    monkeypatch.setattr(socket.socket, "connect", noted)
    return hosts


def run(command, *ports):
    endpoints = ",".join(f"127.0.0.1:{port}" for port in ports)
    return CliRunner().invoke(app, [*command.split(), "--endpoints", endpoints])


@pytest.mark.parametrize("command", ["top --seconds 0.1", "status", "verify"])
def test_command_leaves_its_machine_from_a_node_but_not_from_a_tunnel(cluster, dialled, command):
    """In a pod, the default endpoint is a loopback address too."""
    with tunnel(cluster.nodes[0].port) as (port, heard):
        run(command, port)
    assert (bool(heard), dialled) == (True, {"127.0.0.1"})
    done = run(command, cluster.nodes[0].port)
    assert (done.exit_code, FAR in dialled) == (0, True), done.output


@pytest.mark.parametrize("command", ["top --seconds 0.1", "check"])
def test_tunnels_to_all_members_are_enough(cluster, dialled, command):
    """Each member is asked through its tunnel."""
    with tunnel(cluster.nodes[0].port) as (first, _), tunnel(cluster.nodes[1].port) as (second, _):
        done = run(command, first, second)
    assert (done.exit_code, dialled) == (0, {"127.0.0.1"}), done.output


def test_console_leaves_its_machine_from_a_node_but_not_from_a_tunnel(cluster, dialled):
    """The views of the load and of the cluster ask each member."""

    async def look(port):
        async with console(f"kvorum://127.0.0.1:{port}") as page:
            await page.ask("cluster")
            return [bool(node["problem"]) for node in (await page.ask("top", look=1, last=True))["nodes"]]

    with tunnel(cluster.nodes[0].port) as (port, _):
        assert (asyncio.run(look(port)), dialled) == ([False, True], {"127.0.0.1"})
    assert (asyncio.run(look(cluster.nodes[0].port)), FAR in dialled) == ([False, False], True)
