"""The memory cache of a real node on `memory:`, under a test's clock."""

from datetime import timedelta

import pytest
from freezegun import freeze_time

import kvorum
from kvorum_client.backends.cache import Cache

pytestmark = pytest.mark.slow


def frozen(days):
    """Other tests may have imported `kubernetes`, whose lazy modules fail when freezegun searches them for clocks."""
    return freeze_time(timedelta(days=days), ignore=["kubernetes"])


@pytest.fixture
def cache():
    with kvorum.connect("memory:?timeout=60") as db:
        cache = Cache(db, in_memory=True)
        for number in range(30):  # only a warm client makes its calls without the event loop
            cache.set("warm", number)
            cache.get("warm")
        yield cache


def test_clock_that_was_behind_ends_with_its_patch(cache):
    """For reads and for writes."""
    with frozen(days=-1):
        cache.set("yesterday", "page", ttl=60)
        assert cache.get("yesterday") == "page"
    assert cache.get("yesterday") is None
    cache.set("today", "page", ttl=600)
    cache.delete("another")

    assert cache.get("today") == "page"


def test_clock_that_was_ahead_has_ended_only_what_the_test_has_read(cache):
    """As in Django's LocMemCache."""
    cache.set("read", "page", ttl=600)
    cache.set("unread", "page", ttl=600)
    with frozen(days=1):
        assert cache.get("read") is None

    assert (cache.get("unread"), cache.get("read")) == ("page", None)
