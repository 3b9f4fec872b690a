"""A site goes on without its cache and its rate limits."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import flask
import flask_limiter
import pytest
from django.test import override_settings
from limits.storage import storage_from_string

import kvorum
import kvorum_client.backends.limits  # noqa: F401 - registers the schemes
from kvorum.testing import wait_for
from kvorum_client._sharing.databases import _databases
from kvorum_client.backends.django import KvorumCache, SessionStore

IGNORING = {"OPTIONS": {"IGNORE_EXCEPTIONS": True}}


@pytest.fixture
def impatient(cluster, request):
    url = f"{cluster.url}/{request.node.name}?timeout=0.5"
    yield url
    _databases.pop(url).close()


@contextlib.contextmanager
def without_quorum(cluster):
    try:
        for node in cluster.nodes:
            node.pause()
        yield
    finally:
        for node in cluster.nodes:
            node.resume()


def test_the_cache_counts_an_outage_as_a_miss_if_told_to(cluster, impatient, caplog):
    """Only the first call is sent, whichever thread makes the others: the old value is still there afterwards."""
    cache = KvorumCache(impatient, IGNORING)
    wait_for(lambda: cache.set_many({"n": 1}) == [] or None, "a write", cluster.nodes)
    caplog.clear()
    with without_quorum(cluster), ThreadPoolExecutor(1) as other_thread:
        assert cache.get("n", "default") == "default"
        assert other_thread.submit(lambda: KvorumCache(impatient, IGNORING).set_many({"n": 2})).result() == ["n"]
        assert (cache.get_many(["n"]), cache.get_or_set("n", 3), asyncio.run(cache.aget("n"))) == ({}, 3, None)
        assert [cache.add("n", 4), cache.touch("n"), cache.has_key("n"), cache.delete("n")] == [False] * 4
        assert [cache.set("n", 5), cache.delete_many(["n"]), cache.clear()] == [None] * 3
        with pytest.raises(ValueError, match="not found"):
            cache.incr("n")
        with pytest.raises(kvorum.UnavailableError, match="^(?!not tried)"):
            KvorumCache(impatient, {}).get("n")
        assert caplog.text.count("does not answer, so") == 1
    assert wait_for(lambda: cache.get("n"), "the cache", cluster.nodes) == 1


def test_flask_limiter_falls_back_and_no_further_request_waits(cluster, impatient):
    """Blocking and async storages fail without trying, and find the cluster again by themselves."""
    app, storage = flask.Flask("shop"), storage_from_string(impatient)
    limiter = flask_limiter.Limiter(lambda: "ana", app=app, storage_uri=impatient, in_memory_fallback_enabled=True)
    app.get("/")(limiter.limit("3/day")(lambda: "ok"))
    with without_quorum(cluster):
        assert [app.test_client().get("/").status_code for _ in range(4)] == [200, 200, 200, 429]
        assert not storage.check()
        with pytest.raises(kvorum.UnavailableError, match="not tried"):
            storage.incr("key", 10)
        with pytest.raises(kvorum.UnavailableError, match="not tried"):
            asyncio.run(storage_from_string(f"async+{impatient}").incr("key", 10))
    wait_for(lambda: storage.check() or None, "the storage", cluster.nodes)


def test_a_request_waits_once_for_its_session(cluster, impatient, monkeypatch):
    """Django's error report asks again. A session that lives on, as that of a websocket, recovers."""
    monkeypatch.setattr("kvorum_client.backends._django.sessions.monotonic", lambda: 100)
    cache = KvorumCache(impatient, IGNORING)
    cache.get("n")  # the database outlasts the settings
    settings = {"BACKEND": f"{KvorumCache.__module__}.KvorumCache", "LOCATION": impatient}
    with override_settings(CACHES={"default": settings}):
        session, calls = SessionStore("a" * 32), []
        run = session._run
        session._run = lambda work: calls.append(work) or run(work)
        with without_quorum(cluster):
            for _ in range(5):
                with pytest.raises(kvorum.UnavailableError):
                    session.get("user")
        assert len(calls) == 1
        monkeypatch.setattr("kvorum_client.backends._django.sessions.monotonic", lambda: 106)
        wait_for(lambda: cache.set_many({"n": 1}) == [] or None, "a write", cluster.nodes)
        assert session.load() == {}
