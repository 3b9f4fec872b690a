"""A program gives a relative URL in one working directory, and first uses it in another."""

from pathlib import Path

import pytest

from kvorum_client._sharing import databases, relative_paths
from kvorum_client.backends.connection import Connection
from kvorum_client.database import connect
from kvorum_client.database.opening.url import Resolved, parse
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
@pytest.mark.parametrize("existing", [[], ["given"], ["used"], ["given", "used"]])
def test_url_is_refused_while_the_other_place_has_a_database(how, existing, tmp_path, monkeypatch):
    """The refusal has the absolute URLs of both places."""
    for name in existing:
        (tmp_path / name / "data" / "node_0").mkdir(parents=True)
    made = moved(how, URL, monkeypatch)
    if "used" in existing:
        with pytest.raises(ValueError, match="file:///.*/used/data for that one, or file:///.*/given/data"):
            parse(made.url)
    else:
        assert parse(made.url).directory == str(tmp_path / "given" / "data")


@pytest.mark.slow
def test_open_database_stays_where_it_is(tmp_path, monkeypatch):
    """A change of the directory after the first call has no effect."""
    with connect("file:../used/data") as db:
        db.set("orders", 41)
    app = Tasks(URL)
    with app.db:
        monkeypatch.chdir("../used")
        assert app.db.get("orders") is None
        assert parse(app.connection.url).directory == str(tmp_path / "given" / "data")


def test_token_and_certificates_are_those_where_the_url_was_given(tmp_path, monkeypatch):
    """Even if only the other place has them."""
    for name in ("given/ca", "used/ca", "used/token"):
        (tmp_path / name).touch()
    address = parse(moved("argument", "kvorums://a?token_file=token&ca_file=ca", monkeypatch).url)
    assert (address.token_file, address.tls.ca_file) == (f"{tmp_path}/given/token", f"{tmp_path}/given/ca")


def test_two_paths_to_one_database_are_not_refused(tmp_path, monkeypatch):
    """Nor is a working directory that has been deleted."""
    (tmp_path / "data" / "node_0").mkdir(parents=True)
    made = moved("argument", "file:../data", monkeypatch)
    assert Path(parse(made.url).directory).resolve() == tmp_path / "data"
    (tmp_path / "used").rmdir()
    assert Path(parse(made.url).directory).resolve() == tmp_path / "data"


def test_url_that_is_given_again_tells_of_the_first_database(tmp_path, monkeypatch, caplog):
    """Tests give one URL in many directories, so each gets its own database."""
    (tmp_path / "given" / "data" / "node_0").mkdir(parents=True)
    moved("argument", URL, monkeypatch)
    assert parse(Connection(URL).url).directory == str(tmp_path / "used" / "data")
    assert f"has named the one in {tmp_path}/given/data before" in caplog.text


@pytest.mark.parametrize(
    "url", ["file://./a b%23?own=false", "kvorums://a,b/app?timeout=5&token_file=t%26&ca_file=ca", "kvorum://a/app"]
)
def test_absolute_url_means_the_same_elsewhere(url, monkeypatch):
    """Celery's worker hands it to the process that renews its lease."""
    meaning = Resolved(url)
    monkeypatch.chdir("../used")
    assert parse(relative_paths.absolute_url(meaning)) == meaning.address
