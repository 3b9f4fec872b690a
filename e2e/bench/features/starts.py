"""The rows of `features` that start something: a command, a test, a script or a node."""

import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import kvorum
from bench.clusters import BenchError, Cluster, Etcd, Kvorum
from bench.features.rig import KVORUM, WAIT_S, Rig, Side, cost, output_of
from kvorum.testing import Process

LISTED_KEYS: Final = 10
TESTS: Final = 30

SUITE: Final = """
import time, fakeredis, pytest
moments = []

@pytest.fixture
def fake_redis():
    return fakeredis.FakeRedis(server=fakeredis.FakeServer())

@pytest.mark.parametrize("number", range({tests} + 2))
def test_store({fixture}, number):
    moments.append(time.process_time())
    assert {fixture}.get("greeting") is None
    {fixture}.set("greeting", "hello")
    assert {fixture}.get("greeting") in ("hello", b"hello")

def test_report():
    print("CPU seconds:", moments[-1] - moments[1])
"""
"""The first test pays for imports, so the time runs from the second test to the last."""

SCRIPT: Final = """
import sys, {library}
with {opening} as store:
    store.set("greeting", "hello")
    print(store.get("greeting"))
"""


def _printing(expected: str, words: Sequence[object], servers: Sequence[Process] = ()) -> float:
    return cost(partial(output_of, *words), lambda output: expected in output, servers)


def command(verb: str, rig: Rig) -> tuple[Side, Side]:
    """One run of a command. Each side has its arguments, and what it must print."""
    rig.fill(name := rig.new_name(), LISTED_KEYS)
    rig.db.set("greeting", "hello")
    rig.etcd.put(rig.etcd.leader, b"greeting", b"hello", WAIT_S)
    http_endpoints = ",".join(node.http_endpoint for node in rig.kvorum.nodes)
    last = f"article {LISTED_KEYS - 1}"
    ours, we_print, theirs, they_print = {
        "get": (["get", "greeting"], "hello", ["get", "greeting"], "hello"),
        "set": (["set", "farewell", "bye"], "OK", ["put", "farewell", "bye"], "OK"),
        "range": (["range", "--prefix", name], last, ["get", "--prefix", f"{name}/"], last),
        "status": (
            ["status", "--http-endpoints", http_endpoints],
            "leader",
            ["endpoint", "status", "--cluster"],
            "true",
        ),
    }[verb]
    return (
        partial(_printing, we_print, [*KVORUM, *ours, "--url", rig.kvorum.url], rig.kvorum.nodes),
        partial(_printing, they_print, [*rig.etcdctl, *theirs], rig.etcd.nodes),
    )


def fixture(rig: Rig) -> tuple[Side, Side]:
    """A small test with its set-up and its tear-down. Each test checks that its store is empty."""
    tests = rig.sized(TESTS)

    def side(name: str) -> float:
        suite = rig.new_folder() / "test_suite.py"
        suite.write_text(SUITE.format(fixture=name, tests=tests))
        options = ["--quiet", "--capture=no", "--disable-plugin-autoload", "-p", "kvorum.testing.pytest_plugin"]
        output = output_of(sys.executable, "-m", "pytest", *options, f"--basetemp={rig.new_folder()}", suite)
        return float(output.partition("CPU seconds:")[2].split()[0]) / tests

    return partial(side, "kvorum_db"), partial(side, "fake_redis")


def script(rig: Rig) -> tuple[Side, Side]:
    """A new Python process opens a store on disk, writes, reads and ends. Only the first run creates the store."""

    def side(library: str, opening: str) -> Side:
        text = SCRIPT.format(library=library, opening=opening)
        return partial(_printing, "hello", [sys.executable, "-c", text, rig.new_folder() / "store"])

    return side("kvorum", "kvorum.connect('file:' + sys.argv[1])"), side("diskcache", "diskcache.Cache(sys.argv[1])")


def node(rig: Rig) -> tuple[Side, Side]:
    """A lone node, from its start on an empty folder to its first write. Only the node's process counts."""

    def until_written(cluster: Cluster, write: Callable[[], bool]) -> float:
        with cluster:
            if not write():
                raise BenchError(f"the first write to {cluster.name} failed")
            return sum(cluster.cpu_seconds())

    def ours() -> float:
        cluster = Kvorum(rig.new_folder(), nodes=1)

        def write() -> bool:
            with kvorum.connect(cluster.url) as db:
                return db.increment("starts") == 1

        return until_written(cluster, write)

    def theirs() -> float:
        cluster = Etcd(rig.new_folder(), rig.etcd_binary, nodes=1)
        return until_written(cluster, lambda: cluster.put(cluster.endpoints[0], b"starts", b"1", WAIT_S))

    return ours, theirs
