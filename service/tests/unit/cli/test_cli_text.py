"""How keys and values look on the command line."""

from __future__ import annotations

import base64
import json
import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.cli.text import Encoding, decode, encode, for_json, for_terminal, from_argument


@pytest.mark.slow
@given(st.binary(max_size=40))
def test_text_any_bytes_come_back_as_they_were(data):
    """In each encoding what is written is read as the same bytes, on stdin and, but for NUL, as an argument."""
    for encoding in Encoding:
        shown = encode(data, encoding)
        assert data == decode(shown, encoding)
        assert data == from_argument(os.fsdecode(shown), encoding)


@pytest.mark.slow
@given(st.binary(max_size=20), st.binary(max_size=20))
def test_text_json_says_how_it_is_written(key, value):
    """Whoever looks at "encoding" gets the bytes back, whatever they are."""
    for asked in Encoding:
        found = json.loads(json.dumps(for_json(asked, key=key, value=value)))
        encoding = Encoding(found["encoding"])
        assert (key, value) == tuple(decode(found[name].encode(), encoding) for name in ("key", "value"))
        assert encoding is asked or asked is Encoding.TEXT


def test_text_json_of_what_is_no_utf8_is_base64():
    """One value that is no text makes the object base64, so that one word describes all of it."""
    assert for_json(Encoding.TEXT, key=b"k", value=None) == {"key": "k", "value": None, "encoding": "utf-8"}
    shown = base64.b64encode(b"\xff").decode()
    assert for_json(Encoding.TEXT, key=b"k", value=b"\xff") == {"key": "aw==", "value": shown, "encoding": "base64"}


@pytest.mark.parametrize(
    ("data", "shown"),
    [
        (b'{"a": "x\\ny"}\n', '{"a": "x\\ny"}\n'),
        ("schön".encode(), "schön"),
        (b"a\x00\xff\x1b[2J\r", r"a\x00\xff\x1b[2J\x0d"),
        ("\u202e".encode(), r"\xe2\x80\xae"),
    ],
)
def test_text_on_a_terminal_escapes_only_what_would_harm(data, shown):
    """A backslash is a backslash; what moves the cursor, turns text round or is none becomes hexadecimal."""
    assert for_terminal(data, one_line=False) == shown


def test_text_on_one_line_stays_there():
    """In a table of pairs a line break would look like another pair."""
    assert for_terminal(b"a\tb\n", one_line=True) == r"a\x09b\x0a"


@pytest.mark.parametrize(("text", "encoding"), [("abc", Encoding.HEX), ("zz", Encoding.HEX), ("é", Encoding.BASE64)])
def test_text_that_cannot_be_read_says_what_could(text, encoding):
    """Wrong digits are refused, never guessed."""
    with pytest.raises(ValueError, match=r"is not (hexadecimal|base64)"):
        from_argument(text, encoding)
