"""A program gives a relative URL in one working directory, and first uses it in another."""

import warnings
from pathlib import Path

import pytest

from kvorum_client._sharing import databases, relative_paths
from kvorum_client.backends.connection import Connection
from kvorum_client.database import connect
from kvorum_client.database._aio.url import Resolved, parse
from kvorum_client.tasks import Tasks

URL = "file:./data"


@pytest.fixture(autouse=True)
def _directories(tmp_path, monkeypatch):
    for name, empty in (("_databases", {}), ("_pinned", set())):
        monkeypatch.setattr(databases, name, empty)
    monkeypatch.setattr(relative_paths, "_meanings", {})
    monkeypatch.setattr(relative_paths, "_settings", {})
    for name in ("given", "used"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "given")


def moved(how, url, monkeypatch):
    """The connection of a program that has changed its directory."""
    monkeypatch.setenv("KVORUM_URL", url)
    if how == "setting":
        relative_paths.note_setting(url)
        monkeypatch.chdir("../used")
        return Connection(url, pinned=False)
    made = Connection(url if how == "argument" else None)
    monkeypatch.chdir("../used")
    return made


@pytest.mark.parametrize("how", ["argument", "variable", "setting"])
@pytest.mark.parametrize(
    ("existing", "expected", "warns"),
    [([], "given", False), (["given"], "given", False), (["used"], "used", True), (["given", "used"], None, True)],
)
def test_no_database_is_created_while_the_other_place_has_one(how, existing, expected, warns, tmp_path, monkeypatch):
    """Of two databases, each entry point keeps the one that kvorum 0.7 has opened."""
    for name in existing:
        (tmp_path / name / "data" / "node_0").mkdir(parents=True)
    made = moved(how, URL, monkeypatch)
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        directory = parse(made._url).directory
    expected = expected or ("used" if how == "setting" else "given")
    assert directory == str(tmp_path / expected / "data")
    assert [f"at {directory} is used" in str(each.message) for each in warned] == [True] * warns


@pytest.mark.slow
def test_program_finds_its_data_and_keeps_it(tmp_path, monkeypatch):
    """A further change of the directory has no effect."""
    with connect("file:../used/data") as db:
        db.set("orders", 41)
    app = Tasks(URL)
    monkeypatch.chdir("../used")
    with pytest.warns(UserWarning, match="given/data has none"):
        db = app.db
    with db:
        monkeypatch.chdir(tmp_path)
        assert app.db.get("orders") == 41
        assert parse(app.connection._url).directory == str(tmp_path / "used" / "data")
    assert not (tmp_path / "given" / "data").exists()


def test_token_and_certificates_follow_the_same_rule(tmp_path, monkeypatch):
    """Each file for itself."""
    for name in ("given/ca", "used/ca", "used/token"):
        (tmp_path / name).touch()
    made = moved("argument", "kvorums://a?token_file=token&ca_file=ca", monkeypatch)
    with pytest.warns(UserWarning, match="token_file at .*used/token is used"):
        address = parse(made._url)
    assert (address.token_file, address.tls.ca_file) == (f"{tmp_path}/used/token", f"{tmp_path}/given/ca")


def test_two_paths_to_one_database_are_not_warned_of(tmp_path, monkeypatch):
    """Nor is a working directory that has been deleted."""
    (tmp_path / "data" / "node_0").mkdir(parents=True)
    made = moved("argument", "file:../data", monkeypatch)
    assert Path(parse(made._url).directory).resolve() == tmp_path / "data"
    (tmp_path / "used").rmdir()
    assert Path(parse(made._url).directory).resolve() == tmp_path / "data"


def test_url_that_is_given_again_tells_of_the_first_database(tmp_path, monkeypatch, caplog):
    """Tests give one URL in many directories, so each gets its own database."""
    (tmp_path / "given" / "data" / "node_0").mkdir(parents=True)
    moved("argument", URL, monkeypatch)
    assert parse(Connection(URL)._url).directory == str(tmp_path / "used" / "data")
    assert f"has named the one in {tmp_path}/given/data before" in caplog.text


@pytest.mark.parametrize(
    "url", ["file://./a b%23?own=false", "kvorums://a,b/app?timeout=5&token_file=t%26&ca_file=ca", "kvorum://a/app"]
)
def test_absolute_url_means_the_same_elsewhere(url, monkeypatch):
    """Celery's worker hands it to the process that renews its lease."""
    meaning = Resolved(url)
    monkeypatch.chdir("../used")
    assert parse(relative_paths.absolute_url(meaning)) == meaning.address
