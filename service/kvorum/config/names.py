"""
Lists all sections and keys, and guesses which one a mistyped name means.

A mistyped name must not go unnoticed: the node starts with a default that nobody chose.
"""

from __future__ import annotations

import re
from difflib import get_close_matches
from typing import Final, NamedTuple

from kvorum.config.settings import Section, Settings

SECTIONS: Final[dict[str, type[Section]]] = {
    name: field.annotation
    for name, field in Settings.model_fields.items()
    if isinstance(field.annotation, type) and issubclass(field.annotation, Section)
}
TUNING_SECTIONS: Final = frozenset(
    ("bloom_filter", "cache", "compaction", "compression", "concurrency", "memory", "performance")
)
"""Storage tuning in the predecessor's files that this engine does not have; each is ignored with a warning."""

PREDECESSORS_KEYS: Final = frozenset(
    {("rocksdb", key) for key in ("block_size_kb", "max_background_jobs", "bytes_per_sync", "dynamic_level_bytes")}
    | {
        ("cache", "cache_index_and_filter_blocks"),
        ("cache", "pin_l0_filter_and_index_blocks_in_cache"),
        ("cache", "high_priority_pool_ratio"),
    }
)
"""Keys of the predecessor's files that kvorum does not have, although it has the section; never treated as mistyped."""

_ALIKE: Final = 0.65
"""difflib's ratio: `endpoints` still resembles `replica_endpoints` (0.69), `auth` no longer `faults` (0.6)."""

_SYNONYMS: Final = re.compile(r"(listen|bind)\w*?_?(addr|address|addresses|hosts?|ips?|interfaces?|on|to|urls?)|bind")
"""What other servers call ``listen``."""
_VERY_ALIKE: Final = 0.82
"""For a guess across sections: `lisen` and `litsen` resemble `listen`; `list` and `license` don't."""


class Name(NamedTuple):
    """A section and one of its keys; an empty key means the section itself."""

    section: str
    key: str = ""

    @property
    def in_file(self) -> str:
        """The form used in errors about a file."""
        return f"[{self.section}] {self.key}".rstrip()

    @property
    def variable(self) -> str:
        """The form used in errors about the environment."""
        return f"KVORUM_{self.section}__{self.key}".upper()


LISTEN: Final = Name("deployment", "listen")


def intended_section(section: str) -> str | None:
    """The section that an unknown one resembles, if any."""
    return _closest(section, [*SECTIONS, *TUNING_SECTIONS])


def intended(section: str, key: str) -> Name | None:
    """
    The key that an unknown one most likely means: a similar one in its section, or the same name in another section.

    Args:
        section: Section in which it was found, known or not; empty if in none.
        key: A name that this section does not have.
    """
    if (section, key) in PREDECESSORS_KEYS:
        return None
    key = key.lower().replace("-", "_")
    if _SYNONYMS.fullmatch(key) or get_close_matches(key, ["listen"], 1, _VERY_ALIKE):
        return LISTEN
    close = _closest(key, list(SECTIONS[section].model_fields)) if section in SECTIONS else None
    if close is not None:
        return Name(section, close)
    # A single word such as `port` or `enabled` is too common to guess from.
    is_telling = "_" in key or (bool(section) and key in {"admin", "required"})
    homes = [name for name, kind in SECTIONS.items() if key in kind.model_fields] if is_telling else []
    return Name(homes[0], key) if homes else None


def _closest(name: str, names: list[str]) -> str | None:
    found = get_close_matches(name.lower().replace("-", "_"), names, 1, _ALIKE)
    return found[0] if found else None
