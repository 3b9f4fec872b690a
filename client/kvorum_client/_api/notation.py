"""How people write keys: a string as it is, a tuple as Python does. Everything that is shown can be given back."""

from __future__ import annotations

import ast
import math
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from kvorum_client.tuples import SingleFloat, Versionstamp

if TYPE_CHECKING:
    from kvorum_client.subspace import Key

_TYPES: Final = {"UUID": UUID, "SingleFloat": SingleFloat, "Versionstamp": Versionstamp}
"""What a tuple may hold beside Python's literals."""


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
    except ValueError, TypeError, SyntaxError, RecursionError, MemoryError:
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
    if isinstance(key, str) and key and key.isprintable() and not key.startswith("("):
        return key
    return repr(key if type(key) is tuple else (key,))


def jsonable(value: Any) -> Any:
    """A value of CBOR, in which what JSON does not have is a string, as Python writes it."""
    if isinstance(value, dict):
        return {key if isinstance(key, str) else repr(key): jsonable(each) for key, each in value.items()}
    if isinstance(value, list):
        return [*map(jsonable, value)]
    is_json = isinstance(value, str | int | None) or (isinstance(value, float) and math.isfinite(value))
    return value if is_json else repr(value)
