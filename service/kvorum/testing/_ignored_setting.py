"""Finds ``kvorum_tests`` where pytest does not read it: pytest takes one section of one file, and ignores the rest."""

from __future__ import annotations

import configparser
import contextlib
import re
import tomllib
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_idl.text import decode_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

SETTING: Final = "kvorum_tests"
MODES: Final = ("isolated", "eager")

_SECTIONS: Final = {
    "pytest.toml": "[pytest]",
    ".pytest.toml": "[pytest]",
    "pytest.ini": "[pytest]",
    ".pytest.ini": "[pytest]",
    "pyproject.toml": "[tool.pytest.ini_options] or [tool.pytest]",
    "tox.ini": "[pytest]",
    "setup.cfg": "[tool:pytest]",
}
"""The files in which pytest looks for its settings, each with the section that it reads."""

_PYTEST_SECTION: Final = re.compile(r"(tool[.:])?pytest(\.ini_options)?|ini_options", re.IGNORECASE)
_STEM: Final = "kvorum_test"
_INDENTED_LINE: Final = re.compile(
    r"""\n\s*["']?(?P<name>kvorum(_|-)tests?)["']?\s*(?P<sign>[=:])(?P<value>.*)""", re.IGNORECASE
)


class _Option(NamedTuple):
    """Any setting of any tool."""

    section: str
    name: str
    value: str


class Line(NamedTuple):
    """The setting as it stands in a file, in any section."""

    file: Path
    mode: str

    def advice(self, used: Path | None) -> str:
        """Where the line belongs, if pytest reads the file ``used``."""
        file = used or self.file
        value = f'"{self.mode}"' if file.suffix == ".toml" else self.mode
        return f"Write kvorum_tests = {value} below {_SECTIONS.get(file.name, '[pytest]')} in {file}"


def files_in(directories: Iterable[Path]) -> list[Path]:
    """All files of these directories that may hold pytest's settings."""
    return [directory / name for directory in directories for name in _SECTIONS]


def first_line(files: Iterable[Path], used: Path | None = None) -> Line | None:
    """The setting in the first of these files that has one. An empty value counts only in ``used``, pytest's file."""
    for file in files:
        options = _options_in_file(file)
        for value in (_bare(option.value) for option in options if _is_setting(option)):
            if value in MODES or (not value and file == used):
                return Line(file, value)
        for value in map(_bare, _values_of_similar_lines(options)):
            if value in MODES:
                return Line(file, value)
    return None


def _options_in_file(file: Path) -> list[_Option]:
    """A file may be of another tool, so no flaw in it is an error."""
    try:
        text = decode_text(file.read_bytes(), "replace")
    except OSError:
        return []
    if _STEM not in _normalized(text):
        return []
    try:
        return [*_options_in_toml(tomllib.loads(text))]
    except tomllib.TOMLDecodeError:
        return _options_in_ini(text)


def _options_in_toml(part: object, section: str = "") -> Iterator[_Option]:
    if isinstance(part, dict):
        for name, value in part.items():
            if isinstance(value, str):
                yield _Option(section, name, value)
            yield from _options_in_toml(value, name)
    elif isinstance(part, list):
        for inner in part:
            yield from _options_in_toml(inner)


def _options_in_ini(text: str) -> list[_Option]:
    parser = configparser.RawConfigParser(strict=False)
    parser.optionxform = _bare  # type: ignore[assignment,method-assign]  # names keep their case, as in pytest
    with contextlib.suppress(configparser.ParsingError):  # the parser keeps all good lines
        parser.read_file(["[above the first section]", *text.splitlines()])
    return [_Option(section.name, name, value) for section in parser.values() for name, value in section.items()]


def _is_of_pytest(option: _Option) -> bool:
    return bool(_PYTEST_SECTION.fullmatch(option.section.strip()))


def _is_setting(option: _Option) -> bool:
    """In pytest's own sections, capitals and a hyphen count too. Elsewhere, such a name belongs to another tool."""
    return (_normalized(option.name) if _is_of_pytest(option) else option.name) == SETTING


def _values_of_similar_lines(options: list[_Option]) -> Iterator[str]:
    """In pytest's own sections: of misspelt names, and of lines that are indented below another setting."""
    for option in filter(_is_of_pytest, options):
        after_last_dot = _normalized(option.name).rpartition(".")[2]
        if after_last_dot in {SETTING, _STEM}:
            yield option.value
        for line in _INDENTED_LINE.finditer(option.value):
            is_marker = option.name == "markers" and line["sign"] == ":"
            is_variable = option.name == "env" and line["name"].isupper()
            if not is_marker and not is_variable:
                yield line["value"]


def _normalized(text: str) -> str:
    return text.lower().replace("-", "_")


def _bare(text: str) -> str:
    """The first line of a name or value, without its comment and its quotes."""
    before_comment = re.split(r"[#;\n]", text.strip())[0]
    return before_comment.strip().strip("\"'“” ")
