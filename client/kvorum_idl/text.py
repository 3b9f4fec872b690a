"""Reads text as people save and paste it: with byte order marks, stray spaces, quotes and comments."""

from __future__ import annotations

import json
import os
import re
from pathlib import PurePath
from typing import Final

BOOLEANS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), False),
}
"""The words for true and false, in lower case."""

BLANK: Final = r"[\s\ufeff\u200b\udcfe\udcff]*"  # the last two: the mark of UTF-16, after $(cat FILE)
_VALUE: Final = re.compile(rf"""{BLANK}(?:"([^"]*)"|'([^']*)'|“([^”]*)”|(.*?))(?:\s+\#.*)?{BLANK}""", re.DOTALL)


def clean(value: str) -> str:
    """The value of a variable, without what files of variables leave around it where no shell reads them."""
    found = _VALUE.fullmatch(value)
    assert found is not None
    assert found.lastindex is not None
    return found[found.lastindex].strip()


def clean_path(value: str) -> str:
    """Like `clean`, unless what would be dropped is in the name of an existing file or directory: ``/srv/a #2/b``."""
    paths = (value, *map(str, PurePath(value).parents))
    is_meant = any(clean(path) != path and os.path.exists(path) for path in paths)  # noqa: PTH110 - never raises
    return value if is_meant else clean(value)


def decode_text(data: bytes, errors: str = "strict") -> str:
    """
    The text of a file in UTF-8, UTF-16 or UTF-32, without its byte order mark.

    Raises:
        ValueError: It is none of them; the message names the line.
    """
    try:
        return data.decode(json.detect_encoding(data), errors).lstrip("\ufeff")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        msg = f"line {line} is not {error.encoding.upper()} (byte 0x{error.object[error.start]:02x}); save it as UTF-8"
        raise ValueError(msg) from None
