"""
The column "select with" of ``kvorum space``: an option of ``range`` and ``delete`` for exactly the keys of a row.

An option is for the same ``--url`` or ``--endpoints`` as the table, because ``--prefix`` differs between the two.
"""

from __future__ import annotations

import shlex
from typing import Final

from kvorum.cli.notation import read_key, show_key
from kvorum.console import tree, usage
from kvorum_client._base.usage import SESSIONS
from kvorum_client.subspace import Subspace

_OWN_KEYS: Final = b"\x02kvorum."


def selector(row: usage.Row, rows: list[usage.Row], url_space: Subspace | None) -> str:
    """An option, or in parentheses why there is none. Empty for keys that are not to be deleted by hand."""
    path = url_space.prefix if url_space else b""
    below = row.place[len(path) :]
    if row.part not in {usage.OTHER, SESSIONS.part} or not below or below.startswith(_OWN_KEYS):
        return ""
    if _holds_other_parts(row, rows):
        return "(holds other parts too)"
    if row.part == usage.OTHER and row.where.endswith(usage.RAW):
        return "(shown only without --url)" if url_space else f"{_raw_option(below)} (without --url)"
    return _tuple_option(row.place, url_space) if url_space else "(shown only with --url)"


def _holds_other_parts(row: usage.Row, rows: list[usage.Row]) -> bool:
    """A prefix of other keys may surround the sessions, but has no key among them."""
    homes = [other.place for other in rows if other is not row and other.part != usage.OTHER]
    return any(home.startswith(row.place) or row.place.startswith(home) for home in homes)


def _raw_option(prefix: bytes) -> str:
    """A backslash in the text may stand for a byte that is no UTF-8."""
    text = prefix.decode(errors="backslashreplace")
    is_plain = text.isprintable() and "\\" not in text
    return f"--prefix {shlex.quote(text)}" if is_plain else f"--hex --prefix {prefix.hex()}"


def _tuple_option(place: bytes, space: Subspace) -> str:
    """Empty if the commands would read the text as other bytes."""
    ends_element = bool(tree.elements_of(place))
    option, packed = ("--prefix", place) if ends_element else ("--text-prefix", place + b"\0")
    try:
        text = show_key(space.unpack(packed))
        return f"{option} {shlex.quote(text)}" if space.pack(read_key(text)) == packed else ""
    except ValueError:
        return ""
