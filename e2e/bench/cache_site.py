"""One process of a Django site, and its calls of the cache. Every call checks what it reads."""

import itertools
import random
import time
from importlib import import_module
from typing import Any, Final

import django
from django.conf import settings
from django.core import signals
from django.core.cache import caches

USERS: Final = 200
PRODUCTS: Final = 200
FRAGMENTS: Final = 4
LARGE_KEYS: Final = 20
BATCHES: Final = 6
BATCH_KEYS: Final = 3
SINGLE_SETS: Final = 4
THROTTLE_S: Final = 60
THROTTLE_TIMES_MAX: Final = 30
KVORUM: Final = "kvorum_client.backends.django"


def on_kvorum(url: str, *, in_memory: bool) -> dict[str, Any]:
    """Django's settings for a cache and sessions on kvorum."""
    cache = {"BACKEND": f"{KVORUM}.KvorumCache", "LOCATION": url, "OPTIONS": {"IN_MEMORY": in_memory}}
    return {"CACHES": {"default": cache}, "SESSION_ENGINE": KVORUM}


def on_redis(url: str) -> dict[str, Any]:
    """Django's settings for a cache and sessions on Redis."""
    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}
    return {"CACHES": {"default": cache}, "SESSION_ENGINE": "django.contrib.sessions.backends.cache"}


def markup(size: int) -> str:
    """Invented HTML, which compresses about as well as a real page."""
    chance = random.Random(size)
    words = ["".join(chance.choices("aeioubdklmnrst", k=6)) for _ in range(300)]
    text = ""
    while len(text) < size:
        title = " ".join(chance.choices(words, k=8))
        text += f'<li class="product"><a href="/products/{chance.randrange(100_000)}/">{title}</a></li>\n'
    return text[:size]


SMALL: Final = markup(300)
MEDIUM: Final = markup(2000)
LARGE: Final = markup(100_000)


class Site:
    """It configures Django, so a process can have only one."""

    def __init__(self, chosen: dict[str, Any], number: int = 0, users: int = USERS) -> None:
        settings.configure(SECRET_KEY="only for this benchmark", INSTALLED_APPS=["django.contrib.sessions"], **chosen)
        django.setup()
        self.cache = caches["default"]
        self._sessions = import_module(settings.SESSION_ENGINE).SessionStore
        self._users = users
        self._chance = random.Random(number)
        self._new_keys = (f"new:{number}:{count}" for count in itertools.count())
        self.calls = {
            "page": self.page,
            "reading-page": self.reading_page,
            "page-many": self.page_many,
            "get": self.get,
            "set-2k": self.set_2k,
            "set-100k": self.set_100k,
        }

    def _session(self, user: int) -> Any:
        return self._sessions(f"session{user:025}")

    def log_in(self) -> None:
        """Give every user a session."""
        for user in range(self._users):
            session = self._session(user)
            session._session_cache = {"_auth_user_id": str(user), "_auth_user_hash": f"{user:064x}", "cart": [1, 2, 3]}  # noqa: SLF001 - a load would choose another key
            session.save(must_create=True)

    def fill(self) -> None:
        """Write the entries that the calls read."""
        entries = {f"fragment:{number}": SMALL for number in range(FRAGMENTS)}
        entries |= {f"user:{number}": SMALL for number in range(self._users)}
        entries |= {f"product:{number}": MEDIUM for number in range(PRODUCTS)}
        self.cache.set_many(entries, None)

    def _product(self) -> str:
        """A tenth of the products gets nearly half of the calls."""
        return f"product:{int(PRODUCTS * self._chance.random() ** 3)}"

    def get(self) -> None:
        """Read a product of 2 kB."""
        assert self.cache.get(self._product()) == MEDIUM

    def set_2k(self) -> None:
        """Write a new key."""
        self.cache.set(next(self._new_keys), MEDIUM)

    def set_100k(self) -> None:
        """Replace one of a few large values."""
        self.cache.set(f"large:{self._chance.randrange(LARGE_KEYS)}", LARGE)

    def page(self) -> None:
        """Load a session, pass a throttle, and make eight gets, of which one misses and is set."""
        user = self._begin_page()
        self._throttle(user)
        self._seven_hits(user)
        key = next(self._new_keys)
        assert self.cache.get(key) is None
        self.cache.set(key, MEDIUM)
        signals.request_finished.send(None)

    def reading_page(self) -> None:
        """Load a session, and make eight gets."""
        user = self._begin_page()
        self._seven_hits(user)
        self.get()
        signals.request_finished.send(None)

    def page_many(self) -> None:
        """The mix of a CMS: a reading page, batches that are read and written back, and single sets."""
        self.reading_page()
        for _ in range(BATCHES):
            batch = {f"product:{number}": MEDIUM for number in self._chance.sample(range(PRODUCTS), BATCH_KEYS)}
            assert self.cache.get_many([*batch]) == batch
            self.cache.set_many(batch, None)
        for _ in range(SINGLE_SETS):
            self.cache.set(self._product(), MEDIUM, None)

    def _begin_page(self) -> int:
        signals.request_started.send(None)
        user = self._chance.randrange(self._users)
        assert self._session(user)["_auth_user_id"] == str(user)
        return user

    def _throttle(self, user: int) -> None:
        """Read the times of the user's latest requests and write them back, as Django REST framework does."""
        key, now = f"throttle:{user}", time.time()
        latest = self.cache.get(key, [])[:THROTTLE_TIMES_MAX]
        self.cache.set(key, [now, *(moment for moment in latest if moment > now - THROTTLE_S)], THROTTLE_S)

    def _seven_hits(self, user: int) -> None:
        for number in range(FRAGMENTS):
            assert self.cache.get(f"fragment:{number}") == SMALL
        assert self.cache.get(f"user:{user}") == SMALL
        self.get()
        self.get()
