"""A site's tests freeze the clock, and expect what Django's own cache in memory does."""

import pytest
from django.core.cache.backends.locmem import LocMemCache
from freezegun import freeze_time

from kvorum_client.backends.connection import in_memory
from kvorum_client.backends.django import KvorumCache


@pytest.mark.parametrize("kind", [LocMemCache, KvorumCache])
def test_timeouts_follow_the_clock(kind):
    """A value ends exactly at its timeout, and an older one outlives a visit to the past."""
    with in_memory():
        cache = kind("file:./unused", {})
        cache.set("session", "ana", 3600)
        with freeze_time("2020-01-01") as clock:
            cache.set_many({"brief": 1, "longer": 2}, 300)
            cache.touch("longer", 600)
            clock.tick(299)
            assert cache.get("brief") == 1
            clock.tick(1)
            assert cache.get_many(["brief", "longer"]) == {"longer": 2}
        assert cache.get_many(["session", "longer"]) == {"session": "ana"}
