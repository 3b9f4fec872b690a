"""Commands about the cluster, given one of its endpoints: all three nodes up, one down, two down."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys

import pytest

from kvorum.testing import LocalCluster, wait_for
from kvorum_client import KvorumClient
from tests.support.harness import kvorum
from tests.support.patience import PatientCluster

pytestmark = pytest.mark.process

START_S = 120.0


def waits_for(reason: str, *arguments: str) -> None:
    """A person at a terminal reads why a command waits, and gives up."""
    reader, terminal = os.openpty()
    command = [sys.executable, "-m", "kvorum", *arguments, "--timeout", "240"]
    # A shell that starts this in the background has it ignore the signal.
    with subprocess.Popen(
        command,
        stdout=subprocess.DEVNULL,
        stderr=terminal,
        start_new_session=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509 - no lock is taken
    ) as process:
        os.close(terminal)
        said = b""
        while f"waiting: {reason}" not in said.decode():
            said += os.read(reader, 4096)  # fails when the command has ended
        process.send_signal(signal.SIGINT)
        assert process.wait(240) == 130
    os.close(reader)


@pytest.fixture
def cluster(request, tmp_path):
    """Three nodes that pass the check."""
    cluster_class = getattr(request, "param", PatientCluster)
    with cluster_class(tmp_path) as made:
        made.start()
        made.leader()
        wait_for(lambda: kvorum("check", "-e", made.endpoints[0]).returncode == 0, "cluster", made.nodes, START_S)
        yield made


async def test_one_endpoint_finds_every_member(cluster):
    """As inside a pod, where a node knows itself under a name of its own; check leaves no key behind."""
    own = f"localhost:{cluster.nodes[1].port}"
    shown = kvorum("check", "-e", own)
    assert shown.returncode == 0
    assert "node 0 at " in shown.stdout
    assert "read back by itself and through 1, 2" in shown.stdout
    assert shown.stdout.endswith("good: 3 voters of 3 members checked\n")
    document = json.loads(kvorum("check", "-e", own, "-o", "json").stdout)
    assert [[1, 2], [0, 2], [0, 1]] == [node["read_through"] for node in document["nodes"]]
    async with KvorumClient(cluster.endpoints) as client:
        assert await client.get_range(b"kvorum-check/", b"kvorum-check0") == []

    assert "placement" not in shown.stderr
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        https = ",".join([f"127.0.0.1:{closed.getsockname()[1]}"] * 3)
        blind = kvorum("check", "-e", ",".join(cluster.endpoints), "--http-endpoints", https)
    assert (blind.returncode, "placement is not checked" in blind.stderr) == (0, True)

    everybody = [own, cluster.endpoints[0], cluster.endpoints[2]]
    status = kvorum("status", "-e", own, "-o", "json")
    assert status.returncode == 0
    assert [node["endpoint"] for node in json.loads(status.stdout)["nodes"]] == everybody
    verified = kvorum("verify", "-e", own, "-o", "json")
    assert verified.returncode == 0
    assert list(json.loads(verified.stdout)["hashes"]) == everybody


def test_commands_reach_nodes_without_the_shells_proxy(cluster, monkeypatch, tmp_path):
    """By Thrift and by HTTP. The proxy's port is closed."""
    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))
        for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy"):
            for spelled in (name, name.upper()):
                monkeypatch.setenv(spelled, "" if name == "no_proxy" else f"http://127.0.0.1:{proxy.getsockname()[1]}")

        for command in (["check"], ["status"], ["verify"], ["snapshot", "save", str(tmp_path / "saved")]):
            done = kvorum(*command, "-e", cluster.endpoints[0])
            assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("cluster", [LocalCluster], indirect=True)
def test_dead_nodes_are_named_and_the_others_are_not_blamed(cluster):
    """One dead voter holds nothing up and costs verify its success; with two there is no cluster."""
    first, second, third = cluster.nodes
    third.kill()

    # Waiting for the dead node would outlast the test.
    checked = kvorum("check", "-e", first.endpoint, "-o", "json", "--timeout", "600")
    assert checked.returncode == 1
    document = json.loads(checked.stdout)
    assert document["ok"] is False
    assert [bool(node["problems"]) for node in document["nodes"]] == [False, False, True]
    assert [[1], [0], []] == [node["read_through"] for node in document["nodes"]]

    verified = kvorum("verify", "-e", first.endpoint, "-o", "json")
    assert verified.returncode == 6
    document = json.loads(verified.stdout)
    assert document["equal"] is None
    assert list(document["not_asked"]) == [third.endpoint]

    second.kill()
    waits_for("no quorum: 1 of 3 nodes answers; ", "get", "key", "-e", first.endpoint)
    waits_for("no leader: 1 of 3 nodes answers", "leader", "move", "-e", first.endpoint)
    checked = kvorum("check", "-e", first.endpoint, "--timeout", "0.5")
    assert checked.returncode in {1, 4}, "whether the leader has noticed by then is a matter of time"
    assert "good:" not in checked.stdout
