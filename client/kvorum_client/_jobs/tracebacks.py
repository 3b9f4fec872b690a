"""The error of a job as it is stored: the head and the tail of its traceback."""

from __future__ import annotations

import re
import traceback
from typing import Final

ERROR_CHARACTERS: Final = 2000
CUT: Final = "\n[... cut ...]\n"

_AFTER_CAUSE: Final = re.compile(r"\n\n(?:The above exception was|During handling of the above) .*:\n\n")
_AFTER_CUT: Final = re.compile(rf"{re.escape(CUT)}(?=  File )")
_GROUP_END: Final = "+" + "-" * 36
_MEMBER: Final = re.compile(r"^ +\+(?:-\+)?-{16} \S+ -{16}$", re.MULTILINE)
_MARGIN: Final = re.compile(r"^ *(?:\| |\+ (?=Exception Group ))", re.MULTILINE)
_HEADER: Final = re.compile(r"^(?:Exception Group )?Traceback\b.*:\n", re.MULTILINE)
_UNINDENTED: Final = re.compile(r"^(?!\[\.\.\. cut)(\S.*)", re.MULTILINE)


def describe(error: object) -> str:
    """A long message is cut first, so that the exception's type and its frames stay."""
    if not isinstance(error, BaseException):
        return str(error)[:ERROR_CHARACTERS]
    whole = traceback.TracebackException.from_exception(error, compact=True)
    text, own = _joined(whole, chain=True), _joined(whole, chain=False)
    if len(text) > ERROR_CHARACTERS and text != own:
        # Python prints the causes first, but only the exception's own frames begin with the program's function.
        own = _fitted(own, ERROR_CHARACTERS * 3 // 4)
        causes = text.removesuffix(_joined(whole, chain=False)).strip()
        text = f"{shortened(causes, ERROR_CHARACTERS - len(own) - 2)}\n\n{own}"
    # A file's name may hold a lone surrogate, which no log or terminal could write.
    return _fitted(text, ERROR_CHARACTERS).encode(errors="replace").decode()


def headline(error: str) -> str:
    """
    The type of the exception that ended a job, and the first line of its message. Of other text, the first line.

    Those of a group's members follow the group's own.
    """
    if not error.endswith(_GROUP_END):
        return _first_line(error)
    parts = _MEMBER.split(_AFTER_CAUSE.split(error)[-1])
    return " ".join(dict.fromkeys(_first_line(_MARGIN.sub("", part)) for part in parts))


def _first_line(error: str) -> str:
    last = _AFTER_CUT.split(_AFTER_CAUSE.split(error)[-1])[-1]
    own = _HEADER.split(last, maxsplit=1)[-1]
    return found[1] if (found := _UNINDENTED.search(own)) else own.strip().partition("\n")[0]


def _joined(error: traceback.TracebackException, *, chain: bool) -> str:
    most = ERROR_CHARACTERS // 3
    return "".join(part if len(part) <= most else part[:most] + "...\n" for part in error.format(chain=chain)).strip()


def _fitted(text: str, most: int) -> str:
    """A group's own type and message stand in the middle, before its members."""
    own, rule, members = text.rpartition("\n  +-+-")
    if len(text) <= most or not rule:
        return shortened(text, most)
    own = shortened(own, most // 2) + rule
    return own + shortened(members, most - len(own))


def shortened(text: str, most: int) -> str:
    """Leave out the middle of a longer text, between frames where it has some."""
    if len(text) <= most:
        return text
    head = text[: most * 2 // 5]
    whole_frames = head.rpartition("\n  File ")[0]
    head = whole_frames if "  File " in whole_frames else head
    tail = text[len(head) + len(CUT) - most :]
    _, frame, rest = tail.partition("  File ")
    return head + CUT + (frame + rest or tail)
