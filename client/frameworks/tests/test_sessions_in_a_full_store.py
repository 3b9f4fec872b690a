"""Users log in and out, and views take locks, while the store refuses other writes."""

import os
from importlib import import_module

import pytest
from django.test import override_settings

import kvorum
from kvorum.testing import LocalCluster, wait_for
from kvorum_client.backends.connection import _databases
from kvorum_client.backends.django import KvorumCache as DjangoCache
from kvorum_client.backends.flask import KvorumCache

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
