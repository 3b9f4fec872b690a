"""
How the keys and values of programs are written on the command line: `read_key`, `read_json` and their inverses.

What needs no quotes has none, and everything that is shown can be given back as it is.
"""

from __future__ import annotations

import json
import math
import re
import shlex
from typing import Any, Final, NoReturn

from kvorum.cli.byte_keys import STDIN
from kvorum_client._api.notation import read_key, show_key

__all__ = ["read_json", "read_key", "show_json", "show_key", "show_python", "without_line_end"]

_LIKE_JSON: Final = re.compile(
    r"""
    [{\["]
    | \s*+ (?: (?: (?://|\#|```json) [^\r\n]*+ | /\* .*? \*/ ) \s*+ )*+  # after spaces and comments,
      '? [{\[] \s*+ [{\["“\d]  # or in quotes that no shell has removed
    """,
    re.VERBOSE | re.DOTALL,
)
"""The beginning of what is meant as JSON."""

_PYTHON: Final = "<python "
"""The beginning of what `show_python` prints."""

_QUOTED_MAX: Final = 200


def read_json(text: str) -> Any:
    """
    Take a text for JSON if it is some, and else for a string.

    Raises:
        ValueError: It begins like JSON and is none, is a number or constant that would not come back as typed, or is
            from `show_python`.
    """
    if text.startswith(_PYTHON):
        msg = (
            f"{text[:40]!r} shows a value with a type that JSON lacks. To copy it, write values=bytes in the URLs of "
            f"get and set. For the string, write {_as_string(text)}"
        )
        raise ValueError(msg)
    try:
        value = json.loads(text, parse_constant=_refuse)
    except (ValueError, RecursionError) as problem:
        if _LIKE_JSON.match(text):
            at = f", at {text[problem.pos :][:12]!a}" if isinstance(problem, json.JSONDecodeError) else ""
            msg = (
                f"{text[:40]!r} begins like JSON and is none ({problem}{at}). JSON has straight double quotes, no "
                f"comments and no comma at an end. Correct it, or write {_as_string(text)} for the string"
            )
            raise ValueError(msg) from None
        return text
    if isinstance(value, int | float) and (shown := json.dumps(value)) != text:
        as_number = f"Write {shown} for that value, or" if abs(value) != math.inf else "Write"
        msg = f"{text[:40]!r} would come back as {shown}. {as_number} {_as_string(text)} for the string"
        raise ValueError(msg)
    return value


def _as_string(text: str) -> str:
    """What to type in a shell to store the text as a string."""
    is_short = len(text) <= _QUOTED_MAX
    return shlex.quote(json.dumps(text, ensure_ascii=not text.isprintable())) if is_short else "it in JSON's quotes"


def without_line_end(text: str) -> str:
    """A single line, as ``kvorum get`` and ``echo`` print it, loses its line break. A longer text stays whole."""
    line = re.fullmatch(r"([^\r\n]*)\r?\n", text)
    return line[1] if line else text


def show_json(value: Any) -> str:
    """Inverse of `read_json`, on one line."""
    is_plain = isinstance(value, str) and value.isprintable() and value != STDIN
    if is_plain and not _LIKE_JSON.match(value) and not value.startswith(_PYTHON):
        try:
            json.loads(value, parse_constant=_refuse)
        except ValueError:
            return str(value)
    shown = json.dumps(value, ensure_ascii=False)
    return shown if shown.isprintable() else json.dumps(value)


def show_python(value: Any) -> str:
    """A value that JSON cannot hold, on one line. `read_json` refuses it."""
    return f"{_PYTHON}{value!r}>"


def _refuse(name: str) -> NoReturn:
    """NaN and Infinity are no JSON."""
    msg = f"{name} is no number"
    raise ValueError(msg)
