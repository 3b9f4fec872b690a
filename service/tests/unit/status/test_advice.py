"""The form of the advised commands. `process/test_advice_works.py` runs them."""

import pytest

from kvorum.cli import check
from kvorum.cli.nodes import Node
from kvorum.cli.target import Target
from kvorum.config.load import Flags, load_settings
from kvorum.status.advice import Options, advise_on_damage
from kvorum_client import Tls, UnavailableError
from tests.support.command_lines import commands, complaint
from tests.unit.status.advised import advised_lines, in_runbooks, runs_elsewhere
from tests.unit.status.pages import page

CHANGES = {"member", "leader", "access"}
TLS = '[tls]\ncert_file = "tls.crt"\nkey_file = "tls.key"\n'


@pytest.mark.slow
@pytest.mark.parametrize("in_pods", [True, False])
def test_every_advised_command_parses(in_pods):
    """With all its arguments."""
    options = Options(("--ca-file", __file__), {n: f"db{n}:80" for n in range(3)})
    found = [words for line in advised_lines(in_pods=in_pods, options=options) for words in commands(line)]

    assert len(found) > 10
    assert [(words, said) for words in found if (said := complaint(words, whole=True))] == []


def test_pod_is_only_asked_about_itself_and_keeps_no_backup():
    """Another pod would ask for a token, and a pod's file system is read-only."""
    lines = [line for line in advised_lines(in_pods=True) if "save" in line or "rebuild" in line]

    assert len(lines) > 5
    for line in lines:
        node = line.partition("exec kv-")[2][0]
        there = f"kubectl -n data exec kv-{node} -c kvorum -- kvorum"
        save, rebuild = f"(set -C; {there} snapshot save - > node-{node}.snapshot)", f"{there} member rebuild {node}"
        assert line in {save, rebuild, f"{save} && {rebuild}"}


def test_command_outside_kubernetes_names_its_node_and_repeats_the_options():
    """Without an endpoint it would go to whatever listens at the default port."""
    lines = advised_lines(in_pods=False, options=Options(("--ca-file", "my ca.crt"), {1: "db1:80"}))
    changes = [words for line in lines for words in commands(line) if CHANGES & set(words)]

    assert "kvorum --ca-file 'my ca.crt' member rebuild 1 --endpoints db1:9190 --http-endpoints db1:80" in lines
    assert {"--endpoints" in words for words in changes} == {True}


def test_tls_with_the_cas_of_the_system_is_asked_for_by_a_url():
    """No option names a file then, and `--endpoints` alone would connect without TLS."""
    assert "kvorum member rebuild 1 --url kvorums://db1:9190" in advised_lines(in_pods=False, options=Options(()))


@pytest.mark.parametrize(
    ("settings", "line"),
    [
        (TLS + 'ca_file = "ca.crt"', "kvorum member rebuild 1 -e"),
        (TLS + 'ca_file = "ca.crt"\nrequired = true', "kvorum --ca-file FOLDER/ca.crt member rebuild 1 -e"),
        (TLS + "required = true", "kvorum member rebuild 1 --url kvorums://db1:9190"),
        ("[http]\nport = 80", "kvorum member rebuild 1 -e --http-endpoints db1:80"),
    ],
)
def test_node_advises_the_options_that_its_settings_require(settings, line, tmp_path, monkeypatch):
    """The CA's path is absolute, because the operator is in another directory."""
    monkeypatch.chdir(tmp_path)
    file = tmp_path / "node.toml"
    file.write_text(f'[deployment]\nreplica_endpoints = ["db0:9190", "db1:9190"]\n{settings}')
    loaded, _ = load_settings(config_file=file, environment={}, flags=Flags(node_id=1))

    advised = advise_on_damage(loaded).split("`")[1]

    assert advised.replace("--endpoints db1:9190", "-e").replace(str(tmp_path), "FOLDER") == line


async def test_check_without_a_leader_repeats_the_options(monkeypatch):
    """It lists the problems of the pages that it can read."""

    async def read_pages(_nodes):
        return {"db1:9190": page(1, leader_id=None, damage={"fault": "checksum"})}

    monkeypatch.setattr(check, "read_pages", read_pages)
    nodes = [Node("db1:9190", 1, (), UnavailableError("no answer"))]

    assert "`kvorum --ca-file ca.crt member rebuild 1" in await check._why_no_leader(Target(tls=Tls("ca.crt")), nodes)


def test_runbooks_save_no_backup_into_a_pod():
    """A pipe carries it out."""
    saves = [words for words in in_runbooks() if words[:2] == ["snapshot", "save"] and not runs_elsewhere(words)]

    assert {tuple(words[2:]) for words in saves} == {("-",)}
