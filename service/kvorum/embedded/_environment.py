"""The settings that a node inside a program takes from the environment. Other variables may be meant for a server."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final, cast

from kvorum.config.settings import Cache, Expiry, Mvcc
from kvorum.config.sources import build_sections, read_environment
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from kvorum.config.settings import Section

_HEEDED: Final = ("KVORUM_EXPIRY__", "KVORUM_MVCC__ERASE_AFTER_SECONDS")
_OF_STORE: Final = tuple(f"KVORUM_{name}__" for name in ("LIMITS", "MVCC", "QUOTA", "ROCKSDB", "SESSIONS", "WAL"))
"""Settings that a user could expect to work without a server too."""


def from_environment(warnings: list[str]) -> tuple[Expiry, Mvcc, Cache]:
    """The sections that the environment may set."""
    sections = _sections(_HEEDED, warnings)
    if ignored := sorted(name for name in os.environ if name.startswith(_OF_STORE) and not name.startswith(_HEEDED)):
        warnings.append(f"file: and memory: databases ignore {', '.join(ignored)}")
    return cast("Expiry", sections["expiry"]), cast("Mvcc", sections["mvcc"]), _cache(warnings)


def _cache(warnings: list[str]) -> Cache:
    """No value makes the program fail: it may share its environment with a server."""
    try:
        cache = cast("Cache", _sections(("KVORUM_CACHE__",), warnings)["cache"])
    except StartupError as problem:
        warnings.append(f"{problem}; the default stays")
        return Cache()
    if not cache.max_bytes:
        warnings.append("file: and memory: databases ignore KVORUM_CACHE__MAX_BYTES=0; their memory cache stays on")
        return Cache()
    return cache


def _sections(prefixes: tuple[str, ...], warnings: list[str]) -> dict[str, Section]:
    variables = {name: text for name, text in os.environ.items() if name.startswith(prefixes)}
    return build_sections(read_environment(variables, warnings, {}), warnings)
