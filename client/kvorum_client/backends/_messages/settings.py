"""Reads the settings of the channel layer and of the Socket.IO managers. Each ValueError names its setting."""

from __future__ import annotations

import re
import sys
from typing import Any, Final

from kvorum_client.backends._base.settings import is_unset, seconds, size, whole_number
from kvorum_client.backends._messages.topics import BYTES_PER_MINUTE, log
from kvorum_client.database import AsyncDatabase, Database, Subspace
from kvorum_client.toolkit import KEY_TTL, check_url

CAPACITY: Final = 100
EXPIRY_S: Final = 60
GROUP_EXPIRY_S: Final = 86_400

_LEFT_OVER: Final = {
    "hosts": 'kvorum finds its cluster by "url"',
    "symmetric_encryption_keys": "kvorum stores messages without encryption",
    "serializer_format": "kvorum stores messages as CBOR",
    "random_prefix_length": "kvorum tells equal messages apart without a prefix",
    "on_disconnect": "kvorum keeps its consumers running through an outage",
    "on_reconnect": "kvorum keeps its consumers running through an outage",
}
"""The keys of channels-redis that the layer lacks, and why."""

_KEYS: Final = "the keys are url, prefix, expiry, group_expiry, capacity, channel_capacity and bytes_per_minute"


def causes_against(keys: list[str]) -> str:
    """Say why the layer does not take these keys of ``CONFIG``."""
    causes = dict.fromkeys(_LEFT_OVER.get(key, _KEYS) for key in keys)
    return "; ".join(causes)


def check_source(owner: str, source: object) -> None:
    """Refuse what is neither a URL nor a database. A malformed URL gets a warning, since tests need no valid one."""
    if not isinstance(source, str | Database | AsyncDatabase | None):
        msg = f"url must be one URL, such as kvorum://host1,host2/app, not a {type(source).__name__}"
        raise ValueError(msg)  # noqa: TRY004 - like every wrong setting
    if isinstance(source, str) and source:
        try:
            check_url(source)
        except ValueError as problem:
            log.warning("%s cannot use its URL: %s", owner, problem)


def check_name(name: str, given: Any) -> None:
    """Refuse what cannot name a subspace."""
    try:
        Subspace() / given
    except TypeError, ValueError:
        msg = f"{name} must be text, not a {type(given).__name__}"
        raise ValueError(msg) from None


def bytes_per_minute_of(given: object) -> int:
    """Read ``bytes_per_minute``."""
    if is_unset(given):
        return BYTES_PER_MINUTE
    return _limit("bytes_per_minute", given, least=1) if isinstance(given, float) else size("bytes_per_minute", given)


def capacity_of(given: object, *, has_exceptions: bool) -> int:
    """Read ``capacity``. With 0, only the channels in ``channel_capacity`` get messages."""
    return CAPACITY if is_unset(given) else _limit("capacity", given, least=0 if has_exceptions else 1)


def channel_capacities_of(given: Any) -> dict[Any, int]:
    """Read ``channel_capacity``. A pattern whose value is not set has no effect."""
    if not given:
        return {}
    if not hasattr(given, "items"):
        msg = f'channel_capacity must be a dict, such as {{"thumbnails*": 500}}, not a {type(given).__name__}'
        raise ValueError(msg)
    for pattern in given:
        text = pattern.pattern if isinstance(pattern, re.Pattern) else pattern
        if not isinstance(text, str) and not hasattr(text, "match"):
            msg = f"a key of channel_capacity must be text or a regular expression of text, not {type(text).__name__}"
            raise ValueError(msg)
    limits = {pattern: value for pattern, value in given.items() if not is_unset(value)}
    return {pattern: _limit("a value of channel_capacity", value, least=0) for pattern, value in limits.items()}


def expiry_of(given: object) -> float:
    """Read ``expiry``, which becomes the TTL of keys."""
    shortest_s, longest_s, allowed = KEY_TTL
    expiry_s = EXPIRY_S if is_unset(given) else seconds("expiry", given)
    if not shortest_s <= expiry_s <= longest_s:
        msg = f"expiry must be {allowed}, not {expiry_s:g} s"
        raise ValueError(msg)
    return expiry_s


def group_expiry_of(given: object) -> float:
    """Read ``group_expiry``, which may be infinite."""
    expiry_s = GROUP_EXPIRY_S if is_unset(given) else seconds("group_expiry", given)
    if expiry_s <= 0:
        msg = f"group_expiry must be more than 0 seconds, not {expiry_s:g}: no channel would stay in a group"
        raise ValueError(msg)
    return expiry_s


def _limit(name: str, given: object, least: int) -> int:
    """A float may be the result of a division, or infinite."""
    if isinstance(given, float) and given >= least:
        return int(min(given, sys.maxsize))
    return whole_number(name, given, least=least)
