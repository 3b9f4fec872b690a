"""What Django's own tests would let pass."""

import asyncio
import os
import random
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from django.contrib.sessions.backends.base import UpdateError
from django.contrib.sessions.middleware import SessionMiddleware
from django.core.cache import cache, caches
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.http import HttpResponse
from django.test import RequestFactory, override_settings

import kvorum
from kvorum_client._sharing.databases import _databases
from kvorum_client.backends.connection import shared_database
from kvorum_client.backends.django import KvorumCache, SessionStore

CHANCE = random.Random(1)
ENGINE = "kvorum_client.backends.django"
YEAR = 365 * 86_400


def configured(url):
    caches = {"default": {"BACKEND": f"{ENGINE}.KvorumCache", "LOCATION": url}}
    return override_settings(CACHES=caches, SESSION_ENGINE=ENGINE)


@pytest.fixture
def db(url):
    with configured(url):
        yield shared_database(url)


def test_a_counter_keeps_its_timeout(db, monkeypatch):
    """``add(k, 0, 3600)`` and then ``incr(k)`` or ``aincr(k)`` is gone after an hour, also from the store."""
    assert cache.add("hits", 0, 3600)
    added = time.time()
    assert (cache.incr("hits"), asyncio.run(cache.aincr("hits"))) == (1, 2)
    (key,) = db.keys(("django-cache", "value"))
    assert db.ttl(key) == pytest.approx(3600, abs=300)
    monkeypatch.setattr(time, "time", lambda: added + 3600)
    assert cache.get("hits") is None
    with pytest.raises(ValueError, match="not found"):
        cache.incr("hits")


def test_half_a_second_is_not_rounded(db):
    """The entry then leaves the store by itself."""
    half = KvorumCache(caches.settings["default"]["LOCATION"], {"TIMEOUT": 0.5})
    assert time.time() + 0.5 <= half.get_backend_timeout() <= time.time() + 0.5
    before = time.time()
    cache.set("half", "here", 0.5)
    assert cache.get("half") == "here" or time.time() > before + 0.5
    time.sleep(0.5)
    assert cache.get("half") is None
    while db.count(("django-cache", "value")):
        time.sleep(0.05)


def test_long_timeouts(db):
    """Two years is a TTL like any other; a hundred is more than one can be."""
    cache.set("two", 2, 2 * YEAR)
    (key,) = db.keys(("django-cache", "value"))
    assert db.ttl(key) == pytest.approx(2 * YEAR, rel=0.01)
    cache.set("hundred", 100, 100 * YEAR)
    assert cache.get_many(["two", "hundred"]) == {"two": 2, "hundred": 100}


def test_threads_count_and_add_without_losses(db):
    """One ``add`` wins, and each sum is returned once."""
    with ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(lambda _: cache.add("n", 0), range(8))) == 1
        assert sorted(pool.map(lambda _: cache.incr("n"), range(40))) == [*range(1, 41)]


async def test_more_than_a_value_or_a_transaction_holds(db):
    """With the async methods; nothing is evicted, and nothing is left."""
    data = {f"small{number}": number for number in range(600)} | {"large": CHANCE.randbytes(12_000_000)}
    assert await cache.aset_many(data) == []
    assert await cache.atouch("large", None)
    assert await cache.ahas_key("large")
    assert await cache.aget_many([*data, "missing"]) == data
    await cache.adelete_many(data)
    assert [*db.keys()] == [("django-cache", "ledger", "", "state")]


@pytest.mark.filterwarnings("ignore::django.core.cache.CacheKeyWarning")
def test_any_text_is_a_key(db):
    """Keys are often made of what a request holds; long ones that differ only at their end stay apart."""
    keys = ["", "\0", "?", "\ud800", "\ud801", "\0" * 990, "x" * 20_000, "x" * 20_001]
    data = {key: number for number, key in enumerate(keys)}
    cache.set_many(data)
    assert cache.get_many(keys) == data
    cache.clear()
    assert db.count() == 0


def visit(cookie=None):
    def view(request):
        request.session["visits"] = request.session.get("visits", 0) + 1
        return HttpResponse(str(request.session["visits"]))

    request = RequestFactory().get("/")
    if cookie:
        request.COOKIES["sessionid"] = cookie
    response = SessionMiddleware(view)(request)
    return int(response.content), response.cookies["sessionid"].value


def test_a_session_outlasts_a_cleared_cache_and_odd_cookies_get_new_ones(db):
    """So do the program's own keys."""
    db.set("own", 1)
    _, cookie = visit()
    cache.clear()
    assert (visit(cookie), db.get("own")) == ((2, cookie), 1)
    assert [visit(odd)[0] for odd in ("x" * 20_000, "\ud800" * 10, "\0" * 10)] == [1, 1, 1]


def test_a_request_that_overlaps_a_logout_cannot_bring_the_session_back(db):
    """Its save is refused."""
    _, cookie = visit()
    slow = SessionStore(cookie)
    slow["visits"] += 1
    SessionStore(cookie).flush()
    with pytest.raises(UpdateError):
        slow.save()
    assert not slow.exists(cookie)


def test_an_outage_logs_nobody_out(cluster):
    """Loading raises after the URL's timeout; Django's sessions in a cache would begin a new one."""
    patient = configured(f"{cluster.url}/outage?timeout=60")
    with patient:
        _, cookie = visit()
    try:
        for node in cluster.nodes:
            node.pause()
        with configured(f"{cluster.url}/outage?timeout=0.2"), pytest.raises(kvorum.UnavailableError):
            SessionStore(cookie).load()
    finally:
        for node in cluster.nodes:
            node.resume()
    with patient:
        assert visit(cookie) == (2, cookie)


def test_an_expired_session_stays_expired_after_downtime(url, request):
    """One that has time left is still there."""
    nodes = [] if url.startswith("file:") else request.getfixturevalue("cluster").nodes
    with configured(url):
        short, long = SessionStore(), SessionStore()
        for session, age in ((long, 3600), (short, 1)):
            session["user"] = "ana"
            session.set_expiry(age)
            session.create()
    assert url not in _databases
    for node in nodes:
        node.kill()
    time.sleep(1)
    for node in nodes:
        node.start()
    with configured(url):
        assert [SessionStore(session.session_key).get("user") for session in (short, long)] == [None, "ana"]


FORKS = """
import asyncio, os, sys
from django.conf import settings
from django.core.cache import cache
settings.configure(CACHES={"default": {"BACKEND": "kvorum_client.backends.django.KvorumCache"}})
cache.set("n", 0)
children = []
for _ in range(2):
    if not (child := os.fork()):
        cache.incr("n")
        asyncio.run(cache.aincr("n"))
        os._exit(0)
    children.append(child)
cache.incr("n")
print([os.waitpid(child, 0)[1] for child in children], cache.get("n"))
"""


def test_workers_that_are_forked_after_the_first_use_share_the_cache(url):
    """As under ``gunicorn --preload``; the URL comes from KVORUM_URL."""
    printed = subprocess.check_output([sys.executable, "-c", FORKS], env=os.environ | {"KVORUM_URL": url}, text=True)
    assert printed == "[0, 0] 5\n"


def test_a_cache_that_is_not_used_opens_nothing(tmp_path, monkeypatch):
    """Each command of manage.py makes the caches, also where there is no database, as while an image is built."""
    monkeypatch.delenv("KVORUM_URL", raising=False)
    for location in (f"file:{tmp_path}/data", ""):
        with configured(location):
            call_command("check", tags=["caches"])
    assert [*tmp_path.iterdir()] == []
    with configured(""), pytest.raises(ImproperlyConfigured, match="KVORUM_URL"):
        cache.incr("n")


def test_wrong_settings_are_named():
    """A list of servers, as for Redis, its URL or its options; sessions beside another cache."""
    with pytest.raises(ImproperlyConfigured, match="no URL of kvorum"):
        KvorumCache("redis://a", {})
    with pytest.raises(ImproperlyConfigured, match="remove timeout from .* part of LOCATION"):
        KvorumCache("kvorum://a", {"OPTIONS": {"timeout": 1, "MAX_ENTRIES": 5}})
    with pytest.raises(ImproperlyConfigured, match="one URL"):
        KvorumCache(["kvorum://a", "kvorum://b"], {})
    with pytest.raises(ImproperlyConfigured, match="must name a KvorumCache"):
        SessionStore()
