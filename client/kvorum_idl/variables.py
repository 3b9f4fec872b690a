"""The one rule by which URLs, paths and names are refused if they still hold a variable."""

from __future__ import annotations

import re
from typing import Final

_VARIABLE: Final = re.compile(r"\$[{(A-Za-z_]|\{.*\}|<.*>|%\(|%[A-Z_]\w+%(?![\dA-Fa-f]{2})")


def has_variable(text: str) -> bool:
    """Whether a shell or a template should have replaced a part: ``$APP``, ``{app}``, ``<app>``, ``%APP%``."""
    return _VARIABLE.search(text) is not None
