"""What differs between two values of a key, in a few short lines. It compares texts, so no number is rounded."""

from __future__ import annotations

import re
from collections import Counter
from itertools import islice
from os.path import commonprefix
from typing import Final

FIELDS_MAX: Final = 4
CHARACTERS_MAX: Final = 60
"""Of a field, from shortly before its first difference."""
SHORT: Final = 24
"""Of a value that is shown whole, and of what stands before a difference."""

_FIELD: Final = re.compile(r'(?:"(?:[^"\\\n]|\\.)*+"?|[^,{}\[\]\n])++')
"""A field or an item of JSON, or a line of a text."""


def _excerpt(field: str, other: str) -> str:
    same = len(commonprefix([field, other]))  # noqa: RUF071 - these are no paths
    if same > 2 * SHORT and len(field) > CHARACTERS_MAX:
        field = f"{field[: SHORT // 2]}…{field[same - SHORT // 2 :]}"
    return field.strip()[:CHARACTERS_MAX] + "…" * (len(field.strip()) > CHARACTERS_MAX)


def difference(text: str, other: str) -> str:
    """The fields of a text that another one lacks, or else those that it lacks itself; empty for a short text."""
    mine, theirs = _FIELD.findall(text), _FIELD.findall(other)
    if len(mine) == len(theirs):
        lines = (_excerpt(field, was) for field, was in zip(mine, theirs, strict=True) if field != was)
    else:
        added, removed = Counter(mine) - Counter(theirs), Counter(theirs) - Counter(mine)
        lines = (("" if added else "without ") + _excerpt(field, "") for field in added or removed)
    first = [*islice(lines, FIELDS_MAX + 1)] if len(text) > SHORT else []
    return "\n".join(first[:FIELDS_MAX] + ["…"] * (len(first) > FIELDS_MAX))
