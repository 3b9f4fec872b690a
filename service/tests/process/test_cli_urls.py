"""Commands on a real node: with --url, and beside KVORUM_URL."""

from __future__ import annotations

import asyncio
import socket

import pytest
from typer.testing import CliRunner

from kvorum.cli.commands import app
from tests.support.certificates import Authority
from tests.support.harness import Cluster


def run(*arguments, **environment):
    return CliRunner().invoke(app, [*map(str, arguments)], input=b"from stdin", env=environment)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """An open node that takes TLS too."""
    folder = tmp_path_factory.mktemp("urls")
    cluster = Cluster(folder, 1, Authority(folder / "tls").settings("127.0.0.1"))
    try:
        cluster.start()
        asyncio.run(cluster.settled())
        assert run("check", "-e", cluster.nodes[0].endpoint, "--timeout", 120).exit_code == 0
        yield cluster.nodes[0]
    finally:
        cluster.end()


def test_url_gives_nodes_certificates_and_token(node, tmp_path):
    """To commands over Thrift and over HTTP; the endpoints of the environment do not count beside it."""
    url = f"kvorums://{node.endpoint}/app?ca_file={node.folder}/tls/ca.crt"
    elsewhere = {"KVORUM_ENDPOINTS": "no endpoint", "KVORUM_HTTP_ENDPOINTS": "nor this"}
    (tmp_path / "token").write_text(run("access", "close", "--url", url).stdout, encoding="utf-16")
    try:
        assert "token" in run("lease", "list", "--url", url).stderr
        for command in ("status", "verify", "check", "lease list", "member list", "user list", "wal compact"):
            done = run(*command.split(), "--url", f"{url}&token_file={tmp_path}/token", **elsewhere)
            assert (done.exit_code, done.stderr) == (0, ""), command
        assert "certificate" in run("member", "list", "--url", f"kvorums://{node.endpoint}").stderr
    finally:
        assert run("access", "open", "-e", node.endpoint).exit_code == 0


@pytest.mark.parametrize("command", ["status", "range", "lease list", "leader show"])
def test_command_uses_the_variable_unless_a_flag_names_a_node(node, command):
    """And says nothing about it."""
    by_variable = run(*command.split(), KVORUM_URL=f"kvorum://{node.endpoint}/nothing")
    by_flag = run(*command.split(), "-e", node.endpoint, KVORUM_URL="no URL", KVORUM_HTTP_ENDPOINTS="no endpoint")
    assert [(done.exit_code, done.stderr) for done in (by_variable, by_flag)] == [(0, "")] * 2


def test_key_outside_of_every_program_ends_no_list(node):
    """It is named, and the keys behind it are shown."""
    url = f"kvorum://{node.endpoint}"
    assert run("set", "--hex", "0261", "00", "-e", node.endpoint).exit_code == 0  # a string without its end
    assert run("set", "zebra", "1", "--url", url).exit_code == 0
    listed = run("range", "--keys-only", "--url", url)

    assert (listed.exit_code, listed.stdout) == (1, "zebra\n")
    assert "key b'\\x02a' is none of a program" in listed.stderr


def test_checks_keep_their_names(node):
    """Scripts look for them by name."""
    names = {"member", "leader", "caught_up", "complete", "disk_space", "log_writable", "serving"}
    assert names <= node.page()["checks"].keys()
    assert "[+]complete ok" in node.http("/readyz?verbose")[1]


def test_leader_is_shown_although_the_http_port_is_not_the_usual_one(node, monkeypatch):
    """The client port knows the leader too. An HTTP port that was named must answer."""
    usual = run("leader", "show", "-e", node.endpoint).stdout
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        wrong = f"127.0.0.1:{closed.getsockname()[1]}"
        monkeypatch.setattr("kvorum.cli.http_ports.http_endpoint", lambda _: wrong)
        assert run("leader", "show", "-e", node.endpoint).stdout == usual != ""
        assert run("leader", "show", "-e", node.endpoint, "--http-endpoints", wrong).exit_code == 4
