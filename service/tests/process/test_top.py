"""``kvorum top`` at a closed cluster of three nodes with TLS."""

import json
import os
import pty
import signal
import socket
import subprocess
import sys

import pytest

import kvorum
from kvorum.testing import Certificates, wait_for
from kvorum_client._connections.own_name import program_name
from tests.support.harness import KVORUM
from tests.support.harness import kvorum as command
from tests.support.patience import PatientCluster

pytestmark = pytest.mark.process

ACCESS = """
closed = true
[users]
ops = {token_files = ["ops"], grants = [{rights = ["admin"]}]}
shop = {token_files = ["shop"], grants = [{rights = ["read", "write"], subspace = "shop"}]}
"""
PROGRAM = """
import sys, time, kvorum

sys.argv[0] += " --password=secret"
with kvorum.connect(sys.argv[1]) as db:
    while True:
        db.set((42, "\\x1b[2J"), 1)
        print(flush=True)
        time.sleep(0.05)
"""
ERRANDS = """
import kvorum

app = kvorum.Tasks()

@app.task
def count():
    return app.db.increment("errands")
"""
KEY = r"('shop', 42, '\x1b[2J')"


def url_of(cluster, user, nodes, path=""):
    hosts = ",".join(node.endpoint for node in nodes)
    return f"kvorums://{hosts}/{path}?{cluster.url.partition('?')[2]}&timeout=60&token_file={cluster.directory}/{user}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A program writes through a follower all the time."""
    folder = tmp_path_factory.mktemp("top")
    files = {"ops": "kvorum_" + "o" * 43, "shop": "kvorum_" + "s" * 43, "access.toml": ACCESS, "till.py": PROGRAM}
    for name, text in files.items():
        (folder / name).write_text(text)

    def is_closed(node):
        with kvorum.connect(url_of(nodes, "shop", [node])) as db:
            try:
                db.get("foreign")
            except kvorum.PermissionDeniedError as problem:
                return problem.code == "PERMISSION_DENIED"

    settings = f'[access]\nfile = "{folder}/access.toml"\n'
    with PatientCluster(folder, settings=settings, certificates=Certificates(folder / "tls")) as nodes:
        nodes.start()
        leader = nodes.leader()
        wait_for(lambda: all(map(is_closed, nodes.nodes)), "closed cluster", nodes.nodes)
        follower, nodes.spare = (node for node in nodes.nodes if node is not leader)
        arguments = [sys.executable, folder / "till.py", url_of(nodes, "shop", [follower], "shop")]
        with subprocess.Popen(arguments, stdout=subprocess.PIPE) as program:
            try:
                assert program.stdout.readline()
                yield nodes
            finally:
                program.kill()


def top(cluster, *options, user="ops", path=""):
    """It is given only the leader, and finds the other members itself."""
    return command("top", "--url", url_of(cluster, user, [cluster.leader()], path), "--seconds", "0.5", *options)


def test_program_is_named_with_its_user_and_key_but_without_its_arguments(cluster):
    """It has one row, although its writes pass two nodes."""

    def rows():
        done = top(cluster, "-o", "json")
        assert (done.returncode, "secret" in done.stdout) == (0, False), done.stderr
        return [row for row in json.loads(done.stdout)["clients"] if row["keys"]]

    (row,) = wait_for(rows, "a write within a look", cluster.nodes)

    assert (row["user"], row["program"], row["host"]) == ("shop", "till.py", socket.gethostname()[:48])
    assert (row["address"], row["keys"]) == ("127.0.0.1", [KEY])
    assert row["time_share"] > 0


def test_subspace_may_end_in_a_number(cluster):
    """Keys are relative to the path of the URL. Another number is another subspace."""

    def lines(subspace):
        return top(cluster, "--by", "key", "--subspace", subspace, path="shop").stdout.splitlines()[2:]

    (line,) = wait_for(lambda: lines("[42]"), "a write within a look", cluster.nodes)

    assert line.startswith(r"(42, '\x1b[2J')  ")
    assert lines("[7]") == []


def test_others_than_administrators_are_refused(cluster):
    """Keys are data."""
    done = top(cluster, user="shop")

    assert (done.returncode, done.stdout, "administrators" in done.stderr) == (1, "", True)


def test_terminal_is_renewed_until_ctrl_c(cluster):
    """The escape code in the key does not reach it."""
    ours, theirs = pty.openpty()
    arguments = [*KVORUM, "top", "--url", url_of(cluster, "ops", cluster.nodes)]
    environment = os.environ | {"TERM": "xterm", "COLUMNS": "200", "LINES": "30"}
    with subprocess.Popen(arguments, stdout=theirs, stderr=theirs, env=environment) as child:
        os.close(theirs)
        seen = b""
        try:
            while seen.count(KEY.encode()) < 2:
                seen += os.read(ours, 65536)
        finally:
            child.send_signal(signal.SIGINT)
    os.close(ours)

    assert (child.returncode, b"\x1b[2J" in seen) == (130, False)


def test_node_that_is_down_is_named_and_the_others_are_shown(cluster):
    """The exit code says that the table is not complete."""
    cluster.spare.kill()

    done = top(cluster)

    cluster.spare.start()
    wait_for(lambda: top(cluster).returncode == 0, "the node's return", cluster.nodes)
    assert (done.returncode, done.stdout.startswith("2 of 3 nodes"), "till.py@" in done.stdout) == (6, True, True)
    assert f"the clients of node {cluster.spare.node_id} are missing" in done.stderr


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("start_method", ["fork", "spawn"])
def test_worker_and_its_children_are_named_after_their_app(cluster, tmp_path, start_method):
    """The job opens a connection of the child."""
    (tmp_path / "errands.py").write_text(ERRANDS)
    url = url_of(cluster, "shop", cluster.nodes, "shop")
    arguments = [*KVORUM, "worker", "errands:app", "--concurrency", "1", "--start-method", start_method]
    with subprocess.Popen(arguments, cwd=tmp_path, env=os.environ | {"KVORUM_URL": url}) as worker:
        try:
            with kvorum.connect(url) as db:
                kvorum.Tasks(db).named("errands.count").enqueue().result(120)
            rows = json.loads(top(cluster, "-o", "json").stdout)["clients"]
        finally:
            worker.terminate()

    programs = {row["program"] for row in rows if row["user"] == "shop"}
    assert programs - {"till.py", program_name()} == {"kvorum worker errands:app"}
