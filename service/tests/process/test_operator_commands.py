"""What operators type, against real nodes: members come and go, the lead moves, a snapshot becomes a new cluster."""

from __future__ import annotations

import json
import shutil
import socket
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

from kvorum.cli.commands import app
from kvorum.testing import LocalCluster, LocalNode, find_free_ports
from tests.support import waiting
from tests.support.harness import SMALL_SEGMENTS, kvorum

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.process

until = partial(waiting.until, pause=1.0)
"""Most looks here start a command."""


def done(*arguments: str) -> Any:
    """The JSON a command prints; it must succeed."""
    found = kvorum(*arguments, "-o", "json")
    assert found.returncode == 0, found.stderr
    return json.loads(found.stdout)


def counted(cluster: LocalCluster, sample: str) -> float:
    """Sum of one sample of /metrics over all nodes."""
    return sum(node.metrics().get(sample, 0) for node in cluster.nodes)


def voters(endpoints: str) -> set[int]:
    """Node ids that vote, as the first node that answers sees it; empty while none does."""
    found = kvorum("member", "list", "-e", endpoints, "-o", "json")
    if found.returncode != 0:
        return set()
    return {member["node_id"] for member in json.loads(found.stdout)["members"] if member["voter"]}


def rows(endpoints: str) -> str:
    """All of a prefix, linearizably."""
    found = kvorum("range", "-e", endpoints, "kept/", "kept0")
    assert found.returncode == 0, found.stderr
    return found.stdout


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes with a leader and some rows."""
    with LocalCluster(tmp_path / "cluster", settings=SMALL_SEGMENTS) as made:
        made.start()
        made.leader()
        endpoints = ",".join(made.endpoints)
        for number in range(3):
            assert kvorum("set", "-e", endpoints, f"kept/{number}", f"value {number}").returncode == 0
        yield made


def test_operator_moves_the_leader_and_learns_why_not(cluster: LocalCluster) -> None:
    """The lead goes where it is told; to nobody's surprise it stays there; a node that is no member is refused."""
    endpoints = ",".join(cluster.endpoints)
    before = done("leader", "show", "-e", endpoints)["leader_id"]
    target = (before + 1) % 3

    moved = done("leader", "move", str(target), "-e", endpoints)
    assert moved["text"] == f"node {target} leads"
    until(lambda: done("leader", "show", "-e", endpoints)["leader_id"] == target, "the lead did not move")

    refused = kvorum("leader", "move", "7", "-e", endpoints)
    assert refused.returncode == 1
    assert "node 7 is no member of this cluster" in refused.stderr
    transfers = 'kvorum_raft_leader_transfers_total{reason="manual",result="%s"}'
    assert counted(cluster, transfers % "done") == 1
    assert counted(cluster, transfers % "failed") == 1
    nowhere = kvorum("member", "list", "-e", "127.0.0.1:1999")
    assert nowhere.returncode == 4
    assert "no node answers over HTTP" in nowhere.stderr


def test_operator_adds_removes_and_replaces_members(cluster: LocalCluster) -> None:
    """A fourth node joins and votes, leaves for good, and an empty disk takes the seat of a lost one."""
    endpoints = ",".join(cluster.endpoints)
    (port,) = find_free_ports(1)
    listed = ", ".join(f'"{endpoint}"' for endpoint in [*cluster.endpoints, f"127.0.0.1:{port}"])
    config = cluster.directory / "four.toml"
    config.write_text(f'[deployment]\nreplica_endpoints = [{listed}]\n[database]\nbase_path = "{cluster.directory}"\n')

    added = done("member", "add", f"127.0.0.1:{port}", "-e", endpoints)
    assert added["node_id"] == 3
    assert [member["voter"] for member in added["members"]] == [True, True, True, False]
    fourth = LocalNode(3, port, cluster.directory, config)
    fourth.start()
    cluster.nodes.append(fourth)
    until(lambda: voters(endpoints) == {0, 1, 2, 3}, "the new node does not vote")
    assert rows(fourth.endpoint) == rows(endpoints)

    assert "is removed" in done("member", "remove", "3", "-e", endpoints)["text"]
    assert voters(endpoints) == {0, 1, 2}
    cluster.nodes.pop().stop()
    for operation in ("add", "promote", "remove"):
        sample = f'kvorum_raft_membership_changes_total{{op="{operation}",result="done"}}'
        assert counted(cluster, sample) >= 1, operation

    leader = done("leader", "show", "-e", endpoints)["leader_id"]
    lost = cluster.nodes[(leader + 1) % 3]
    up = kvorum("member", "replace", str(lost.node_id), "-e", endpoints)
    assert up.returncode == 1
    assert "is up; stop it" in up.stderr
    lost.kill()
    others = ",".join(node.endpoint for node in cluster.nodes if node is not lost)

    def replaced() -> bool:
        return kvorum("member", "replace", str(lost.node_id), "-e", others).returncode == 0

    until(replaced, "the seat cannot be given away")
    members = done("member", "list", "-e", others)["members"]
    open_seat = next(member for member in members if not member["voter"])
    assert (open_seat["node_id"], open_seat["incarnation"], open_seat["last_contact_s"]) == (lost.node_id, None, None)
    assert open_seat["health"] in {"unknown", "unreachable"}, "nobody has reached it"
    lost.start()
    advice = f"this data directory was replaced by another one of node {lost.node_id}; empty it and start again"
    until(lambda: advice in lost.output.read_text(), "the old data directory does not know that its seat is given away")
    lost.kill()
    shutil.rmtree(lost.data_directory)
    lost.start()
    until(lambda: voters(others) == {0, 1, 2}, "the replaced node does not vote")
    until(lambda: kvorum("verify", "-e", endpoints).returncode == 0, "the nodes differ")


def test_operator_reaches_the_cluster_past_a_first_node_that_left_it(cluster: LocalCluster) -> None:
    """Removed, and then started with an empty directory, the first node says so, and commands go on to the next."""
    endpoints = ",".join(cluster.endpoints)
    first = cluster.nodes[0]

    def says(text: str) -> bool:
        return text in kvorum("member", "list", "-e", first.endpoint).stderr

    done("member", "remove", "0", "-e", endpoints)
    until(lambda: says("was removed from the cluster"), "the node does not know that it is removed")
    assert voters(endpoints) == {1, 2}
    first.stop()
    shutil.rmtree(first.data_directory)
    first.start()
    until(lambda: says("belongs to no cluster yet"), "the empty node does not say that it belongs nowhere")
    assert voters(endpoints) == {1, 2}
    assert done("member", "add", first.endpoint, "--node-id", "0", "-e", endpoints)["node_id"] == 0
    until(lambda: voters(endpoints) == {0, 1, 2}, "the node does not vote again")


def test_operator_saves_a_snapshot_and_restores_it_into_a_new_cluster(cluster: LocalCluster, tmp_path: Path) -> None:
    """A saved file says what it holds, notices damage, and becomes a cluster that the others join by being started."""
    endpoints = ",".join(cluster.endpoints)
    expected = rows(endpoints)
    file = tmp_path / "backup.snapshot"

    saved = done("snapshot", "save", str(file), "-e", endpoints)
    assert done("snapshot", "status", str(file)) == saved
    assert not list(file.parent.glob("*.part"))
    again = kvorum("snapshot", "save", str(file), "-e", endpoints)
    assert again.returncode == 2
    assert "--force" in again.stderr
    for http in done("wal", "compact", "-e", endpoints).values():
        assert isinstance(http, int)
    damaged = tmp_path / "damaged.snapshot"
    damaged.write_bytes(file.read_bytes()[:-40])
    assert "cut short" in kvorum("snapshot", "status", str(damaged)).stderr
    cluster.stop()

    with LocalCluster(tmp_path / "restored", settings=SMALL_SEGMENTS) as restored:
        first, *others = restored.nodes
        flags = ["-c", str(restored.config), "-n", "0", "-d", str(first.data_directory)]
        assert "not a whole snapshot" in kvorum("snapshot", "restore", str(damaged), *flags).stderr
        assert not first.data_directory.exists()
        elsewhere = kvorum("snapshot", "restore", str(file), *flags[:-1], str(tmp_path / "elsewhere"))
        assert "Restore on one node only; start the others with empty data directories" in elsewhere.stdout
        made = done("snapshot", "restore", str(file), *flags)
        assert made["index"] > saved["index"]
        assert made["cluster_id"] != saved["cluster_id"]
        occupied = kvorum("snapshot", "restore", str(file), *flags)
        assert occupied.returncode == 2
        assert "not an empty directory" in occupied.stderr

        first.start()
        until(lambda: voters(first.endpoint) == {0}, "the restored node does not lead")
        assert rows(first.endpoint) == expected
        for node in others:
            node.start()
        until(lambda: voters(first.endpoint) == {0, 1, 2}, "the other nodes do not join")
        for node in others:
            assert rows(node.endpoint) == expected
        until(lambda: kvorum("verify", "-e", ",".join(restored.endpoints)).returncode == 0, "the nodes differ")


@pytest.mark.extended
def test_operator_who_restores_on_every_node_is_told_that_these_are_several_clusters(
    cluster: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Beside nodes that serve it is refused. Else none of them leads, and the status says why."""
    file = tmp_path / "backup.snapshot"
    done("snapshot", "save", str(file), "-e", ",".join(cluster.endpoints))
    cluster.nodes[0].kill()
    beside = ["snapshot", "restore", str(file), "-c", str(cluster.config), "-n", "0", "-d", str(tmp_path / "beside")]
    refused = kvorum(*beside)
    assert refused.returncode == 1
    assert f"node 1 at {cluster.endpoints[1]} serves another cluster" in refused.stderr
    assert not (tmp_path / "beside").exists()
    restore_in_a_pod_beside(cluster.nodes[1], file, monkeypatch)
    assert f"node 1 at {cluster.endpoints[1]} serves another cluster" in capsys.readouterr().err
    done(*beside, "--force")
    cluster.stop()
    with LocalCluster(tmp_path / "restored", settings=SMALL_SEGMENTS) as restored:
        for node in restored.nodes:
            flags = ["-c", str(restored.config), "-n", str(node.node_id), "-d", str(node.data_directory)]
            done("snapshot", "restore", str(file), *flags)
        restored.start()
        endpoints = ",".join(restored.endpoints)
        for text in ("whose members call this node", f" refuses node 0 at {restored.endpoints[0]}, because "):
            until(lambda text=text: text in kvorum("status", "-e", endpoints).stdout, f"nobody says {text!r}")
        found = kvorum("status", "-e", endpoints)
        assert found.returncode
        assert "these nodes belong to different clusters" in found.stdout + found.stderr
        assert kvorum("check", "-e", endpoints).returncode == 4


def restore_in_a_pod_beside(node: LocalNode, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The headless Service names the pods that run: here a node of this machine, for there is no DNS of Kubernetes."""
    pods = {"kv-headless.shop.svc.cluster.local.": "127.0.0.1"}
    look_up = socket.getaddrinfo
    with monkeypatch.context() as pod:
        pod.setattr(socket, "getaddrinfo", lambda host, *rest, **how: look_up(pods.get(host, host), *rest, **how))
        for name, value in {"METHOD": "kubernetes", "API": "false"}.items():
            pod.setenv(f"KVORUM_DISCOVERY__{name}", value)
        pod.setenv("POD_NAME", "kv-0")
        pod.setenv("POD_NAMESPACE", "shop")
        with pytest.raises(SystemExit):
            app(["snapshot", "restore", str(file), "--port", str(node.port), "--db-path", str(file.parent / "pod")])
    assert not (file.parent / "pod").exists()


@pytest.mark.extended
def test_operator_who_starts_a_node_where_its_seat_is_not_reads_what_to_do(cluster: LocalCluster) -> None:
    """Another directory has taken its seat, or it has moved: the node is still a member, and must not be added."""
    endpoints = ",".join(cluster.endpoints)
    node = cluster.nodes[(done("leader", "show", "-e", endpoints)["leader_id"] + 1) % 3]
    others = ",".join(other.endpoint for other in cluster.nodes if other is not node)
    former, present = node.data_directory.with_name("former"), node.data_directory.with_name("present")
    before = done("member", "list", "-e", others)["members"][node.node_id]["incarnation"]
    node.kill()
    node.data_directory.rename(former)
    node.start()

    def taken() -> bool:
        member = done("member", "list", "-e", others)["members"][node.node_id]
        return member["incarnation"] != before and member["voter"]

    until(taken, "the new directory does not take the seat")
    node.kill()
    node.data_directory.rename(present)
    former.rename(node.data_directory)
    node.start()
    advice = f"this data directory was replaced by another one of node {node.node_id}; empty it and start again"
    until(lambda: advice in node.output.read_text(), "the node does not say what became of it")
    (row,) = [line for line in kvorum("status", "-e", endpoints).stdout.splitlines() if f"│ {node.endpoint} " in line]
    assert "│ replaced " in row

    node.kill()
    node.data_directory.rename(former)
    present.rename(node.data_directory)
    elsewhere = f"127.0.0.1:{find_free_ports(1)[0]}"
    move = ("member", "replace", str(node.node_id), "--endpoint", elsewhere, "-e", others)
    until(lambda: kvorum(*move).returncode == 0, "the seat cannot be moved")
    node.start()
    advice = f"the cluster expects node {node.node_id} at {elsewhere}, this one is at {node.endpoint}: change its entry"
    until(lambda: advice in node.output.read_text(), "the node does not say where it is expected")
    assert advice in kvorum("status", "-e", node.endpoint).stdout
