"""What the caches do with sessions among other keys, and what they say of a dropped write."""

from unittest import mock

import pytest

from kvorum_client.backends.cache import Cache
from kvorum_client.backends.connection import in_memory
from kvorum_client.backends.django import KvorumCache as DjangoCache
from kvorum_client.backends.flask import KvorumCache as FlaskCache
from kvorum_client.backends.values import Values


@pytest.fixture(autouse=True)
def _databases():
    with in_memory():
        yield


@pytest.mark.parametrize("framework", ["Django", "Flask"])
def test_no_call_makes_a_session_evictable(framework):
    """Counters outlast pages, so the flood consists of counters."""
    if framework == "Django":
        cache, start = DjangoCache("memory:", {"OPTIONS": {"MAX_ENTRIES": 5}}), "django.contrib.sessions.cache"
        increment = cache.incr
    else:
        cache, start = FlaskCache("memory:", threshold=5), "session:"
        increment = cache.inc
    cache.set_many({f"{start}mixed": 1, f"{start}counted": 1, f"{start}anew": 1, "page": 1}, 3600)
    assert (cache.get("page"), increment(f"{start}counted")) == (1, 2)
    cache.delete(f"{start}anew")
    cache.set(f"{start}anew", 3, 3600)

    for number in range(30):
        cache.add(f"counter{number}", 1, 3600)

    assert [cache.get(key) for key in ("page", "counter0")] == [None, None]
    assert [cache.get(start + key) for key in ("mixed", "counted", "anew")] == [1, 2, 3]


def test_sessions_and_pages_share_one_commit():
    """So no reader sees only a part of a `set_many`."""
    cache = FlaskCache("memory:")
    with mock.patch.object(Values, "overwrite", autospec=True, side_effect=Values.overwrite) as commit:
        cache.set_many({"session:ana": 1, "page": 2})

    assert (commit.call_count, cache.get_many("session:ana", "page")) == (1, [1, 2])


@pytest.mark.parametrize(
    "make",
    [
        lambda: FlaskCache("memory:", key_prefix="shop", in_memory=True),
        lambda: FlaskCache("memory:", key_prefix=lambda: "shop", in_memory=True),
        lambda: DjangoCache("memory:", {"KEY_PREFIX": "shop", "OPTIONS": {"IN_MEMORY": True}}),
        lambda: Cache("memory:", "shop", in_memory=True),
    ],
)
def test_warning_of_a_dropped_write_names_the_cache(make, caplog):
    """The value is too large."""
    make().set("page", bytes(2_000_000))

    assert "the cache's prefix is 'shop'" in caplog.text
