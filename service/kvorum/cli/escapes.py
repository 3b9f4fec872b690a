r"""Keys and values as release 0.1 wrote them on the command line: text, with ``\xNN`` for other bytes."""

from __future__ import annotations

import re
from typing import Final

from kvorum.cli.text import for_terminal

_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|.|$)", re.DOTALL)
_SHORT: Final = {b"\\": b"\\", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"0": b"\x00"}


def escape(data: bytes) -> bytes:
    """Inverse of `unescape`, on one line."""
    return for_terminal(data.replace(b"\\", b"\\\\"), one_line=True).encode()


def unescape(text: bytes) -> bytes:
    r"""
    Replace ``\xNN``, ``\\``, ``\n``, ``\r``, ``\t`` and ``\0``.

    Raises:
        ValueError: There is another escape.
    """

    def meant(found: re.Match[bytes]) -> bytes:
        code = found[1]
        if len(code) > 1:
            return bytes([int(code[1:], 16)])
        if code not in _SHORT:
            shown = for_terminal(found[0], one_line=True)
            msg = rf"unknown escape {shown}: write a backslash as \\ and any byte as \xNN, or use --hex"
            raise ValueError(msg)
        return _SHORT[code]

    return _ESCAPE.sub(meant, text)
