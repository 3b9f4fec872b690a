"""What commands do with an empty option, which a shell passes for a variable that is not set."""

from __future__ import annotations

import shlex

import pytest
from typer.main import get_command
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app


def parse(line):
    """Read a command line, without running the command."""
    parser, words = get_command(app), shlex.split(line)
    while hasattr(parser, "commands"):
        parser = parser.commands[words.pop(0)]
    parser.make_context(parser.name, words, **app.info.context_settings)  # the parser keeps its first names of --help


@pytest.mark.slow
def test_empty_url_leaves_the_database_of_the_variable_alone(tmp_path):
    """Only a command whose default is the variable opens that database."""
    url = f"file:{tmp_path}"
    runner = CliRunner(env={"KVORUM_URL": url})
    with kvorum.connect(url) as db:
        db.set(("cart", 1), "tea")
        kvorum.Queue(db, "mails").put("hello")

    refused = runner.invoke(app, ["delete", "--url", "", "--prefix", "cart"])
    listed = runner.invoke(app, ["queue", "list", "--url", ""])

    assert (refused.exit_code, refused.stdout) == (2, "")
    assert "mails" in listed.stdout
    assert listed.stderr == "kvorum: --url is empty, so the command uses KVORUM_URL\n"
    with kvorum.connect(url) as db:
        assert db.get(("cart", 1)) == "tea"


@pytest.mark.parametrize(
    "line", ["set a b -u ''", "import f --url=", "member remove 1 --url=", "lease list --url=", "space --url kvorum+"]
)
def test_empty_url_is_refused(line, capsys):
    """In each kind of command that ignores the variable."""
    with pytest.raises(SystemExit, match="2"):
        parse(line)
    assert "--url is empty" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "effect"),
    [
        ("lock name --url {} -- true ''", "uses KVORUM_URL"),
        ("console {}", "uses KVORUM_URL"),
        ("import f --url memory: --subspace {}", "the whole path of --url"),
        ("import f --url memory: --family {}", "the family of the export"),
        ("delete key -f {}", "the default family"),
        ("grant ana write --prefix {}", "covers all keys"),
        ("serve -d {}", "working directory"),
        ("wal repair {}", "working directory"),
    ],
)
def test_empty_value_with_a_meaning_is_explained(line, effect, capsys, monkeypatch):
    """Another value gets no warning, even if it names the same directory."""
    monkeypatch.setenv("KVORUM_URL", "memory:")
    parse(line.format("."))
    assert capsys.readouterr().err == ""
    parse(line.format("''"))
    assert effect in capsys.readouterr().err


@pytest.mark.parametrize(
    ("endpoints", "options", "warning"),
    [
        ("", "", "KVORUM_ENDPOINTS is empty, so it counts as localhost:9090"),
        ("", "-e live:9090", ""),
        ("", "--url kvorum://staging", ""),
        ("live:9090", "-e staging:9090", "still go to KVORUM_HTTP_ENDPOINTS"),
        ("live:9090", "-e staging:9090 --http-endpoints staging:80", ""),
        ("live:9090", "", ""),
    ],
)
def test_variable_that_may_lead_elsewhere_is_named(endpoints, options, warning, capsys, monkeypatch):
    """Unless an option overrides the variable."""
    monkeypatch.setenv("KVORUM_ENDPOINTS", endpoints)
    monkeypatch.setenv("KVORUM_HTTP_ENDPOINTS", "live:80")
    parse(f"member remove 1 {options}")
    said = capsys.readouterr().err
    assert warning in said
    assert bool(said) == bool(warning)
