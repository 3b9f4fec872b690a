"""Let Prometheus scrape real nodes through an eventful six minutes, with the labels that the chart's monitor gives."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.prometheus import Prometheus
from kvorum.testing import LocalCluster, find_free_ports
from kvorum.testing.cluster import LocalNode

if TYPE_CHECKING:
    from collections.abc import Iterator

NAMESPACE = "kvorum-tour"
SCRAPE_S = 5
KVORUM = (sys.executable, "-m", "kvorum")


class Pods:
    """The nodes that Prometheus knows. As on Kubernetes, a pod that starts again is another ``instance``."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._targets: dict[str, object] = {}
        self._starts = 0

    def start(self, node: LocalNode, job: str = "kvorum") -> None:
        """Start a node, and have it scraped."""
        node.start()
        self._starts += 1
        pod = f"{job}-{node.node_id}"
        labels = {"namespace": NAMESPACE, "job": job, "pod": pod, "instance": f"address-{self._starts}"}
        self._targets[pod] = {"targets": [node.http_endpoint], "labels": labels}
        self._write()

    def delete(self, node: LocalNode) -> None:
        """Stop a node of the main cluster, and have it forgotten."""
        node.stop()
        del self._targets[f"kvorum-{node.node_id}"]
        self._write()

    def _write(self) -> None:
        new = self._file.with_suffix(".new")
        new.write_text(json.dumps([*self._targets.values()]), encoding="utf-8")
        new.replace(self._file)


def record(folder: Path) -> None:
    """Leave Prometheus's data in the folder, and the moments of the story in ``moments.json``."""
    shutil.rmtree(folder, ignore_errors=True)
    ports = find_free_ports(6)
    five, three = (LocalCluster(folder / "nodes", ports=ports[:size]) for size in (5, 3))
    neighbour = LocalCluster(folder / "neighbour", ports=ports[5:], settings="[http]\nenabled = true\n")
    pods, moments = Pods(folder / "targets.json"), {}
    scrape = {"job_name": "pods", "file_sd_configs": [{"files": [str(folder / "targets.json")]}]}
    prometheus = Prometheus(folder, {"global": {"scrape_interval": f"{SCRAPE_S}s"}, "scrape_configs": [scrape]})

    with five, three, neighbour, contextlib.ExitStack() as programs:
        programs.callback(prometheus.end)
        pods.start(neighbour.nodes[0], "neighbour")
        for moment, seconds in _story(pods, three, five, programs):
            print(moment, flush=True)
            time.sleep(seconds)
            moments[moment] = int(time.time())
    (folder / "moments.json").write_text(json.dumps(moments), encoding="utf-8")


def _story(
    pods: Pods, three: LocalCluster, five: LocalCluster, programs: contextlib.ExitStack
) -> Iterator[tuple[str, int]]:
    """Makes each event happen, and yields its name and the seconds that it lasts."""
    backups, endpoints = f"{three.directory}/backups/", ("--endpoints", ",".join(three.endpoints))
    pods.start(three.nodes[2])
    yield "empty", 25
    for node in three.nodes[:2]:
        pods.start(node)
    three.leader()
    environment = os.environ | {"KVORUM_URL": f"{three.url}/shop?timeout=120"}
    archiver = (*KVORUM, "archive", backups, *endpoints)
    for command in ((sys.executable, "shop.py"), (*KVORUM, "worker", "shop:app"), archiver):
        output = programs.enter_context((three.directory / "programs.out").open("ab"))
        program = subprocess.Popen(command, cwd=Path(__file__).parent, env=environment, stdout=output, stderr=output)
        programs.enter_context(program)
        programs.callback(program.terminate)
    yield "three", 40
    LocalCluster(five.directory, ports=[node.port for node in five.nodes])  # writes the file that names five nodes
    for node in five.nodes[3:]:
        _kvorum("member", "add", node.endpoint, *endpoints)
        pods.start(node)
    yield "five", 40
    killed = next(filter(LocalNode.leads, three.nodes + five.nodes[3:]))
    killed.kill()
    yield "killed", 20
    pods.start(killed)
    yield "healthy", 35
    frozen = next(node for node in three.nodes if node is not killed and not node.leads())
    frozen.pause()
    yield "frozen", 45
    frozen.resume()
    yield "thawed", 20
    for node in five.nodes[3:]:
        _kvorum("member", "remove", str(node.node_id), *endpoints)
    pods.delete(five.nodes[4])
    yield "removed", 70  # node 3 still answers, and applies nothing
    pods.delete(five.nodes[3])
    for node in three.nodes[1:]:
        node.kill()
    yield "no-quorum", 25
    for node in three.nodes:
        pods.delete(node)
        shutil.rmtree(node.data_directory)
    LocalCluster(three.directory, ports=[node.port for node in three.nodes])  # and three again
    _kvorum("snapshot", "restore", backups, "--config", str(three.config), "--node-id", "0")
    for node in three.nodes:
        pods.start(node)
    yield "restored", 45


def _kvorum(*arguments: str) -> None:
    subprocess.run([*KVORUM, *arguments], check=True, stdout=subprocess.DEVNULL)
