"""Hides passwords and tokens in what a message shows of a setting. In doubt, it hides too much."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

MASK: Final = "***"

_TELLING_WORD: Final = r"(?:pass|pwd|token|secret|auth|credential|signature|(?:api|access|private)[_-]?key|\bkey\b)"
_SECRET_OPTION: Final = re.compile(
    rf"""{_TELLING_WORD}[\w-]{{0,40}}(?<!_file)(?:\s*=|%3D|["']\s*:|: )\s*(.+)""", re.IGNORECASE | re.DOTALL
)
"""Such as ``?password=...``. The value runs to the end of the text, because it may have any character."""

_CUT_LOGIN: Final = re.compile(r"://(?::|[^/:@\[\s,;]+:(?!\d+(?![\w%])|//))(.+)", re.DOTALL)
"""A password where the port belongs: a file of variables has cut the URL at a ``#``, or the ``@`` is escaped."""

_TOKEN: Final = re.compile(r"kvorum_[\w-]{40,}|eyJ[\w-]+\.[\w.-]+")
"""A token of kvorum or of Kubernetes, wherever it stands."""

_WITHOUT_LOGIN: Final = re.compile(
    r"(?:(?:kvorum\+)?file:(?!//[^/.])|\.*/(?!/)|kvorums?://(?:[\w.-]+(?::\d+)?,)*[\w.-]+(?::\d+)?[/?])[^:]*"
)
"""A path, or a URL whose hosts are complete. An ``@`` in the rest ends no login."""


def hide_secrets(value: object) -> str:
    """A text without its passwords and tokens. For any other value, such as a list or a dict, the same of its repr."""
    return _hidden(value) if isinstance(value, str) else _shown(value)


def _shown(value: object) -> str:
    if isinstance(value, str):
        return repr(_hidden(value))
    if isinstance(value, Mapping):
        items = (f"{_shown(name)}: {_shown(MASK if _is_secret(name) else each)}" for name, each in value.items())
        return "{" + ", ".join(items) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_shown, value)) + "]"
    if type(value) is tuple:
        return "(" + ", ".join(map(_shown, value)) + ("," if len(value) == 1 else "") + ")"
    return _hidden(repr(value))


def _is_secret(name: object) -> bool:
    return _SECRET_OPTION.search(f"{name}=value") is not None


def _hidden(text: str) -> str:
    """All secrets are found before any is hidden: a login may seem to hold an option, and an option a login."""
    pieces, shown_from = list[str](), 0
    for start, end in sorted(_secrets_in(text)):
        if start > shown_from or not pieces:
            pieces += [text[shown_from:start], MASK]
        shown_from = max(shown_from, end)
    return "".join(pieces) + text[shown_from:]


def _secrets_in(text: str) -> Iterator[tuple[int, int]]:
    """Where each secret begins and ends."""
    yield from (token.span() for token in _TOKEN.finditer(text))
    if option := _SECRET_OPTION.search(text):
        yield option.span(1)
    login_end = 0 if _WITHOUT_LOGIN.fullmatch(text) else max(text.rfind("@"), 0)
    if login_end:
        # Up to the last @, since a password may have an @, a separator of lists, or a whole URL.
        scheme = re.match(r"[^@]*?(?<![\w:+.-])[a-zA-Z][\w+.-]*://", text)
        yield (scheme.end() if scheme else 0), login_end
    if cut := _CUT_LOGIN.search(text, login_end):
        yield cut.span(1)
