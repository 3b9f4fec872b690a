"""Reads a mounted Secret, and notices a path that a shell or a template should have changed."""

from __future__ import annotations

import os
from pathlib import Path

from kvorum_idl.text import decode_text
from kvorum_idl.variables import has_variable


def is_unexpanded(name: str) -> bool:
    """Whether a shell would have replaced or dropped a part of this path or name."""
    return has_variable(name) or name.startswith("~") or name != name.strip()


def directory_slip(path: str) -> str | None:
    """Why no directory of this name is made, if the name is a slip. One that exists may hold the data."""
    if not is_unexpanded(path) or os.path.isdir(path):  # noqa: PTH112 - never raises
        return None
    return (
        f'"{path}" would make a directory of exactly this name. Write the whole path, '
        "without ~, variables or spaces around it. If you mean this name, create the directory first"
    )


def read_secret(directory: Path) -> dict[str, str]:
    """The variables of a mounted Secret, which has a file for each; raises OSError."""
    files = filter(Path.is_file, directory.iterdir())
    return {file.name: decode_text(file.read_bytes(), "replace").strip() for file in files}
