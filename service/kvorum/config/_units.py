"""Settings in bytes, seconds or milliseconds also take a text with a unit: ``"64Mi"``, ``"1.5s"``."""

from __future__ import annotations

import math
from typing import Final

from kvorum_idl.quantities import parse_duration, parse_size

_KIB: Final = 1024
_BYTES: Final = "bytes"
_SECONDS: Final = {"ms": 0.001, "seconds": 1}

_PLAUSIBLE_FROM: Final = {
    ("cache", "max_bytes"): 64 * _KIB,
    ("database", "reserve_bytes"): 64 * _KIB,
    ("quota", "soft_limit_bytes"): 64 * _KIB,
    ("limits", "max_value_bytes"): 100,
    ("limits", "request_timeout_ms"): 100,
    ("cluster", "node_timeout_ms"): 100,
    ("cluster", "leader_discovery_timeout_ms"): 100,
    ("reads", "max_staleness_ms"): 100,
}
"""A smaller number is allowed, but was probably meant as megabytes or seconds."""


def _unit_of(key: str) -> str:
    return key.rpartition("_")[2]


def in_unit_of(key: str, value: object) -> object:
    """A size or a duration as a number in the key's unit. Any other value is left for validation."""
    unit, text = _unit_of(key), str(value).strip()
    if unit == _BYTES and (size := parse_size(text)) is not None:
        return size
    if unit in _SECONDS and (seconds := parse_duration(text)) is not None:
        count = seconds / _SECONDS[unit]
        if math.isclose(count, round(count)):
            return round(count)
    return value


def other_spelling(key: str) -> str:
    """Continues "it must be a whole number from 1 to 9"; empty for a key without a unit."""
    if _unit_of(key) == _BYTES:
        return ', or such a size with its unit, as in "64Mi" or "30MB"'
    return ', or such a time with its unit, as in "30s" or "5m"' if _unit_of(key) in _SECONDS else ""


def doubt_about(section: str, key: str, value: object) -> str | None:
    """A warning if a valid value seems to lack its unit."""
    number, has_unit = in_unit_of(key, value), str(value).strip()[-1:].isalpha()
    if has_unit or not isinstance(number, int) or not 0 < number < _PLAUSIBLE_FROM.get((section, key), 0):
        return None
    counted, likely = ("bytes", "Mi") if _unit_of(key) == _BYTES else ("milliseconds", "s")
    return f'[{section}] {key} = {number} means only {number} {counted}; did you mean "{number}{likely}"?'
