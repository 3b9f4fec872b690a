"""URLs and tokens as people paste and save them."""

from __future__ import annotations

from dataclasses import astuple

import pytest

from kvorum_client import PermissionDeniedError, Token
from kvorum_client._sharing import databases, relative_paths
from kvorum_client.backends import connection
from kvorum_client.database.opening.url import parse

HARMLESS = [" {}", "{}\r", "{}\r\n", '"{}"', "'{}' ", "“{}”", '"{}" # production', "\ufeff{}", "\udcff\udcfe{}"]
AT_THE_END = ["{} ", "{} # production", "{}\xa0", "{}\u200b"]


@pytest.mark.parametrize(
    ("url", "form"),
    [
        *(("kvorum://a,b:1/app/eu", form) for form in HARMLESS),
        *(
            (url, form)
            for url in ("kvorum://a,b", "kvorum://a/app?values=str&token_file=/t", "file:./my data", "memory:")
            for form in HARMLESS + AT_THE_END
        ),
    ],
)
def test_what_stands_around_a_url_is_dropped(url, form, monkeypatch):
    """As an argument, and in the variable."""
    monkeypatch.setenv("KVORUM_URL", form.format(url))
    assert parse(form.format(url)) == parse() == parse(url)


@pytest.mark.parametrize(
    ("path", "cause"),
    [
        ("app ", "a space at its end.*write app%20"),
        ("app # production", "a space at its end: remove that, and any comment"),
        ("app /eu", "a space at its end"),
        ("app/ ", "a space at its end"),
        (" app", "a space at its beginning"),
        ('app"', "'\"' at its end"),
        ("app\xa0", r"xa0' at its end"),
        ("app\nother", "a line break"),
    ],
)
def test_path_that_would_name_other_keys_is_refused(path, cause):
    """To drop the character would hide the data of a program that has always had it."""
    with pytest.raises(ValueError, match=cause):
        parse(f"kvorum://a/{path}")


def test_names_with_such_characters_can_be_reached(tmp_path):
    """By an escape; and a directory in which an earlier release has made a database opens as before."""
    assert parse("kvorum://a/app%20/my app/o'brien").path == ("app ", "my app", "o'brien")
    (tmp_path / "data " / "node_0").mkdir(parents=True)
    assert parse(f"file:{tmp_path}/data ").directory == f"{tmp_path}/data "


def test_hash_sign_in_a_name_is_refused():
    """`app#1` and `app#2` would be the same keys."""
    with pytest.raises(ValueError, match=r"write %23.* open it as kvorum://a/app$"):
        parse("kvorum://a/app#1")


@pytest.mark.parametrize(
    ("written", "exists", "misread"),
    [
        ("build #12/data", False, "build"),
        ("build #12", False, "build"),
        ("c#sharp", False, "c"),
        ("build # 12/data", False, "build"),
        ("feature%2Flogin", False, "feature/login"),
        ("build # 12", True, "build"),
        ("why?", True, "why"),
        ("a%20b/data", True, "a b/data"),
    ],
)
def test_path_without_escapes_is_refused(written, exists, misread, tmp_path):
    """The refusal leads to the directory that the URL spells. `Path.as_uri` reaches the one that was meant."""
    meant = tmp_path / written
    if exists:
        meant.mkdir(parents=True)
    with pytest.raises(ValueError, match="as_uri") as refused:
        parse(f"file:{meant}")
    (tmp_path / misread).mkdir(parents=True)
    assert parse(str(refused.value).rpartition(" ")[2]).directory == str(tmp_path / misread)
    assert parse(meant.as_uri()).directory == str(meant)


@pytest.mark.parametrize("written", ["100%/data", "data?", "data?timeout=5", "data # of the shop", "a%20b"])
def test_usual_path_is_taken(written, tmp_path, recwarn):
    """A comment, options, an escape, and a percent sign that is none."""
    (tmp_path / "100%").mkdir()
    parse(f"file:{tmp_path}/{written}")
    assert not recwarn.list


def test_files_of_a_url_are_those_of_the_present_directory(tmp_path, monkeypatch):
    """They are read again for each connection. A link stays one, since a rotation replaces its target."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "t").symlink_to("elsewhere")
    address = parse("kvorums://a?token_file=t&ca_file=ca&cert_file=c&key_file=k")
    assert [address.token_file, *astuple(address.tls)] == [str(tmp_path / name) for name in ("t", "ca", "c", "k")]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["argument", "variable", "setting"])
def test_url_that_opens_later_keeps_its_meaning(how, tmp_path, monkeypatch):
    """The program changes its directory before the first call. Only an argument has a new meaning when given again."""
    for name, empty in (("_databases", {}), ("_pinned", set())):
        monkeypatch.setattr(databases, name, empty)
    monkeypatch.setattr(relative_paths, "_meanings", {})
    monkeypatch.setenv("KVORUM_URL", url := "file:./data")
    made = []
    for name in ("first", "second", "third"):
        (tmp_path / name).mkdir()
        monkeypatch.chdir(tmp_path / name)
        made.append(connection.Connection(None if how == "variable" else url, pinned=how != "setting"))
    for database in {each.blocking for each in made[:2]}:
        database.close()
    expected = ["first", "second"] if how == "argument" else ["first"]
    assert sorted(found.parent.name for found in tmp_path.glob("*/data")) == expected
    assert parse(made[0].url).directory == str(tmp_path / "first" / "data")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
@pytest.mark.parametrize("text", ["kvorum_a-1\r\n", '"kvorum_a-1" # shop\n', "# shop\n\n kvorum_a-1\n"])
def test_token_file_may_come_from_any_editor(text, encoding, tmp_path, monkeypatch):
    """PowerShell writes UTF-16 for `kvorum user add shop > shop.token`."""
    (tmp_path / "token").write_text(text, encoding=encoding)
    monkeypatch.setenv("KVORUM_TOKEN_FILE", f'"{tmp_path}/token"\r')
    assert Token.of_environment().current() == Token(text).current() == "kvorum_a-1"


def test_file_with_two_tokens_is_refused():
    """Neither of them is guessed."""
    with pytest.raises(PermissionDeniedError, match="one line"):
        Token("kvorum_a\nkvorum_b\n").check()


def test_what_only_looks_stray_is_kept(tmp_path, monkeypatch):
    """An escape in an option, a character that is newer than this Python, and the name of a file that is there."""
    address = parse("kvorums://a/\U0001faff?ca_file=/team%20%232/ca.pem&token_file=/%22t%22+")
    assert (address.path, address.tls.ca_file, address.token_file) == (("\U0001faff",), "/team #2/ca.pem", '/"t" ')
    (tmp_path / "token #2").write_text("kvorum_a-1")
    monkeypatch.setenv("KVORUM_TOKEN_FILE", f"{tmp_path}/token #2")
    assert Token.of_environment().current() == "kvorum_a-1"
