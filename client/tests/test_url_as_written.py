"""URLs and tokens as people paste and save them."""

from __future__ import annotations

import pytest

from kvorum_client import PermissionDeniedError, Token
from kvorum_client.database._aio.url import parse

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


def test_hash_sign_in_a_name_is_warned_of():
    """`app#1` and `app#2` are the same keys."""
    with pytest.warns(UserWarning, match="write %23"):
        assert parse("kvorum://a/app#1").path == ("app",)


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
    address = parse("kvorums://a/\U0001faff?ca_file=/team%20%232/ca.pem&token_file=%22t%22+")
    assert (address.path, address.tls.ca_file, address.token_file) == (("\U0001faff",), "/team #2/ca.pem", '"t" ')
    (tmp_path / "token #2").write_text("kvorum_a-1")
    monkeypatch.setenv("KVORUM_TOKEN_FILE", f"{tmp_path}/token #2")
    assert Token.of_environment().current() == "kvorum_a-1"
