"""The blocks of code in a page of Markdown."""

from __future__ import annotations

import re
from typing import NamedTuple

INDENTED = "indented"
"""The language of a block without a fence."""
_BLOCK = re.compile(
    r"""
    ^```(?P<language>\w*)\n(?P<text>.*?)^```$ (?:\n\n```text\n(?P<output>.*?)^```$)?
    | (?P<indented>^\ {4}[^\n]*\n (?:\n*\ {4}[^\n]*\n)*)
    """,
    re.MULTILINE | re.DOTALL | re.VERBOSE,
)


class Block(NamedTuple):
    """A program, a file or some commands."""

    language: str
    text: str
    output: str = ""
    """The block of text directly below a fenced block."""

    @property
    def file(self) -> str | None:
        """The name that a first line such as `# shop.py` gives."""
        named = re.match(r"# (\S+\.\w+)\n", self.text)
        return named and named[1]


def blocks(page: str, *languages: str) -> list[Block]:
    """The blocks in these languages, or all blocks."""
    found = (
        Block(INDENTED, re.sub("(?m)^ {4}", "", indented)) if indented else Block(language, text, output)
        for language, text, output, indented in _BLOCK.findall(page)
    )
    return [block for block in found if block.language in languages or not languages]


def code(page: str, language: str, start: str = "") -> list[str]:
    """The texts of the blocks in a language that begin with `start`."""
    return [block.text for block in blocks(page, language) if block.text.startswith(start)]


def prose(page: str) -> str:
    """The page without its blocks."""
    return _BLOCK.sub("", page)
