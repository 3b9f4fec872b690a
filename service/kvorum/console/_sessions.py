"""The name of a session of Django or Flask is its cookie. So all sessions of a folder are one key to the console."""

from __future__ import annotations

import re
from typing import Any, Final

from kvorum_client._api.inspection import Inspector
from kvorum_client.backends._base.session_keys import SESSION_KEYS, SessionKeys

HIDDEN: Final = "···· (sessions are hidden)\0".encode()
"""It sorts after every cookie, so a listing that goes on behind it skips them all."""

_BELOW: Final = r"\0\x02[^\0]*\0\x02(?:value|chunks)\0\x02"
"""What stands between a subspace and a session's name. A bound of a range may be cut, so keys are not unpacked."""
_BOUND_CHARACTERS: Final = 6
"""Of a cookie's 32 or more. Those of Django's engine ``cached_db`` follow four characters that are always the same."""


def _before_cookie_in_key(keys: SessionKeys) -> bytes:
    folder = "" if keys.has_prefix_in_key else re.escape(keys.subspace) + _BELOW
    return f"{folder}{re.escape(keys.start)}".encode()


def _before_cookie_in_value(keys: SessionKeys) -> bytes:
    start_of_text = "" if keys.has_prefix_in_key else r"\x02"
    return f"{start_of_text}{re.escape(keys.start)}(?:{re.escape(keys.copies)})?".encode()


_OF_CACHES: Final = [keys for keys in SESSION_KEYS if keys.start]
_IN_KEY: Final = re.compile(rb"(?:%b)(?=[\0-\x7f])" % b"|".join(map(_before_cookie_in_key, SESSION_KEYS)))
_IN_VALUE: Final = re.compile(rb"(%b)[\w-]{32}" % b"|".join(map(_before_cookie_in_value, _OF_CACHES)))


def masked(key: bytes, stand_in: bytes = HIDDEN) -> bytes:
    """A key with something else in place of its cookie."""
    return key[: found.end()] + stand_in if (found := _IN_KEY.search(key)) else key


def blurred(bound: bytes) -> bytes:
    """A bound of a range, with only the first characters of a cookie. So many sessions can be read page by page."""
    return bound[: found.end() + _BOUND_CHARACTERS] if (found := _IN_KEY.search(bound)) else bound


def starred(value: bytes) -> bytes:
    """A value with stars in place of cookies: the cache keeps notes that name its entries."""
    return _IN_VALUE.sub(rb"\1" + b"*" * 32, value)


class Discreet(Inspector):
    """Names no session."""

    async def keys(self, begin: bytes, end: bytes, version: int, limit: int) -> tuple[list[bytes], bool]:
        """A bound among the sessions moves before them, or a search could spell out a cookie."""
        begin, end = masked(begin, b""), masked(end, b"")
        keys, has_more = await super().keys(begin, end, version, limit) if begin < end else ([], False)
        return [*dict.fromkeys(map(masked, keys))], has_more

    async def changes(self, *arguments: Any) -> Any:
        """Without the names and values of sessions."""
        reply = await super().changes(*arguments)
        for event in reply.events:
            if (key := masked(event.key)) != event.key:
                event.key, event.value = key, b""
        return reply
