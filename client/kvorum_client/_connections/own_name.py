"""How a client names its program and host to the nodes, for ``kvorum top``."""

from __future__ import annotations

import socket
import sys
from contextvars import ContextVar
from pathlib import PurePath
from typing import Final

NAME_CHARACTERS_MAX: Final = 48
"""So the call stays among the small messages that a busy node parses at once."""

PART: Final = ContextVar("part", default="")
"""The name of a part of a program, such as a node's console. Its connections tell that name instead."""

_given = ""


def name_program(name: str) -> None:
    """Have later connections tell this name, where the script's would say little. It must hold no secret."""
    global _given  # noqa: PLW0603 - a process has one name
    _given = name


def own_name() -> dict[str, object]:
    """The fields of ``getStatus``, such as ``manage.py`` and ``web-7d9f``."""
    names = {"program": PART.get() or program_name(), "host": socket.gethostname()}
    return {field: name[:NAME_CHARACTERS_MAX].encode(errors="replace").decode() for field, name in names.items()}


def program_name() -> str:
    """The given name, the module of ``python -m``, or the script's file. Safety: ``sys.argv`` may hold secrets."""
    if _given:
        return _given
    main = sys.modules.get("__main__")
    module = getattr(getattr(main, "__spec__", None), "name", "__main__")
    if module != "__main__":
        return str(module).removesuffix(".__main__")
    return PurePath(getattr(main, "__file__", None) or "python").name
