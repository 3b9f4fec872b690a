"""The settings of Flask's cache. A setting is understood, or refused when the cache is made."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.hiding import hide_secrets
from kvorum_client.backends._base.settings import budget, byte_budget, is_unset, means_none, warn_once, whole_number
from kvorum_client.database import AsyncDatabase, Database
from kvorum_client.toolkit import check_url

if TYPE_CHECKING:
    from collections.abc import Mapping

_OPTIONS: Final = ("default_timeout", "ignore_delete_many_errors")


def check(url: object, options: Mapping[str, Any]) -> None:
    """Refuse a malformed URL, and Redis's options. KVORUM_URL is read by the first call."""
    if unknown := ", ".join(sorted(options.keys() - _OPTIONS)):
        msg = f"remove {unknown} from CACHE_OPTIONS: timeouts and logins are part of the URL, as in ?timeout=2. "
        msg += "kvorum takes in_memory, max_bytes and threshold there"
        raise TypeError(msg)
    if not isinstance(url, str | Database | AsyncDatabase | None):
        msg = f"CACHE_KVORUM_URL must be one URL, such as 'kvorum://host1,host2/app', not {hide_secrets(url)}"
        raise TypeError(msg)
    if url and isinstance(url, str):
        try:
            check_url(url)
        except ValueError as problem:
            msg = f"CACHE_KVORUM_URL: {problem}"
            raise ValueError(msg) from None


def check_leftovers(config: Mapping[str, Any], *, is_url_given: bool) -> None:
    """Refuse an address of Redis in the place of kvorum's, and warn of Redis's other settings."""
    has_url = is_url_given or config.get("CACHE_KVORUM_URL") or os.environ.get("KVORUM_URL")
    if not has_url and (config.get("CACHE_REDIS_URL") or config.get("CACHE_REDIS_HOST")):
        msg = "kvorum does not read the settings CACHE_REDIS_...: set CACHE_KVORUM_URL, as in kvorum://host/app"
        raise ValueError(msg)
    _refuse_misplaced(config)
    leftovers = sorted(name for name, value in config.items() if value and str(name).startswith("CACHE_REDIS_"))
    if leftovers:
        msg = f"kvorum's cache does not read {', '.join(leftovers)}. If the number of Redis's database kept caches "
        msg += "apart, give each cache its own CACHE_KEY_PREFIX. The address and the login are part of CACHE_KVORUM_URL"
        warn_once(msg)


def _refuse_misplaced(config: Mapping[str, Any]) -> None:
    for option in ("in_memory", "max_bytes"):
        for name in (f"CACHE_{option.upper()}", f"CACHE_KVORUM_{option.upper()}"):
            if name in config:
                msg = f"kvorum's cache does not read {name}: put {option!r} into CACHE_OPTIONS"
                raise ValueError(msg)


def limits_of(threshold: object, max_bytes: object) -> tuple[float, float]:
    """The budget in entries and in bytes."""
    has_threshold = not (is_unset(threshold) or means_none(threshold))
    entries = whole_number("CACHE_THRESHOLD", threshold, least=0) if has_threshold else 0
    bytes_max = byte_budget("max_bytes", None if is_unset(max_bytes) else max_bytes)
    return budget("CACHE_THRESHOLD", entries or None), bytes_max
