"""What people give to commands: values from files, grants from other stores' habits, URLs and variables."""

from __future__ import annotations

import json
import math
from datetime import date
from decimal import Decimal

import pytest
from typer.main import get_command
from typer.testing import CliRunner

import kvorum
from kvorum.cli.access import check_place
from kvorum.cli.commands import app
from kvorum.cli.notation import read_json
from kvorum.cli.output import read_endpoints
from kvorum.cli.target import tls_of_environment
from kvorum.core.errors import StartupError
from kvorum.security.certificates import Credentials, Files
from tests.support.certificates import Authority


def run(*arguments, stdin=None, **environment):
    return CliRunner().invoke(app, arguments, input=stdin, env=environment)


@pytest.mark.slow
def test_json_file_is_json_in_any_encoding(tmp_path):
    """It is not stored as a string that begins with a byte order mark."""
    url, encodings = f"file:{tmp_path}", ["utf-16", "utf-16-be", "utf-8-sig"]
    for encoding in encodings:
        assert run("set", "--url", url, encoding, "-", stdin='{"to": "Zoë"}\r\n'.encode(encoding)).exit_code == 0
    refused = run("set", "--url", url, "old", "-", stdin='{"to": "Zoë"}'.encode("cp1252"))

    assert (refused.exit_code, refused.stderr) == (2, "kvorum: line 1 is not UTF-8 (byte 0xeb); save it as UTF-8\n")
    with kvorum.connect(url) as db:
        assert list(db.items()) == [(encoding, {"to": "Zoë"}) for encoding in encodings]


@pytest.mark.slow
@pytest.mark.parametrize("codec", ["json", "cbor", "str"])
def test_piped_copy_has_the_same_value(codec, tmp_path):
    """A file of several lines keeps its last line break."""
    url = f"file:{tmp_path}?values={codec}"
    with kvorum.connect(url) as db:
        for value in ("db.example", "", "-", " a ", "line\n", "two\nlines", "5", "1.10", "<python 1>"):
            db.set("old", value)
            assert run("set", "-u", url, "new", "-", stdin=run("get", "-u", url, "old").stdout_bytes).exit_code == 0
            assert db.get("new") == value
        run("set", "-u", url, "file", "-", stdin="a\nb\n")
        assert db.get("file") == "a\nb\n"


@pytest.mark.slow
def test_type_that_json_lacks_is_not_copied_as_a_string(tmp_path):
    """What get and range print of it is refused, and the way that the refusal names keeps the value."""
    url, raw = f"file:{tmp_path}?values=cbor", f"file:{tmp_path}?values=bytes"
    with kvorum.connect(url) as db:
        for value in (b"x", math.nan, {1: 2}, [{"on": date(2030, 1, 1)}], {1}, Decimal(1)):
            db.set("old", value)
            line = run("range", "-u", url).stdout.removeprefix("old\t")
            assert line == run("get", "-u", url, "old").stdout == f"<python {value!r}>\n"
            refused = run("set", "-u", url, "new", "-", stdin=line)
            assert (refused.exit_code, "values=bytes" in refused.stderr, db.get("new")) == (2, True, None)
            run("set", "-u", raw, "new", "-", stdin=run("get", "-u", raw, "old").stdout_bytes)
            assert repr(db.get("new")) == repr(value)
            db.delete("new")
        assert json.loads(run("get", "-u", url, "old", "-o", "json").stdout)["value"] == "Decimal('1')"


@pytest.mark.parametrize(
    "text",
    ['\n{"a": 1,}', '// note\n{"a": 1}', "/* a\nb */ [1]", "'{\"a\": 1}'", " {“a”: 1}", '```json\n{"a": 1}\n```'],
)
def test_broken_json_is_no_string(text):
    """Whatever stands before it."""
    with pytest.raises(ValueError, match=r"begins like JSON and is none \(.*line \d+ column \d+"):
        read_json(text)


@pytest.mark.parametrize("text", ["# settings\n[database]\n", " [draft] notes", "'quoted'", "// {name}"])
def test_other_text_stays_a_string(text):
    """Brackets alone make no JSON."""
    assert read_json(text) == text


@pytest.mark.slow
def test_bad_value_is_named_and_ends_no_list(tmp_path):
    """The exit code tells that something is missing."""
    url = f"file:{tmp_path}"
    with kvorum.connect(f"{url}?values=bytes") as db:
        db.set("avatar", b"\x89PNG")
        db.set("name", b'"Ana"')
    keys, pairs, one = (
        run(*command, "--url", url) for command in (["range", "--keys-only"], ["range"], ["get", "avatar"])
    )

    assert (keys.exit_code, keys.stdout, keys.stderr) == (0, "avatar\nname\n", "")
    assert (pairs.exit_code, pairs.stdout) == (1, "avatar\nname\tAna\n")
    assert (one.exit_code, one.stdout) == (1, "")
    assert pairs.stderr.startswith("kvorum: key avatar: the value b'\\x89PNG' is not JSON")
    assert one.stderr == pairs.stderr
    bad, good = json.loads(run("range", "--url", url, "-o", "json").stdout)
    assert ([*bad], good) == (["key", "error"], {"key": "name", "value": "Ana"})


@pytest.mark.parametrize(
    ("where", "cause"),
    [
        ("*", "* is no wildcard"),
        ("user:*", "--prefix user:"),
        ("shop\r", "'\\r' at its end"),
        ("shop /eu", "a space at its end"),
        ('"shop"', "'\"' at its end"),
        ("\ufeffshop", "'\\ufeff' at its beginning"),
        ("shop # web", "a comment"),
        ("shop,blog", "takes no list"),
        ("shop?timeout=5", "leave out the options of the URL: shop"),
    ],
)
def test_grant_for_keys_that_nobody_means_is_refused(where, cause):
    """Before a node is asked."""
    result = run("grant", "ana", "read", where)
    assert result.exit_code == 2
    assert cause in result.stderr


@pytest.mark.parametrize(
    ("prefix", "said"), [("user:*", "no wildcard"), ("user:\r", "'\\r' at its end"), ("user:", "")]
)
def test_prefix_is_taken_as_it_is_with_a_warning(prefix, said, capsys):
    """It has no escapes, and keys may hold anything."""
    check_place(None, prefix)
    warning = capsys.readouterr().err
    assert said in warning
    assert bool(warning) == bool(said)


@pytest.mark.parametrize("text", ['"a:1,b:2"\r', "a:1, b:2 # staging", "'a:1','b:2'", "\ufeffa:1,b:2 "])
def test_endpoints_may_come_from_a_file_of_variables(text):
    """Quotes and comments are no part of a host."""
    assert read_endpoints(text) == ["a:1", "b:2"]


def test_every_command_with_endpoints_takes_a_url():
    """Also those that are added later."""

    def options(command):
        yield {parameter.name for parameter in command.params}
        for inner in getattr(command, "commands", {}).values():
            yield from options(inner)

    asking = [names for names in options(get_command(app)) if "endpoints" in names]
    assert len(asking) > 30
    assert all("url" in names for names in asking)


def test_url_without_a_server_is_no_cluster():
    """The command does not fall back on localhost."""
    result = run("snapshot", "save", "all", "--url", "file:./data")
    assert result.exit_code == 2
    assert "--from-directory" in result.stderr


def test_certificate_in_utf16_is_named(tmp_path):
    """OpenSSL only says that it finds none."""
    authority = Authority(tmp_path)
    files = Files(*authority.issue("a"), authority.file)
    authority.file.write_text(authority.file.read_text(), encoding="utf-16")
    with pytest.raises(StartupError, match=r"ca\.crt is UTF-16"):
        Credentials(files)


def test_certificate_whose_name_looks_like_a_comment_is_found(tmp_path, monkeypatch):
    """The flags go through these variables too."""
    (tmp_path / "ca #2.pem").touch()
    monkeypatch.setenv("KVORUM_TLS__CA_FILE", f"{tmp_path}/ca #2.pem")
    assert tls_of_environment().ca_file == f"{tmp_path}/ca #2.pem"
