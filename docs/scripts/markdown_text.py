"""Plain text for the generated pages."""

from __future__ import annotations

import re

SPECIAL = re.compile(r"(`[^`|]+`)|`[^`]+`|[`<>&|\[\]*\\#{]|(?<![^\W_])_|_(?![^\W_])")
"""Code in backticks that a table can hold, or else what Markdown or HTML would interpret."""


def as_text(text: str) -> str:
    """One line of Markdown that shows the text as it is, also in a table. Only code in backticks is formatted."""
    return SPECIAL.sub(lambda found: found[1] or "".join(f"&#{ord(c)};" for c in found[0]), " ".join(text.split()))
