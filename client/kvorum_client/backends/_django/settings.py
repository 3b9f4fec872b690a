"""
The settings of Django's cache. A setting is understood, or refused when the cache is made.

Django itself replaces a number that it can't read with a default. Sites run with such settings, so those get a warning.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client._base.hiding import hide_secrets
from kvorum_client.backends._base.settings import (
    budget,
    byte_budget,
    flag,
    is_unset,
    means_none,
    plain_seconds,
    warn_once,
    whole_number,
)
from kvorum_client.backends.extras import extra
from kvorum_client.toolkit import check_url

with extra("django"):
    from django.conf import settings
    from django.core.exceptions import ImproperlyConfigured
    from django.utils.module_loading import import_string

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping


_OPTIONS: Final = ("MAX_ENTRIES", "MAX_BYTES", "CULL_FREQUENCY", "IGNORE_EXCEPTIONS", "IN_MEMORY")
_BESIDE_LOCATION: Final = ("TIMEOUT", "KEY_PREFIX", "VERSION", "KEY_FUNCTION")
_DEFAULT_TIMEOUT_S: Final[float] = 300


def url_of(location: object) -> str | None:
    """None is the URL in KVORUM_URL."""
    if not isinstance(location, str):
        msg = "LOCATION must be one URL, such as 'kvorum://host1,host2/app' or 'file:./app-data', "
        msg += f"not {hide_secrets(location)}"
        raise ImproperlyConfigured(msg)
    if location:
        check_location(location)
    return location or None


def check_location(url: str | None) -> None:
    """Refuse a malformed URL, but not with a ValueError: from `incr`, that would mean a missing key."""
    try:
        check_url(url)
    except ValueError as problem:
        msg = f"the cache's LOCATION: {problem}"
        raise ImproperlyConfigured(msg) from None


def options_of(params: Mapping[str, Any]) -> dict[str, Any]:
    """The options without empty ones, which a site may take from variables that are not set."""
    options = {name: value for name, value in params.get("OPTIONS", {}).items() if value != ""}
    if unknown := sorted(options.keys() - _OPTIONS):
        _refuse_misplaced(unknown)
        msg = f"remove {', '.join(unknown)} from the cache's OPTIONS: kvorum takes only {', '.join(_OPTIONS)}. "
        msg += "Timeouts and logins are part of LOCATION, as in ?timeout=2&token_file=/path"
        raise ImproperlyConfigured(msg)
    for name in _OPTIONS:
        if name in params:
            msg = f"the cache's {name} does not belong beside LOCATION: move it into OPTIONS"
            raise ImproperlyConfigured(msg)
    if "OPTION" in params:
        msg = "write OPTIONS instead of OPTION in the cache's settings"
        raise ImproperlyConfigured(msg)
    return options


def _refuse_misplaced(unknown: list[str]) -> None:
    """To remove such an option would lose its meaning."""
    for name in unknown:
        if name.upper() in _OPTIONS:
            msg = f"write {name.upper()} instead of {name} in the cache's OPTIONS"
            raise ImproperlyConfigured(msg)
        if name in _BESIDE_LOCATION:
            msg = f"move {name} out of the cache's OPTIONS: {name} stands beside LOCATION"
            raise ImproperlyConfigured(msg)


def limits_of(params: Mapping[str, Any], options: Mapping[str, Any]) -> tuple[float, float]:
    """The budget in entries and in bytes."""
    max_entries = _max_entries(params.get("max_entries", options.get("MAX_ENTRIES")))
    max_bytes = _read(byte_budget, "MAX_BYTES", options.get("MAX_BYTES"))
    return budget("MAX_ENTRIES", max_entries), max_bytes


def is_in_memory(options: Mapping[str, Any]) -> bool:
    """The option ``IN_MEMORY``."""
    return _read(flag, "IN_MEMORY", options.get("IN_MEMORY"))


def has_memory_cache_at(url: str | None) -> bool:
    """Whether one of the site's caches at this URL has ``IN_MEMORY``."""
    caches = settings.CACHES.values() if settings.configured else ()
    here = [cache for cache in caches if (cache.get("LOCATION") or None) == url]
    return any(is_in_memory(cache.get("OPTIONS") or {}) for cache in here)


def _max_entries(given: Any) -> int | None:
    if is_unset(given) or means_none(given):
        return None
    with contextlib.suppress(ValueError, TypeError, OverflowError):
        given = int(given)  # Django cuts off a fraction
    number = _read(whole_number, "MAX_ENTRIES", given)
    return number if number > 0 else None


def timeout_of(params: Mapping[str, Any]) -> float | None:
    """The default timeout; None is no timeout."""
    given = params.get("timeout", params.get("TIMEOUT", _DEFAULT_TIMEOUT_S))
    if means_none(given):
        return None
    if is_unset(given):
        return _DEFAULT_TIMEOUT_S
    return _read(plain_seconds, "TIMEOUT", given)


def version_of(params: Mapping[str, Any]) -> Any:
    """``"2"`` is 2, so that `incr_version` can add to it. Other text stays, because it is part of the stored keys."""
    given = params.get("VERSION", 1)
    is_number = isinstance(given, str) and given.isdecimal() and str(int(given)) == given
    return int(given) if is_number else given


def reverse_key_of(params: Mapping[str, Any]) -> Callable[[str], str] | None:
    """The function of django-redis that undoes a KEY_FUNCTION."""
    given = params.get("REVERSE_KEY_FUNCTION") or None
    if given == "django_redis.util.default_reverse_key":
        return None
    if not isinstance(given, str):
        return given
    try:
        return cast("Callable[[str], str]", import_string(given))
    except ImportError as problem:
        msg = f"correct or remove the cache's REVERSE_KEY_FUNCTION: {problem}"
        raise ImproperlyConfigured(msg) from None


def ignores_outages(options: Mapping[str, Any]) -> bool:
    """The option ``IGNORE_EXCEPTIONS``. The settings of django-redis may be meant for another cache of the site."""
    if _is_left_over("DJANGO_REDIS_LOG_IGNORED_EXCEPTIONS"):
        warn_once(
            "kvorum's cache does not read DJANGO_REDIS_LOG_IGNORED_EXCEPTIONS: the logger kvorum tells of outages"
        )
    if "IGNORE_EXCEPTIONS" in options:
        return _read(flag, "IGNORE_EXCEPTIONS", options["IGNORE_EXCEPTIONS"])
    if _is_left_over("DJANGO_REDIS_IGNORE_EXCEPTIONS"):
        msg = "kvorum's cache does not read DJANGO_REDIS_IGNORE_EXCEPTIONS, so it raises in an outage: "
        msg += "set IGNORE_EXCEPTIONS to True or False in the cache's OPTIONS"
        warn_once(msg)
    return False


def _is_left_over(name: str) -> bool:
    return bool(settings.configured and getattr(settings, name, False))


def _read[T](read: Callable[[str, object], T], name: str, given: object) -> T:
    try:
        return read(name, given)
    except ValueError as problem:
        msg = f"the cache's {problem}"
        raise ImproperlyConfigured(msg) from None
