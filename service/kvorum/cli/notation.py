"""
How the keys and values of programs are written on the command line: `read_key`, `read_json` and their inverses.

What needs no quotes has none, and everything that is shown can be given back as it is.
"""

from __future__ import annotations

import ast
import json
import re
from typing import TYPE_CHECKING, Any, Final, NoReturn
from uuid import UUID

from kvorum_client.tuples import SingleFloat, Versionstamp

if TYPE_CHECKING:
    from kvorum_client.subspace import Key

_TYPES: Final = {"UUID": UUID, "SingleFloat": SingleFloat, "Versionstamp": Versionstamp}
"""What a tuple may hold beside Python's literals."""

_LIKE_JSON: Final = re.compile(
    r"""
    [{\["]
    | \s*+ (?: (?: (?://|\#|```json) [^\r\n]*+ | /\* .*? \*/ ) \s*+ )*+  # after spaces and comments,
      '? [{\[] \s*+ [{\["“\d]  # or in quotes that no shell has removed
    """,
    re.VERBOSE | re.DOTALL,
)
"""The beginning of what is meant as JSON."""


def read_key(text: str) -> Key:
    """
    Take a text in parentheses for a tuple, as Python writes it, and any other for a string.

    Raises:
        ValueError: It begins with a parenthesis and is no such tuple.
    """
    if not text.startswith("("):
        return text
    try:
        key: Key = _element(ast.parse(text, mode="eval").body)
    except (ValueError, TypeError, SyntaxError, RecursionError, MemoryError):
        msg = f"{text[:40]!r} is no tuple as Python writes it, such as ('user', 42)"
        raise ValueError(msg) from None
    return key


def _element(node: ast.expr) -> Any:
    if isinstance(node, ast.Tuple):
        return tuple(map(_element, node.elts))
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in _TYPES:
        named = {str(keyword.arg): _element(keyword.value) for keyword in node.keywords}
        return _TYPES[node.func.id](*map(_element, node.args), **named)
    return ast.literal_eval(node)


def show_key(key: Key) -> str:
    """Inverse of `read_key`, on one line."""
    if isinstance(key, str) and key.isprintable() and not key.startswith("("):
        return key
    return repr(key if type(key) is tuple else (key,))


def read_json(text: str) -> Any:
    """
    Take a text for JSON if it is some, and else for a string.

    Raises:
        ValueError: It begins like JSON and is none.
    """
    try:
        return json.loads(text, parse_constant=_refuse)
    except (ValueError, RecursionError) as problem:
        if _LIKE_JSON.match(text):
            at = f", at {text[problem.pos :][:12]!a}" if isinstance(problem, json.JSONDecodeError) else ""
            msg = (
                f"{text[:40]!r} begins like JSON and is none ({problem}{at}). JSON has straight double quotes, no "
                "comments and no comma at an end; a string that begins like this has to be JSON as well"
            )
            raise ValueError(msg) from None
        return text


def show_json(value: Any) -> str:
    """Inverse of `read_json`, on one line."""
    if isinstance(value, str) and value.isprintable() and not _LIKE_JSON.match(value):
        try:
            json.loads(value, parse_constant=_refuse)
        except ValueError:
            return value
    shown = json.dumps(value, ensure_ascii=False)
    return shown if shown.isprintable() else json.dumps(value)


def _refuse(name: str) -> NoReturn:
    """NaN and Infinity are no JSON."""
    msg = f"{name} is no number"
    raise ValueError(msg)
