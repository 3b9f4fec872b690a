r"""
The patterns of Redis's ``KEYS``: ``*``, ``?``, ``[ab]``, ``[a-c]``, ``[^a]``, and ``\`` before a literal character.

As in Redis, patterns match bytes, ``!`` is an ordinary character, and the end of the pattern closes an open set.
"""

from __future__ import annotations

import re
from typing import Final

from kvorum_client.backends.values import KEY_CHARACTERS_MAX

_MEMBER: Final = rb"\\(?P<quoted>.)|(?P<first>[^\]])-(?P<last>.)|(?P<plain>[^\]])"
_TOKEN: Final = re.compile(
    rb"(?P<star>\*)|(?P<any>\?)|\[(?P<negation>\^?)(?P<members>(?:%b)*)\]?|\\?(?P<literal>.)" % _MEMBER, re.DOTALL
)
_MEMBERS: Final = re.compile(_MEMBER, re.DOTALL)


def escaped(text: str) -> str:
    """The pattern that matches only this text."""
    return re.sub(r"[*?[\\]", r"\\\g<0>", text)


class Pattern:
    """A compiled pattern. All keys that match it begin with ``start``."""

    def __init__(self, text: str) -> None:
        tokens = [*_TOKEN.finditer(text.encode(errors="surrogatepass"))]
        self.start = _literal_start(tokens)
        self._regex = re.compile(_regex_of(tokens), re.DOTALL)

    def matches(self, key: str) -> bool:
        """Whether the whole key matches."""
        return self._regex.fullmatch(key.encode()) is not None


def _literal_start(tokens: list[re.Match[bytes]]) -> str:
    start = b""
    for token in tokens:
        if token["literal"] is None:
            break
        start += token["literal"]
    return start.decode(errors="ignore")[:KEY_CHARACTERS_MAX]


def _regex_of(tokens: list[re.Match[bytes]]) -> bytes:
    parts = [b""]  # between the stars
    for token in tokens:
        if token["star"]:
            parts.append(b"")
        else:
            parts[-1] += _one_byte(token)
    if len(parts) == 1:
        return parts[0]
    first, *inner, last = parts
    # Each inner part keeps its earliest place. With backtracking, many stars would take exponential time.
    return first + b"".join(b"(?>.*?%b)" % part for part in inner) + b".*" + last


def _one_byte(token: re.Match[bytes]) -> bytes:
    if token["any"]:
        return b"."
    if token["literal"] is not None:
        return re.escape(token["literal"])
    ranges = b"".join(_range_of(member) for member in _MEMBERS.finditer(token["members"]))
    if not ranges:
        return b"." if token["negation"] else b"(?!)"
    return b"[%b%b]" % (token["negation"], ranges)


def _range_of(member: re.Match[bytes]) -> bytes:
    ends = member["quoted"] or member["plain"] or member["first"] + member["last"]
    return rb"\x%02x-\x%02x" % (min(ends), max(ends))
