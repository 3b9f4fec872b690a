"""A command acts where it was told to: empty values, -h among other words, and flags beside variables."""

from __future__ import annotations

import shlex

import pytest
from typer.main import get_command
from typer.testing import CliRunner

import kvorum
from kvorum.backup.destination import Destination
from kvorum.backup.folders import PlaceError
from kvorum.cli.commands import app
from kvorum.cli.http_ports import http_endpoints
from kvorum.cli.target import Target


def run(line, **environment):
    return CliRunner().invoke(app, shlex.split(line), env=environment)


@pytest.fixture
def target_of(monkeypatch):
    """What a command would talk to. The command ends before it asks a node."""
    for name in ("CA", "CERT", "KEY"):
        monkeypatch.setenv(f"KVORUM_TLS__{name}_FILE", "")  # the flags set these, so they must be put back
        monkeypatch.delenv(f"KVORUM_TLS__{name}_FILE")

    def read(line, **environment):
        found = []

        def stop(target):
            found.append(target)
            raise SystemExit

        monkeypatch.setattr(Target, "__init__", lambda target, **fields: (made(target, **fields), stop(target)))
        ended = run(line, **environment)
        return found[0] if found else ended.stderr

    made = Target.__init__
    return read


def commands(parser, words=()):
    if not hasattr(parser, "commands"):
        yield words, parser
    for name, inner in getattr(parser, "commands", {}).items():
        yield from commands(inner, (*words, name))


def test_every_option_of_every_command_refuses_an_empty_value(capsys):
    """Also those that are added later. Only the line is read; no command runs."""
    tried = 0
    for words, parser in commands(get_command(app)):
        for option in (each for each in parser.params if each.param_type_name == "option" and not each.is_flag):
            line = [option.opts[0], *[""] * option.nargs, *(["name", "--", "true"] if words == ("lock",) else [])]
            with pytest.raises(SystemExit, match="2"):
                parser.make_context(parser.name, line, **app.info.context_settings)
            assert f"{option.opts[0]} is empty" in capsys.readouterr().err, words
            tried += 1
    assert tried > 200


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("--ca-file '' version", "--ca-file is empty"),
        ("console ''", "URL is empty"),
        ("wal inspect ''", "DIRECTORY is empty"),
        ("snapshot list ''", "PREFIX is empty"),
        ("delete --range '' z", "--range is empty"),
        ("space --url kvorum+", "an empty one"),
        ("import f --url memory: --subspace /", "has no name"),
        ("lock n -- ''", "the command after -- is empty"),
    ],
)
def test_empty_place_is_refused(line, said):
    """KVORUM_URL does not take its place."""
    refused = run(line, KVORUM_URL="memory:")
    assert (refused.exit_code, said in refused.stderr) == (2, True), refused.stderr


@pytest.mark.parametrize(
    ("line", "variable"),
    [
        ("set a b", "KVORUM_URL"),
        ("member remove 1", "KVORUM_ENDPOINTS"),
        ("set a b -e 127.0.0.1:1", "KVORUM_TLS__CA_FILE"),
        ("snapshot save b/ --from-directory d", "KVORUM_ENCRYPT_TO"),
        ("archive b -e 127.0.0.1:1", "KVORUM_ENCRYPT_TO"),
    ],
)
def test_empty_variable_is_refused(line, variable, tmp_path, monkeypatch):
    """Its default would be another database, or no encryption."""
    monkeypatch.chdir(tmp_path)
    refused = run(line, **{variable: ""})
    assert (refused.exit_code, refused.stderr) == (2, f"kvorum: {variable} is empty. Give it a value, or unset it\n")


@pytest.mark.parametrize(
    "line",
    [
        "lock nightly pg_dump -h db",
        "lock nightly pg_dump --help",
        "lock nightly git log -h -- file",
        "lock nightly -h db -- true",
        "set -h db key value",
        "set option -h",
        "-h db set key value",
        "tasks -h db purge default waiting",
    ],
)
def test_help_does_not_take_the_place_of_a_command(line):
    """A script would see exit code 0."""
    refused = run(line, KVORUM_URL="memory:")
    assert (refused.exit_code, refused.stdout) == (2, "")


@pytest.mark.parametrize("line", ["-h", "lock -h", "lock nightly --help", "set key --help", "tasks purge -h"])
def test_help_is_given_to_whoever_asks_for_it(line):
    """With -h alone, or with --help."""
    shown = run(line)
    assert (shown.exit_code, "Usage" in shown.stdout) == (0, True)


LIVE = {"KVORUM_ENDPOINTS": "live:9090", "KVORUM_HTTP_ENDPOINTS": "live:80"}


@pytest.mark.parametrize(
    ("options", "environment", "http"),
    [
        ("", LIVE, "live:80"),
        ("", {"KVORUM_HTTP_ENDPOINTS": "live:80"}, "live:80"),
        ("", LIVE | {"KVORUM_URL": "kvorum://live,other/shop"}, "live:80"),
        ("", {"KVORUM_HTTP_ENDPOINTS": "live:80", "KVORUM_URL": "kvorum://staging"}, "staging:8090"),
        ("-e staging:9090", LIVE | {"KVORUM_URL": "kvorum://live"}, "staging:8090"),
        ("-e staging:9090", {"KVORUM_ENDPOINTS": "", "KVORUM_URL": ""}, "staging:8090"),
        ("-u kvorum://staging", LIVE | {"KVORUM_URL": "kvorum://live"}, "staging:8090"),
        ("--http-endpoints staging:80", LIVE, "staging:80"),
    ],
)
def test_flag_wins_over_every_variable(options, environment, http, target_of):
    """The HTTP ports of the environment belong to its endpoints."""
    target = target_of(f"access open {options}", **environment)
    assert http_endpoints(target.endpoints, target.http_endpoints) == [http]


@pytest.mark.parametrize("line", ["export --backup b/", "snapshot save b/ --from-directory d"])
def test_other_source_wins_over_the_url_of_the_environment(line, target_of):
    """The command does not complain of two sources."""
    assert target_of(line, KVORUM_URL="file:./data").address is None


def test_flag_of_a_certificate_wins_over_the_url(target_of):
    """The other files stay those of the URL."""
    tls = target_of("--ca-file /flag status", KVORUM_URL="kvorums://a?ca_file=/url&cert_file=/own").tls
    assert (tls.ca_file, tls.cert_file) == ("/flag", "/own")


@pytest.mark.parametrize(
    ("line", "environment", "said"),
    [
        ("set a b -u kvorum://a -e b:1", {}, "not both"),
        ("set a b", LIVE | {"KVORUM_URL": "kvorum://staging"}, "name different nodes"),
        ("--ca-file /flag status", {"KVORUM_URL": "kvorum://a"}, "Write kvorums://"),
    ],
)
def test_two_targets_are_refused(line, environment, said, target_of):
    """Neither of them is guessed."""
    assert said in target_of(line, **environment)


@pytest.mark.slow
def test_key_commands_reach_the_program_s_keys_through_the_variable(tmp_path):
    """An empty key or value is data."""
    url = f"file:{tmp_path}"
    with kvorum.connect(url) as db:
        assert [run(line, KVORUM_URL=url).exit_code for line in ("set open true", "set '' ''")] == [0, 0]
        assert dict(db.items()) == {"open": True, "": ""}
        assert run("get open", KVORUM_URL=url).stdout == "true\n"
        assert run("range", KVORUM_URL=url).stdout == "('',)\t\nopen\ttrue\n"


@pytest.mark.parametrize("nodes", ["--endpoints db:1", "--url kvorum://db:1"])
def test_certificate_is_not_dropped_for_a_plain_connection(nodes, target_of):
    """Whoever names a certificate expects TLS."""
    assert "--cert-file asks for TLS" in target_of(f"--cert-file c --key-file k set a b {nodes}")


@pytest.mark.parametrize("command", ["snapshot save", "archive"])
@pytest.mark.parametrize("place", ["$BACKUPS/", "old/${APP}/", "%DATA%/x/", "{app}/", "~/backups/", " backups/"])
def test_backups_go_to_no_directory_that_a_shell_should_have_expanded(command, place, tmp_path, monkeypatch):
    """Nobody would look for them there. A directory that exists may have backups already."""
    monkeypatch.chdir(tmp_path)
    refused = run(f"{command} '{place}' -e 127.0.0.1:1")
    assert (refused.exit_code, "create the directory first" in refused.stderr) == (2, True), refused.stderr
    assert not [*tmp_path.iterdir()]
    (tmp_path / place).mkdir(parents=True)
    assert Destination(place).folder.path.resolve() == tmp_path / place


@pytest.mark.parametrize("place", ["s3://b/$ENV/", "s3://b/%ENV%/daily/", "s3://b/a/${DAY}.zst", "shop-$(date).zst"])
def test_backups_get_no_prefix_or_name_with_a_variable(place):
    """All environments, or all days, would share it. The store is not asked."""
    with pytest.raises(PlaceError, match="a variable that was not replaced"):
        Destination(place, environment={"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"})


@pytest.mark.parametrize("line", ["set a b -e 127.0.0.1:1", "access open -u kvorums://127.0.0.1:1"])
@pytest.mark.parametrize(
    "name", ["KVORUM_TLS__CAFILE", "KVORUM_TSL__CA_FILE", "KVORUM_TLS_CA_FILE", "KVORUM_CA_FILE", "kvorum_tls__ca_file"]
)
def test_misspelt_variable_is_refused(line, name, target_of):
    """The command would connect in plain text, or trust other CAs."""
    assert f"unknown environment variable {name}" in target_of(line, **{name: "ca.crt"})


def test_command_runs_among_the_variables_of_a_node_and_a_program(target_of):
    """As in a pod, where Kubernetes adds those of a Service called kvorum-tls."""
    others = {"KVORUM_HTTP__PORT": "80", "KVORUM_TLS_SERVICE_HOST": "10.0.0.1", "KVORUM_LOG_LEVEL": "debug"}
    assert target_of("status", KVORUM_TLS__CA_FILE="/ca", **others).tls.ca_file == "/ca"
