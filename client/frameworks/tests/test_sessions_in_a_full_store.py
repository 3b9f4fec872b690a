"""Users log in and out, and views take locks, while the store refuses other writes."""

import os
from contextlib import nullcontext
from importlib import import_module

import pytest
from django.test import override_settings

import kvorum
from kvorum.testing import LocalCluster, wait_for
from kvorum_client._sharing.databases import _databases
from kvorum_client.backends._caches.durable import entries
from kvorum_client.backends.django import KvorumCache as DjangoCache
from kvorum_client.backends.flask import KvorumCache
from kvorum_client.backends.values import COMMIT_VALUES

SETTINGS = "[quota]\nsoft_limit_bytes = 1\n[rocksdb]\nwrite_buffer_size_mb = 1"


@pytest.fixture(scope="module")
def full_url(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("full"), size=1, settings=SETTINGS) as cluster:
        cluster.start()
        url = f"{cluster.url}/shop?timeout=60"
        with kvorum.connect(url) as db:

            def is_refused():
                try:
                    db.set("filler", os.urandom(100_000).hex())
                except kvorum.QuotaExceededError:
                    return True
                return False

            wait_for(is_refused, "the quota", cluster.nodes)
        yield url
        if url in _databases:
            _databases.pop(url).close()


@pytest.mark.parametrize("in_memory", [False, True])
@pytest.mark.parametrize("engine", ["kvorum_client.backends.django", "django.contrib.sessions.backends.cache"])
def test_django_logs_in_and_out(full_url, engine, in_memory):
    """A login gives the session a new key."""
    cache = {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": full_url}
    with override_settings(CACHES={"default": cache | {"OPTIONS": {"IN_MEMORY": in_memory}}}):
        store = import_module(engine).SessionStore
        session = store()
        session["cart"] = [1]
        session.save()
        session.cycle_key()
        session["user"] = "ana"
        session.save()
        key = session.session_key

        assert dict(store(key).items()) == {"cart": [1], "user": "ana"}
        session.flush()
        assert not store().exists(key)


def test_lock_of_the_cache_is_taken_extended_and_released(full_url):
    """It still keeps others out."""
    cache = DjangoCache(full_url, {})
    other = cache.lock("checkout", blocking=False)

    with cache.lock("checkout", timeout=600) as held:
        assert [held.extend(60), held.extend(600, replace_ttl=True), held.reacquire()] == [True] * 3
        assert not other.acquire()
    assert other.acquire()
    other.release()
    assert not other.locked()


def test_flask_keeps_sessions_and_drops_pages(full_url):
    """A page gets no reserve."""
    cache = KvorumCache(full_url)

    assert [cache.set("session:abc", {"user": "ana"}), cache.set("page", "text")] == [True, False]
    assert cache.get_many("session:abc", "page") == [{"user": "ana"}, None]
    assert cache.set_many({"page": "text", "session:abc": {"user": "bo"}}) == ["session:abc"]
    assert cache.get_many("session:abc", "page") == [{"user": "bo"}, None]


def test_without_a_reserve_only_a_write_of_sessions_alone_raises(full_url, monkeypatch):
    """Compactions refill the reserve at any moment, so here the cache does not ask for the reserve."""
    cache = KvorumCache(full_url, key_prefix="no reserve")
    keys = ["session:mixed", "session:in a later commit", "session:counted", "session:alone"]
    cache.set_many(dict.fromkeys(keys, 1))
    assert cache.inc("session:counted") == cache.get("session:counted") == 2
    monkeypatch.setattr(entries, "Reserved", nullcontext)
    pages = {f"page{number}": 1 for number in range(COMMIT_VALUES)}

    assert cache.set_many({"page": 2, "session:mixed": 2}) == []
    assert cache.set_many(pages | {"session:in a later commit": 2}) == []
    assert cache.inc("session:counted") == 3
    with pytest.raises(kvorum.QuotaExceededError):
        cache.set("session:alone", 2)

    assert cache.get_many(*keys) == [None, None, None, 1]
    assert cache.stats().dropped == len(pages) + 4
