"""The command line without a cluster: help, usage errors, and what an unreachable node looks like."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest
from typer.main import get_command
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum.cli.http_ports import http_endpoint
from kvorum.cli.verify import Verdict
from kvorum.testing import LocalCluster, find_free_ports
from tests.support import markdown

RUNNER = CliRunner()
ENCRYPT = Path(__file__).parents[4] / "docs/operations/encrypt.md"
COMMANDS = sorted(get_command(app).commands)  # type: ignore[attr-defined]


def run(*arguments: str):
    return RUNNER.invoke(app, arguments)


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS)
def test_help_of_every_command_is_there(command):
    """Each command explains itself, and the front page names it."""
    assert run(command, "--help").exit_code == 0
    assert command in run("--help").output


@pytest.mark.parametrize("command", ["get", "set", "delete", "range"])
def test_help_says_how_to_write_what_begins_with_a_dash(command):
    """Without -- it is taken for an option."""
    assert "Write --" in " ".join(run(command, "--help").output.replace("│", "").split())


def test_version_is_the_packages_own():
    """One version everywhere."""
    assert kvorum.__version__ == run("version").output.strip()


@pytest.mark.parametrize(
    "arguments",
    [
        ("get",),
        ("get", "--hex", "xyz"),
        ("get", "--hex", "--base64", "00"),
        ("get", "k", "--endpoints", "two..dots:9090"),
        ("set", "k"),
        ("get", "k", "--endpoints", "nowhere"),
        ("get", "k", "--endpoints", "http://localhost:9090"),
        ("get", "k", "--endpoints", "localhost:9090 localhost:9091"),
        ("get", "k", "--endpoints", ","),
        ("status", "-o", "yaml"),
        ("range", "--limit", "-1"),
        ("verify", "-e", "a:2000,b:2000", "--http-endpoints", "a:1000"),
        ("member", "add", "two..dots:9090"),
        ("wal", "inspect", "/does/not/exist"),
        ("snapshot", "save", "/dev"),
        ("snapshot", "status", "/dev"),
        ("frobnicate",),
    ],
)
def test_usage_that_is_wrong_exits_with_2(arguments):
    """A wrong command line is told apart from a failed command."""
    assert run(*arguments).exit_code == 2


def test_get_unreachable_node_exits_with_4_and_names_it():
    """A failure names the node and comes within the given time."""
    (port,) = find_free_ports(1)
    result = run("get", "k", "--endpoints", f"127.0.0.1:{port}", "--timeout", "0.3")

    assert result.exit_code == 4
    assert f"127.0.0.1:{port}" in result.stderr


def test_status_unreachable_node_is_shown_and_exits_with_4():
    """A node that is down is a row of the table, and without a leader the exit code says so."""
    (port,) = find_free_ports(1)
    shown = run("status", "--endpoints", f"127.0.0.1:{port}")
    document = run("status", "--endpoints", f"127.0.0.1:{port}", "-o", "json")

    assert shown.exit_code == document.exit_code == 4
    assert "unreachable" in shown.output
    assert "no leader" in shown.output
    answer = json.loads(document.stdout)
    assert answer["leader"] is None
    assert answer["nodes"][0]["reachable"] is False


def test_check_config_says_what_a_node_would_be(tmp_path):
    """A good file: who the node is and its ports."""
    file = tmp_path / "kvorum.toml"
    file.write_text('[deployment]\nreplica_endpoints = ["a:9090", "b:9090", "c:9090"]\n')

    result = run("check-config", "--config", str(file), "--node-id", "2", "--listen", "*")

    assert result.exit_code == 0
    assert "good: node 2 at c:9090, ports client 9090, peer 7090, http 8090" in result.output
    assert "others call it at c." in run("check-config", "--config", str(file), "--node-id", "2").stderr
    file.write_text(f'[database]\nbase_path = "{file}"\n')
    unusable = run("check-config", "--config", str(file))
    assert unusable.exit_code == 1
    assert f"{file} is not a directory; set [database] base_path to one" in unusable.stderr


@pytest.mark.slow
def test_check_config_reads_certificates_as_the_docs_make_them(tmp_path):
    """A certificate for another host is a warning; one that has only a common name is refused."""
    commands = markdown.code(ENCRYPT.read_text(encoding="utf-8"), "sh")[0]
    subprocess.run(["sh", "-ec", commands], cwd=tmp_path, check=True, capture_output=True)
    file = tmp_path / "kvorum.toml"
    file.write_text(
        '[deployment]\nreplica_endpoints = ["node0.example:9090", "b:9090"]\nlisten = "*"\n'
        f'[database]\nbase_path = "{tmp_path}/data"\n'
        f'[tls]\ncert_file = "{tmp_path}/tls.crt"\nkey_file = "{tmp_path}/tls.key"\nca_file = "{tmp_path}/ca.crt"\n'
    )
    good, other = (run("check-config", "--config", str(file), "--node-id", node) for node in "01")
    assert "warning" not in good.output
    assert "tls.crt is not valid for b: other nodes can't call this one with TLS" in other.output

    without_names = commands.replace(" -extfile names", "")
    subprocess.run(["sh", "-ec", without_names], cwd=tmp_path, check=True, capture_output=True)
    refused = run("check-config", "--config", str(file), "--node-id", "0")
    assert refused.exit_code == 1
    assert "tls.crt names no host: the names of nodes must be in its subjectAltName" in refused.stderr


def test_commands_that_read_make_no_database(tmp_path):
    """A typing error in the URL of a directory is an error."""
    url = f"file:{tmp_path}/typo"
    for command in (("get", "k"), ("range",), ("watch",)):
        result = run(*command, "--url", url)
        assert (result.exit_code, result.stderr) == (1, f"kvorum: there is no database in {tmp_path}/typo\n")
    assert not (tmp_path / "typo").exists()


def test_grant_refuses_a_url():
    """Its host would be taken for a part of the database."""
    result = run("grant", "shop", "write", "kvorum://localhost/shop/eu")
    assert (result.exit_code, result.stderr) == (2, "kvorum: leave out the host: shop/eu\n")


def test_check_config_bad_value_exits_with_1_and_names_file_key_and_choice(tmp_path):
    """A bad value is an error before anything is started."""
    file = tmp_path / "kvorum.toml"
    file.write_text('[reads]\nconsistency_level = "sometimes"\n')

    result = run("check-config", "--config", str(file))

    assert result.exit_code == 1
    assert f'{file}: [reads] consistency_level = "sometimes" is not allowed; it must be one of' in result.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("serve", "--log-dir", "FILE"),
        ("serve", "--log-dir", "FILE/logs"),
        ("serve", "--config", "DIRECTORY"),
        ("check-config", "--config", "DIRECTORY"),
        ("snapshot", "save", "FILE/backup", "--from-directory", "DIRECTORY"),
        ("snapshot", "status", "FILE"),
        ("snapshot", "restore", "FILE", "--db-path", "FILE/data"),
    ],
    ids=" ".join,
)
def test_file_where_a_directory_belongs_is_one_line(arguments, tmp_path, monkeypatch):
    """Whatever cannot be read or written is named, without a traceback."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "FILE").touch()
    (tmp_path / "DIRECTORY").mkdir()
    result = run(*arguments)

    assert result.exit_code == 1
    assert result.stderr.startswith("kvorum: ")
    assert result.stderr.count("\n") == 1
    assert "FILE" in result.stderr or "DIRECTORY" in result.stderr


def test_snapshot_save_replaces_no_device(tmp_path):
    """With --force, and as root, /dev/full became a regular file; a pipe stands for it here."""
    os.mkfifo(tmp_path / "pipe")
    result = run("snapshot", "save", str(tmp_path / "pipe"), "--force")

    assert result.exit_code == 2
    assert "is no regular file" in result.stderr


def test_wal_inspect_directory_without_segments_exits_with_1(tmp_path):
    """An empty directory is not mistaken for a log, and the right one is suggested."""
    (tmp_path / "log").mkdir()
    result = run("wal", "inspect", str(tmp_path))

    assert result.exit_code == 1
    assert "did you mean" in result.stderr


def test_local_cluster_ports_are_distinct_with_their_neighbours(tmp_path):
    """Client, peer and HTTP ports of all nodes differ."""
    cluster = LocalCluster(tmp_path)
    ports = [port for node in cluster.nodes for port in (node.port, node.port - 1000, node.port - 2000)]

    assert len(set(ports)) == 9
    assert all(f'"127.0.0.1:{node.port}"' in cluster.config.read_text() for node in cluster.nodes)


def test_verdict_one_different_hash_is_not_equal():
    """Equality means every node."""
    assert Verdict(5, {"a": "x", "b": "x"}).equal
    assert not Verdict(5, {"a": "x", "b": "y"}).equal


def test_http_endpoint_of_an_ipv6_address_keeps_its_brackets():
    """Without them, the endpoint would be refused when it is dialled."""
    assert http_endpoint("[::1]:9090") == "[::1]:8090"
