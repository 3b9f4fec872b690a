"""These tests need Go and Node.js, so only `make languages` runs them."""

import json
import secrets
import select
import shutil
import socket
import socketserver
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress
from itertools import cycle
from pathlib import Path
from urllib.parse import quote

import pytest

import kvorum
from kvorum.testing import Certificates, LocalCluster, Process
from tests.support.forked_nodes import forked_nodes
from tests.support.tools import require
from tests.support.waiting import PATIENCE_S

__all__ = ["forked_nodes"]

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
USERS = '[users.shop]\ntoken_files = ["token"]\ngrants = [{rights = ["read", "write"], subspace = "shop"}]\n'


@pytest.fixture(scope="session")
def built(tmp_path_factory):
    """A copy of the examples with their stubs, their libraries and the drivers."""
    require("thrift", "go", "node", "npm")
    folder = shutil.copytree(ROOT / "docs/languages", tmp_path_factory.mktemp("built") / "languages")
    (folder / "go/driver").mkdir()
    shutil.copy(HERE / "driver.go", folder / "go/driver")
    shutil.copy(HERE / "driver.js", folder / "node")
    shutil.copy(HERE / "more_tasks.py", folder)
    shutil.copy(ROOT / "client/kvorum_idl/kvstore.thrift", folder)
    for language, command in [
        ("go", "thrift --gen go:skip_remote -out . ../kvstore.thrift"),
        ("go", "go mod download || { sleep 10; go mod download; }"),  # npm repeats a failed download by itself
        # Without optimisation, the standard library compiles sooner.
        ("go", "CGO_ENABLED=0 go build -trimpath -buildvcs=false -gcflags='all=-N -l -dwarf=false' -o bin/ . ./driver"),
        ("node", "thrift --gen js:node,es6 ../kvstore.thrift"),
        ("node", "npm ci --no-audit --no-fund --ignore-scripts --prefer-offline"),
    ]:
        subprocess.run(command, shell=True, cwd=folder / language, check=True)
    return folder


def pytest_itemcollected(item):
    """The first test also compiles Go's standard library."""
    item.add_marker(pytest.mark.timeout(900))


@pytest.fixture(scope="session")
def cluster(tmp_path_factory, built):
    """Closed and encrypted, as the chart installs it."""
    folder = tmp_path_factory.mktemp("cluster")
    (folder / "token").write_text(secrets.token_hex(32) + "\n")
    (folder / "users.toml").write_text(USERS)
    settings = f'[cluster]\nform_closed = true\n[access]\nfile = "{folder}/users.toml"\n'
    with LocalCluster(folder, settings=settings, certificates=Certificates(folder / "tls")) as nodes:
        yield nodes


@pytest.fixture
def url(cluster):
    """Of the subspace, once all three nodes run."""
    cluster.start()
    cluster.leader(PATIENCE_S)
    token = quote(str(cluster.directory / "token"))
    return cluster.url.replace("?", f"/shop?timeout={PATIENCE_S}&token_file={token}&")


@pytest.fixture
def db(url):
    with kvorum.connect(url) as database:
        database.clear()
        yield database


@pytest.fixture
def worker(built, db, url, tmp_path):
    process = Process(
        [sys.executable, "-m", "kvorum"], ["worker", "more_tasks:app", "--concurrency=1"], tmp_path / "log"
    )
    process.cwd, process.environment = built, {"KVORUM_URL": url}
    process.start()
    yield
    process.stop()
    sys.stdout.write(process.text)


@pytest.fixture(params=["go", "node"])
def language(request):
    return request.param


class Driver(subprocess.Popen):
    """A process of driver.go or driver.js. An error there is a RuntimeError here."""

    def send(self, do, *key, **fields):
        self.stdin.write(json.dumps({"do": do, "key": key, **fields}).encode() + b"\n")

    def receive(self):
        assert select.select([self.stdout], [], [], 2 * PATIENCE_S)[0], f"{self.args} does not answer"
        answer = json.loads(self.stdout.readline())
        if "error" in answer:
            raise RuntimeError(answer["error"])
        return answer.get("value")

    def __call__(self, do, *key, **fields):
        self.send(do, *key, **fields)
        return self.receive()


@pytest.fixture
def start(built, cluster, db):
    """Starts a language's driver."""
    programs = {"go": [built / "go/bin/driver"], "node": ["node", built / "node/driver.js"]}

    def started(language, addresses=cluster.endpoints, **changes):
        files = {"ca": cluster.certificates.ca, "token": cluster.directory / "token"}
        arguments = files | {"timeout": PATIENCE_S, "subspace": "shop"} | changes
        command = [*programs[language], ",".join(addresses), *map(str, arguments.values())]
        driver = stack.enter_context(Driver(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))
        stack.callback(driver.kill)
        return driver

    with ExitStack() as stack:
        yield started


class Service(socketserver.ThreadingTCPServer):
    """One address that gives each connection to the next node, as a Kubernetes Service does."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, ports):
        super().__init__(("127.0.0.1", 0), None)
        self.addresses = [f"127.0.0.1:{self.server_address[1]}"]
        self.ports = cycle(ports)
        self.accepts = True
        self.answered = set()

    def lose_replies(self):
        """The open connections still deliver requests, but no replies."""
        self.answered.clear()

    def verify_request(self, request, client_address):
        return self.accepts

    def finish_request(self, request, client_address):
        self.answered.add(request)
        with suppress(OSError), socket.create_connection(("127.0.0.1", next(self.ports))) as node:
            while data := (side := select.select([request, node], [], [])[0][0]).recv(65536):
                if side is request:
                    node.sendall(data)
                elif request in self.answered:
                    request.sendall(data)


@pytest.fixture
def service(cluster):
    with Service([node.port for node in cluster.nodes]) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server
        server.shutdown()
