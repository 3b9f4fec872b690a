"""How a client names its program and host to the nodes, for ``kvorum top``."""

from __future__ import annotations

import socket
import sys
from pathlib import PurePath
from typing import Final

NAME_CHARACTERS_MAX: Final = 48
"""So the call stays among the small messages that a busy node parses at once."""


def own_name() -> dict[str, object]:
    """The fields of ``getStatus``, such as ``manage.py`` and ``web-7d9f``."""
    names = {"program": _program(), "host": socket.gethostname()}
    return {field: name[:NAME_CHARACTERS_MAX].encode(errors="replace").decode() for field, name in names.items()}


def _program() -> str:
    """The module of ``python -m``, or the script's file. Safety: not ``sys.argv``, where arguments may be secrets."""
    main = sys.modules.get("__main__")
    module = getattr(getattr(main, "__spec__", None), "name", "__main__")
    if module != "__main__":
        return str(module).removesuffix(".__main__")
    return PurePath(getattr(main, "__file__", None) or "python").name
