"""In an outage, one call of a page waits. The cluster is a port on which nothing listens."""

import asyncio
import contextlib
import subprocess
import sys

import flask
import flask_caching
import flask_limiter
import pytest
from asgiref.testing import ApplicationCommunicator
from django.core.cache import cache
from django.core.handlers.asgi import ASGIHandler
from django.http import JsonResponse
from django.test import Client, override_settings
from django.urls import path

import kvorum
import kvorum_client.backends.limits  # noqa: F401 - registers the schemes
from kvorum.testing import find_free_ports
from kvorum_client._sharing.databases import _databases
from kvorum_client.backends import breaker
from kvorum_client.backends.connection import in_memory
from kvorum_client.backends.django import KvorumCache

WAITS, FAILS_AT_ONCE = "waits", "fails at once"


@pytest.fixture
def silent():
    (port,) = find_free_ports(1)
    url = f"kvorum://127.0.0.1:{port}/shop?timeout=0.1"
    yield url
    if url in _databases:
        _databases.pop(url).close()


@pytest.fixture
def waits(monkeypatch):
    """The errors of the calls that were tried in a request."""
    found, trip = [], breaker._trip
    monkeypatch.setattr(breaker, "_trip", lambda client, cause: found.append(cause) or trip(client, cause))
    return found


def fate(call, *args):
    with pytest.raises(kvorum.UnavailableError) as failure:
        call(*args)
    return FAILS_AT_ONCE if "not tried" in str(failure.value) else WAITS


def page(request):
    with contextlib.suppress(kvorum.UnavailableError):
        request.session.exists("a" * 32)
    return JsonResponse(
        [fate(cache.get, "key"), fate(cache.set, "key", 1), fate(cache.lock("key").acquire)], safe=False
    )


async def async_page(_):
    failures = await asyncio.gather(cache.aget("key"), cache.aset("key", 1), return_exceptions=True)
    return JsonResponse(["not tried" in str(each) for each in failures], safe=False)


def page_without_errors(request):
    cache.get("key")
    return JsonResponse(fate(request.session.exists, "a" * 32), safe=False)


urlpatterns = [path("", page), path("async", async_page), path("ignoring", page_without_errors)]


def site(url, engine="kvorum_client.backends.django", **options):
    return override_settings(
        ROOT_URLCONF=__name__,
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        SESSION_ENGINE=engine,
        CACHES={
            "default": {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": url, "OPTIONS": options}
        },
    )


@pytest.mark.parametrize(
    "engine",
    [
        "kvorum_client.backends.django",
        "django.contrib.sessions.backends.cache",
        "django.contrib.sessions.backends.cached_db",
    ],
)
def test_each_page_of_django_waits_once(silent, waits, engine):
    """A task in the same thread keeps its patience."""
    with site(silent, engine):
        assert [Client().get("/").json() for _ in range(2)] == [[FAILS_AT_ONCE] * 3] * 2
        assert len(waits) == 2
        assert [fate(cache.get, "key") for _ in range(2)] == [WAITS] * 2


def test_the_wait_of_a_cache_that_ignores_outages_counts(silent):
    """The session does not wait again."""
    with site(silent, IGNORE_EXCEPTIONS=True):
        assert Client().get("/ignoring").json() == FAILS_AT_ONCE


async def test_an_async_page_waits_once(silent):
    """Django's handler gives each request a thread."""
    with site(silent):
        for _ in range(2):
            browser = ApplicationCommunicator(ASGIHandler(), {"type": "http", "method": "GET", "path": "/async"})
            await browser.send_input({"type": "http.request"})
            assert (await browser.receive_output(60))["status"] == 200
            assert (await browser.receive_output(60))["body"] == b"[false, true]"
            await browser.wait(60)


FIRST_PAGE = """
import sys, django
from django.conf import settings
from django.core.cache import cache
from django.http import HttpResponse
from django.test import Client
from django.urls import path

def page(request):
    for _ in range(2):
        try:
            cache.get("key")
        except Exception as problem:
            print("not tried" in str(problem))
    return HttpResponse()

urlpatterns = [path("", page)]
backend = {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": sys.argv[1]}
settings.configure(ROOT_URLCONF="__main__", CACHES={"default": backend})
django.setup()
Client().get("/")
"""


def test_the_page_that_imports_the_back_end_waits_once(silent):
    """As the first page of a worker that has started in the outage."""
    assert subprocess.check_output([sys.executable, "-c", FIRST_PAGE, silent], text=True) == "False\nTrue\n"


def test_each_page_of_flask_waits_once(silent):
    """In the first page the limiter waits. It then knows of the outage, so the cache waits."""
    app = flask.Flask("shop")
    app.config.update(
        CACHE_TYPE="kvorum_client.backends.flask.KvorumCache",
        CACHE_KVORUM_URL=silent,
        RATELIMIT_STORAGE_URI=silent,
        RATELIMIT_SWALLOW_ERRORS=True,
    )
    pages, limiter = flask_caching.Cache(app), flask_limiter.Limiter(lambda: "ana", app=app, default_limits=["9/day"])
    app.get("/")(lambda: [fate(pages.get, "key"), fate(pages.set, "key", 1)])
    assert limiter.enabled
    assert [app.test_client().get("/").json for _ in range(2)] == [[FAILS_AT_ONCE] * 2, [WAITS, FAILS_AT_ONCE]]
    assert [fate(pages.get, "key") for _ in range(2)] == [WAITS] * 2


def test_a_waiter_for_a_lock_writes_nothing():
    """Every write would go to the disks of all nodes."""
    with in_memory():
        locks = KvorumCache("memory:", {})
        holder, waiter = locks.lock("report"), locks.lock("report", sleep=0.001)
        assert holder.acquire()
        version = lambda: holder.run(holder.db.db.client.get_read_version())  # noqa: E731
        before = version()
        assert not waiter.acquire(blocking_timeout=0.05)
        assert version() == before
        holder.release()
        assert waiter.acquire()
