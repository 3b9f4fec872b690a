"""What Django's cache evicts and what it spares, and the calls that users of django-redis make."""

import math
import pickle
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from django.contrib.sessions.backends.cache import SessionStore as SessionInTheCache
from django.core.cache import cache
from django.core.exceptions import ImproperlyConfigured
from django.test import override_settings

from kvorum_client.backends.connection import in_memory
from kvorum_client.backends.django import KvorumCache, LockError, SessionStore

BACKEND = "kvorum_client.backends.django.KvorumCache"
PAGES = [f"page{number}" for number in range(40)]


def configured(**settings):
    default = {"BACKEND": BACKEND, "LOCATION": "memory:", "OPTIONS": {"MAX_ENTRIES": 10}}
    return override_settings(CACHES={"default": default | settings})


@pytest.fixture(autouse=True)
def _cache():
    with in_memory(), configured():
        yield


def crawl():
    for page in PAGES:
        cache.set(page, "text")


@pytest.mark.parametrize("settings", [{}, {"KEY_FUNCTION": lambda key, *_: key.encode().hex()}])
def test_a_crawler_evicts_no_session_lock_or_other_cache(settings):
    """Sessions of both engines, locks of both kinds, and a cache that differs only in its prefix."""
    with configured(**settings):
        other, sessions = KvorumCache("memory:", {"KEY_PREFIX": "other"}), [SessionStore(), SessionInTheCache()]
        for session in sessions:
            session["user"] = "ana"
            session.save()
            session.save()
        assert [other.set("key", 1, nx=True), cache.add("lock", 1), cache.lock("report").acquire()] == [True] * 3
        assert cache.touch(sessions[1].cache_key)
        crawl()
        assert [type(session)(session.session_key)["user"] for session in sessions] == ["ana", "ana"]
        assert (other.get("key"), cache.add("lock", 2), cache.lock("report").locked()) == (1, False, True)
        assert ([*cache.get_many(PAGES)], cache.stats().evictions) == (PAGES[-9:], 31)


def test_many_added_values_and_one_large_call_keep_the_budget():
    """``get_or_set`` adds its values."""
    for page in PAGES:
        cache.get_or_set(page, "text")
    assert [*cache.get_many(PAGES)] == PAGES[-10:]
    assert cache.set_many({f"many{number}": 1 for number in range(600)}) == []
    assert len(cache.keys("*")) == 10


def test_entries_of_an_earlier_release_are_read_and_evicted_but_its_sessions_stay():
    """They have no rows in the ledger."""
    values, session = cache._entries.logic.values, "django.contrib.sessions.cacheabc"
    old = {(f":1:{key}",): pickle.dumps(bytes(300)) for key in (session, *range(120))}
    cache._connection.run(values.set_many(old, math.inf))
    assert cache.get("7") == bytes(300)
    crawl()
    crawl()
    assert cache.keys("*") == [session, *PAGES[-10:]]


@pytest.mark.filterwarnings("ignore::django.core.cache.CacheKeyWarning")
def test_a_sweep_of_the_longest_keys_fits_into_a_transaction():
    """Each has 4 kB."""
    for start in (0, 250):
        assert cache.set_many({f"{start + number}" + "\U0001f600" * 990: 1 for number in range(250)}) == []
    assert len(cache.keys("*")) == 10


def test_set_many_names_what_it_has_dropped():
    """The rest is written."""
    with configured(OPTIONS={"MAX_BYTES": 1000}):
        cache.set("large", "older")
        assert cache.set_many({"large": bytes(1000), "small": 1}) == ["large"]
        assert (cache.add("large", bytes(1000)), cache.get_many(["large", "small"])) == (False, {"small": 1})
        assert (cache.stats().hits, cache.stats().misses, cache.stats().dropped) == (1, 1, 2)


def test_ttl_and_nx():
    """A missing key has 0 seconds, and one without a timeout None."""
    assert [cache.set("a", 1, 10_000, nx=True), cache.set("a", 2, nx=True), cache.set("b", 1, None)] == [
        True,
        False,
        None,
    ]
    assert (cache.get("a"), cache.ttl("b"), cache.ttl("c")) == (1, None, 0)
    assert 9000 < cache.ttl("a") <= 10_000


def test_patterns_are_those_of_redis_within_one_prefix_and_version():
    """A prefix is no pattern."""
    ours, other = (KvorumCache("memory:", {"KEY_PREFIX": prefix}) for prefix in ("a:*", "a:b"))
    for each in (ours, other):
        each.set_many(dict.fromkeys(["u:1", "u:2", "u:*", "u:10", "v"], 1))
    ours.set("u:3", 1, version=2)
    ours.set("u:4", 1, timeout=0)
    found = [ours.keys(pattern) for pattern in ("u:?", "u:[^1*]", r"u:\*", "*0", "u")]
    assert found == [["u:*", "u:1", "u:2"], ["u:2"], ["u:*"], ["u:10"], []]
    assert [ours.delete_pattern("u:*", itersize=10), ours.delete_pattern("u:*")] == [4, 0]
    assert (ours.keys("*"), ours.keys("*", version=2), ours.delete_pattern("*", prefix="a:b")) == (["v"], ["u:3"], 5)


def test_a_lock_has_one_holder():
    """It outlasts ``clear``, and belongs to its thread."""
    with cache.lock("report", timeout=1000) as lock:
        cache.clear()
        assert (lock.owned(), cache.lock("report").acquire(blocking=False)) == (True, False)
        with pytest.raises(LockError, match="not free"), cache.lock("report", sleep=0.01, blocking_timeout=0.03):
            pass
        with ThreadPoolExecutor(1) as pool, pytest.raises(LockError, match="not held"):
            pool.submit(lock.release).result()
        assert (lock.extend(1000), lock.db.ttl(lock.name) > 1000) == (True, True)
        assert (lock.reacquire(), lock.db.ttl(lock.name) <= 1000) == (True, True)
    assert not lock.locked()


def test_a_lock_ends_at_its_timeout():
    """Its former holder cannot release that of the next one."""
    first, second, began = cache.lock("report", timeout=0.2), cache.lock("report"), time.monotonic()
    assert [first.acquire(), second.acquire(), time.monotonic() - began > 0.1] == [True] * 3
    with pytest.raises(LockError):
        first.release()
    assert second.owned()


@pytest.mark.parametrize(
    ("options", "text"),
    [({"CLIENT_CLASS": "a"}, "remove CLIENT_CLASS"), ({"MAX_BYTES": "1 Gbit"}, "MAX_BYTES must be")],
)
def test_wrong_options_say_what_to_do(options, text):
    """When the cache is made."""
    with pytest.raises(ImproperlyConfigured, match=text):
        KvorumCache("memory:", {"OPTIONS": options})


@pytest.mark.parametrize("options", [{"MAX_ENTRIES": -1}, {"CLIENT_CLASS": "", "MAX_BYTES": ""}])
def test_options_that_mean_nothing_are_no_limit(options):
    """0.6.0 took any MAX_ENTRIES, and a site may fill its options from variables that are not set."""
    assert KvorumCache("memory:", {"OPTIONS": options})._limits == (math.inf, math.inf)
