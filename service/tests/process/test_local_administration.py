"""Who administers without a token: a command on the node's machine, and on a closed cluster nobody else."""

from __future__ import annotations

import asyncio
import json
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext
from http.client import HTTPConnection

import pytest
from typer.testing import CliRunner

from kvorum.admin.client import NodeConnection
from kvorum.cli.commands import app
from kvorum.config.endpoints import local_socket
from kvorum.observe.admin import ACTIONS
from tests.support.certificates import Authority
from tests.support.harness import Cluster
from tests.support.tunnel import tunnel
from tests.support.waiting import eventually

GUARDED = [
    ("GET", "/snapshot"),
    ("GET", "/snapshot?stale=true"),
    ("GET", "/admin/accounts"),
    *(("POST", path) for path in ACTIONS),
]


def run(*arguments, **environment):
    return CliRunner().invoke(app, [*map(str, arguments)], env={"KVORUM_TLS__CA_FILE": None} | environment)


def ask(port, method, path):
    """Status of a request from a loopback address, without a token."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path, "{}" if method == "POST" else None, {"Content-Type": "application/json"})
        response = connection.getresponse()
        response.read()
        return response.status


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """A node that was formed closed, its CA file, and the token of an administrator made as the manual says."""
    folder = tmp_path_factory.mktemp("closed")
    authority = Authority(folder / "tls")
    cluster = Cluster(folder, 1, "[cluster]\nform_closed = true\n" + authority.settings("127.0.0.1"))
    node = cluster.nodes[0]
    try:
        cluster.start()
        asyncio.run(cluster.settled())
        assert run("check", "-e", node.endpoint, "--timeout", 120).exit_code == 1  # it leads, and refuses the write
        token = run("user", "add", "ops", "-e", node.endpoint).stdout.strip()
        assert run("grant", "ops", "admin", "-e", node.endpoint).stdout == "OK\n"
        yield node, authority.file, token
    finally:
        cluster.end()


def test_address_makes_no_administrator(closed):
    """Every guarded path wants a token, although the request comes from the node's own address."""
    node, _, _ = closed
    assert {request: ask(node.port - 1000, *request) for request in GUARDED} == dict.fromkeys(GUARDED, 401)


needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")


@contextmanager
def another_user():
    os.seteuid(65534)
    try:
        yield
    finally:
        os.seteuid(0)


def ask_as_another_user(node, method, path, **headers):
    """Status of a request on the node's Unix socket."""
    with closing(HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        with another_user():
            connection.sock.connect(local_socket(node.port - 1000))
        connection.request(method, path, "{}" if method == "POST" else None, headers)
        return connection.getresponse().status


@needs_root
def test_socket_serves_another_user_only_with_a_token(closed):
    """The kernel tells the node who has connected."""
    node, _, token = closed

    assert {request: ask_as_another_user(node, *request) for request in GUARDED} == dict.fromkeys(GUARDED, 401)
    assert ask_as_another_user(node, "GET", "/admin/accounts", Authorization=f"Bearer {token}") == 200


@needs_root
async def test_socket_of_an_open_cluster_serves_another_user_as_loopback_does(make_cluster):
    """A backup job of another user needs no token there, and what a proxy passes on is refused."""
    node = await make_cluster(1).serve()

    assert await asyncio.to_thread(ask_as_another_user, node, "GET", "/snapshot") == 200
    assert await asyncio.to_thread(ask_as_another_user, node, "GET", "/snapshot", Via="1.1 proxy") == 403


@needs_root
def test_command_of_another_user_stays_on_tcp(closed):
    """There an open cluster serves it, and a closed one asks for its token."""
    node, _, _ = closed
    families = []
    for user in (nullcontext, another_user):
        with closing(NodeConnection(node.http_endpoint, 60, None)) as connection, user():
            connection.connect()
            families.append(connection.sock.family)

    assert families == [socket.AF_UNIX, socket.AF_INET]


def test_token_is_not_sent_to_whoever_has_the_name_of_a_socket(closed):
    """No node has the socket of a tunnel's port, so any user of the machine can take that name."""
    node, _, token = closed
    with tunnel(node.port - 1000) as (port, _), socket.socket(socket.AF_UNIX) as stranger, ThreadPoolExecutor() as pool:
        stranger.bind(local_socket(port))
        stranger.listen()
        stranger.settimeout(60)

        def ask_for_a_token():
            with stranger.accept()[0] as caller, closing(HTTPConnection("127.0.0.1", node.port - 1000)) as relay:
                relay.connect()
                relay.sock.sendall(caller.recv(65536))
                caller.sendall(relay.sock.makefile("rb").read())

        asked = pool.submit(ask_for_a_token)
        done = run("access", "show", "-e", node.endpoint, "--http-endpoints", f"127.0.0.1:{port}", KVORUM_TOKEN=token)
        asked.result()

    assert done.exit_code == 0, done.stderr


@pytest.mark.parametrize("encrypted", [False, True])
def test_command_on_the_machine_needs_no_token(closed, tmp_path, encrypted):
    """Nor does a token without rights in its environment get in the way."""
    node, ca_file, _ = closed
    before = ["--ca-file", ca_file] if encrypted else []
    done = run(*before, "snapshot", "save", tmp_path / "all", "-e", node.endpoint, KVORUM_TOKEN="kvorum_of_nobody")

    assert done.exit_code == 0, done.stderr
    assert run("snapshot", "status", tmp_path / "all").exit_code == 0


@pytest.mark.parametrize("encrypted", [False, True])
def test_command_behind_a_tunnel_needs_a_token(closed, encrypted):
    """The tunnel learns nothing that would help, though the command runs on the node's machine."""
    node, ca_file, token = closed
    with tunnel(node.port - 1000) as (port, heard):
        command = [*(["--ca-file", ca_file] if encrypted else []), "access", "show", "-o", "json"]
        command += ["-e", node.endpoint, "--http-endpoints", f"127.0.0.1:{port}"]
        refused = run(*command)
        if not encrypted:
            names = [line.partition(b":")[0] for line in heard.splitlines()[1:] if line]
            assert names == [b"Host", b"Accept-Encoding", b"Connection"]
        served = run(*command, KVORUM_TOKEN=token)

    assert refused.exit_code == 1
    assert "KVORUM_TOKEN_FILE" in refused.stderr
    assert json.loads(served.stdout)["closed"] is True


async def test_node_that_may_have_missed_the_closing_serves_no_address(make_cluster, tmp_path):
    """While the cluster is open, addresses count: on a follower that no client has asked, and on one left alone."""
    cluster = make_cluster(
        3, "[consensus]\nelection_timeout_ms = 500\n[cluster]\nleader_discovery_timeout_ms = 2000", patient=False
    )
    leader = await cluster.serve()
    left, other = await cluster.followers()

    async def status(method, path):
        return await asyncio.to_thread(ask, left.port - 1000, method, path)

    async def compacts():
        return await status("POST", "/admin/log/compact") == 200

    await eventually(compacts, "the follower has its log")
    assert await status("GET", "/snapshot") == 200
    other.pause()
    leader.pause()
    assert await status("GET", "/snapshot?stale=true") == 200
    leader.resume()
    other.resume()
    await cluster.ready()

    assert (await asyncio.to_thread(run, "access", "close", "-e", left.endpoint)).exit_code == 0
    cluster.kill()
    left.start()
    await eventually(left.accepts, "it listens")
    assert await status("GET", "/snapshot?stale=true") in {401, 503}
    saved = await asyncio.to_thread(run, "snapshot", "save", tmp_path / "all", "--stale", "-e", left.endpoint)
    assert saved.exit_code == 0, saved.stderr
