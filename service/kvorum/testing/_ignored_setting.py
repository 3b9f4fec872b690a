"""Finds ``kvorum_tests`` where pytest does not read it: pytest takes one section of one file, and ignores the rest."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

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

_LINE: Final = re.compile(r"""\s*[\w."']*kvorum(?:_|-)tests?["']?\s*[=:][\s"'“]*(\w*)""", re.IGNORECASE)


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


def first_line(files: Iterable[Path]) -> Line | None:
    """The setting in the first of these files that has one."""
    for file in files:
        try:
            data = file.read_bytes()
        except OSError:
            continue
        for line in data.decode(json.detect_encoding(data), "replace").splitlines():
            if found := _LINE.match(line):
                return Line(file, found[1])
    return None
