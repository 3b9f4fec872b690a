"""Which keys are sessions. The caches never evict those, and the console hides their cookies."""

from __future__ import annotations

import re
from typing import Any, Final, NamedTuple


class SessionKeys(NamedTuple):
    """How the sessions in one subspace are named."""

    subspace: str
    start: str
    """What stands before the cookie."""
    copies: str = ""
    """After ``start``, this marks a copy of a session that is stored elsewhere. A copy may be evicted."""
    has_prefix_in_key: bool = False
    """Whether the site's prefix is part of the stored text. Otherwise the prefix is a subspace."""

    def pattern(self) -> re.Pattern[str]:
        """Matches the key of a session as a program gives it, but not the key of a copy."""
        no_copy = f"(?!{re.escape(self.copies)})" if self.copies else ""
        return re.compile(re.escape(self.start) + no_copy)


DJANGO_ENGINE: Final = SessionKeys("django-sessions", "")
DJANGO_CACHE: Final = SessionKeys("django-cache", "django.contrib.sessions.cache", "d_db", has_prefix_in_key=True)
FLASK_CACHE: Final = SessionKeys("flask-cache", "session:")
SESSION_KEYS: Final = (DJANGO_ENGINE, DJANGO_CACHE, FLASK_CACHE)


class SessionName(tuple[Any, ...]):
    """The key of a session in a cache. The stored key may not show that, because a site can hash its keys."""

    __slots__ = ()
