"""The error of a job as it is stored: the head and the tail of its traceback."""

from __future__ import annotations

import re
import traceback
from typing import Final

ERROR_CHARACTERS: Final = 2000
CUT: Final = "\n[... cut ...]\n"

_AFTER_CAUSE: Final = re.compile(r"\n\n(?:The above exception was|During handling of the above) .*:\n\n")
_AFTER_CUT: Final = re.compile(rf"{re.escape(CUT)}(?=  File )")
_MEMBER: Final = re.compile(r"^ +\+-[-+ .\d]+$", re.MULTILINE)
_MARGIN: Final = re.compile(r"^ *(?:\| |\+ (?=Exception Group ))", re.MULTILINE)
_HEADER: Final = re.compile(r"^(?:Exception Group )?Traceback\b.*:\n", re.MULTILINE)
_UNINDENTED: Final = re.compile(r"^(?!\[\.\.\. cut)\S", re.MULTILINE)
_PARTS: Final = re.compile(
    rf"""(?:(?P<causes>(?s:.*))((?-x:{_AFTER_CAUSE.pattern})))?
    ((?:\ *\+\ Exception\ Group\ )?Traceback\ .*:\n)?
    (?P<frames>(?:(?:\ \ (?!\|\ \S)|\[\.\.\.\ cut).*\n)*)
    (?P<message>(?s:.*?))
    (?P<members>\n\ \ \+-\+-(?s:.*))?""",
    re.VERBOSE,
)
"""Splits any text. The groups without a name are the lines that lead from the causes to the frames."""


def describe(error: object) -> str:
    """A long message is cut first, so that the exception's type and its frames stay."""
    if not isinstance(error, BaseException):
        return str(error)[:ERROR_CHARACTERS]
    most = ERROR_CHARACTERS // 3
    parts = traceback.format_exception(error)
    text = "".join(part if len(part) <= most else part[:most] + "...\n" for part in parts).strip()
    # A file's name may hold a lone surrogate, which no log or terminal could write.
    return shortened(text, ERROR_CHARACTERS).encode(errors="replace").decode()


def headline(error: str) -> str:
    """
    The type of the exception that ended a job, and the first line of its message. Of other text, the first line.

    Those of a group's members follow the group's own.
    """
    return " ".join(dict.fromkeys(each.partition("\n")[0] for each in messages(error)))


def messages(error: str) -> list[str]:
    """The type, message and notes of the exception that ended a job, and then those of a group's members."""
    parts = _MEMBER.split(_AFTER_CAUSE.split(error)[-1])
    return [message for part in parts if (message := _message(_MARGIN.sub("", part)))]


def _message(error: str) -> str:
    last = _AFTER_CUT.split(_AFTER_CAUSE.split(error)[-1])[-1]
    own = _HEADER.split(last, maxsplit=1)[-1]
    return (own[found.start() :] if (found := _UNINDENTED.search(own)) else own).strip()


def shortened(text: str, most: int) -> str:
    """Cut the parts of a longer traceback one by one, so that the line that names the exception stays."""
    found = _PARTS.fullmatch(text)
    assert found is not None
    parts = [*found.groups("")]
    share = (most - len(parts[1] + parts[2])) // 4
    for name in ("causes", "message", "frames", "members"):
        place, excess = _PARTS.groupindex[name] - 1, sum(map(len, parts)) - most
        parts[place] = _cut(parts[place], max(share, len(parts[place]) - excess))
    return _cut("".join(parts), most)


def _cut(text: str, most: int) -> str:
    """Leave out the middle of a longer text, between frames or lines where it has some."""
    if len(text) <= most:
        return text
    head = text[: most * 2 // 5]
    whole_frames = head.rpartition("\n  File ")[0]
    head = whole_frames if "  File " in whole_frames else head
    tail = text[len(text) + len(head) + len(CUT) - most :]
    start = re.search(r"\n(?=[ |]*  File )", tail) or re.search(r"\n", tail)
    return head + CUT + (tail[start.end() :] if start else tail)
