"""The settings of Django's and Flask's caches are understood, or refused or named when the cache is made."""

import math
from datetime import timedelta
from pathlib import Path

import flask
import flask_caching
import pytest
from django.conf import settings
from django.core import mail
from django.core.cache import cache
from django.core.exceptions import ImproperlyConfigured
from django.test import override_settings

from kvorum_client.backends._base.settings import warn_once
from kvorum_client.backends._django import patterns
from kvorum_client.backends.connection import in_memory
from kvorum_client.backends.django import KvorumCache, SessionStore
from tests.support.markdown import code

DOCS = Path(__file__).parents[3] / "docs"
PAGES = "\n".join((DOCS / name).read_text(encoding="utf-8") for name in ("python/django.md", "cache-details.md"))
SECRET = "redis://:invented-secret@cache:6379/1"


@pytest.fixture(autouse=True)
def _fresh():
    warn_once.cache_clear()
    with in_memory():
        yield


def of_django(**params):
    return KvorumCache("memory:", params)


def of_flask(**config):
    usual = {"CACHE_TYPE": "kvorum_client.backends.flask.KvorumCache", "CACHE_KVORUM_URL": "memory:"}
    return flask_caching.Cache(flask.Flask("shop"), config=usual | config).cache


def test_django_understands_text(caplog):
    """Django alone would make 300 of most of these."""
    timeouts = ["60", "0.5", "None", "", timedelta(hours=1), 0]
    assert [of_django(TIMEOUT=each).default_timeout for each in timeouts] == [60, 0.5, None, 300, 3600, 0]
    entries = ["1000", "1e5", "None", "0", 2.5]
    limits = [of_django(OPTIONS={"MAX_ENTRIES": each})._limits[0] for each in entries]
    assert limits == [1000, 100_000, math.inf, math.inf, 2]
    assert of_django(OPTIONS={"MAX_BYTES": "64Mi"})._limits[1] == 64 << 20
    assert [of_django(OPTIONS={"MAX_BYTES": each})._limits[1] for each in (" 30_000", "None")] == [30_000, math.inf]
    flags = ["False", "0", "off", "True", "1"]
    ignores = [of_django(OPTIONS={"IGNORE_EXCEPTIONS": each})._ignores_outages for each in flags]
    assert ignores == [False, False, False, True, True]
    assert [of_django(VERSION=each).version for each in ("2", "02", "v2")] == [2, "02", "v2"]
    assert caplog.messages == []


@pytest.mark.parametrize(
    ("params", "words"),
    [
        ({"TIMEOUT": "5m"}, "TIMEOUT must be a number of seconds, not '5m'"),
        ({"OPTIONS": {"MAX_ENTRIES": "lots"}}, "MAX_ENTRIES must be a whole number, not 'lots'"),
        ({"OPTIONS": {"IGNORE_EXCEPTIONS": "maybe"}}, "must be True or False, not 'maybe'"),
        ({"MAX_BYTES": 1000}, "move it into OPTIONS"),
        ({"OPTION": {"IN_MEMORY": True}}, "write OPTIONS"),
        ({"REVERSE_KEY_FUNCTION": "nowhere.reverse"}, "remove the cache's REVERSE_KEY_FUNCTION"),
    ],
)
def test_django_refuses_a_setting_that_it_would_not_follow(params, words):
    """No default takes its place."""
    with pytest.raises(ImproperlyConfigured, match=words):
        of_django(**params)


def test_settings_of_django_redis_are_named_unless_the_option_decides(caplog):
    """They keep having no effect."""
    with override_settings(DJANGO_REDIS_IGNORE_EXCEPTIONS=True):
        of_django(OPTIONS={"IGNORE_EXCEPTIONS": False})
        assert caplog.messages == []
        assert not of_django()._ignores_outages
    with override_settings(DJANGO_REDIS_LOG_IGNORED_EXCEPTIONS=True):
        of_django()
    assert "DJANGO_REDIS_IGNORE_EXCEPTIONS" in caplog.messages[0]
    assert "DJANGO_REDIS_LOG_IGNORED_EXCEPTIONS" in caplog.messages[1]


def test_keys_follows_the_reverse_key_function():
    """As in django-redis."""
    made = of_django(KEY_FUNCTION=lambda key, *_: f"<{key}>", REVERSE_KEY_FUNCTION=lambda name: name[1:-1])
    made.set("user:1", 1)
    assert made.keys("user:*") == ["user:1"]


def test_the_end_of_a_pattern_closes_a_set():
    """A backslash at the end stands for itself."""
    assert [patterns.Pattern("[\\]\\").matches(key) for key in ("]", "\\", "[")] == [True, True, False]


def test_a_pattern_with_many_stars_ends():
    """A regular expression that backtracks would take years."""
    assert not patterns.Pattern("*a" * 30 + "b").matches("a" * 1000)


def test_flask_understands_text(caplog):
    """0 is no limit on entries."""
    thresholds = ["1000", "0", "", "None"]
    assert [of_flask(CACHE_THRESHOLD=each)._limits[0] for each in thresholds] == [1000, *[math.inf] * 3]
    assert [of_flask(CACHE_OPTIONS={"max_bytes": each})._limits[1] for each in ("3e6", "")] == [3e6, math.inf]
    assert type(of_flask())("memory:", default_timeout="60").default_timeout == 60
    assert caplog.messages == []


@pytest.mark.parametrize("name", ["CACHE_REDIS_DB", "CACHE_REDIS_URL", "CACHE_REDIS_SENTINELS"])
def test_flask_names_the_settings_of_redis(name, caplog):
    """Caches that had databases of their own would now share their keys."""
    assert of_flask(**{name: SECRET}).set("key", 1)
    (message,) = caplog.messages
    assert (name in message, "CACHE_KEY_PREFIX" in message, "invented-secret" in message) == (True, True, False)


@pytest.mark.parametrize(
    ("make", "name"),
    [
        (lambda: KvorumCache(SECRET, {}), "LOCATION"),
        (lambda: KvorumCache([SECRET, SECRET], {}), "LOCATION"),
        (lambda: KvorumCache(SECRET.encode(), {}), "LOCATION"),
        (lambda: of_django(OPTIONS={"PASSWORD": "invented-secret"}), "PASSWORD"),
        (lambda: of_django(OPTIONS={"MAX_BYTES": SECRET}), "MAX_BYTES"),
        (lambda: of_flask(CACHE_KVORUM_URL=SECRET), "CACHE_KVORUM_URL"),
        (lambda: of_flask(CACHE_KVORUM_URL=[SECRET]), "CACHE_KVORUM_URL"),
        (lambda: of_flask(CACHE_OPTIONS={"password": "invented-secret"}), "password"),
        (lambda: of_flask(CACHE_THRESHOLD=SECRET), "CACHE_THRESHOLD"),
        (lambda: of_flask(CACHE_MAX_BYTES=1000), "CACHE_MAX_BYTES"),
    ],
)
def test_a_refusal_names_the_setting_and_no_password(make, name):
    """When the cache is made."""
    with pytest.raises((ImproperlyConfigured, TypeError, ValueError), match=name) as refusal:
        make()
    assert "invented-secret" not in str(refusal.value)


@pytest.mark.parametrize("library", ["environ", "django_cache_url"])
def test_the_manual_takes_the_url_from_the_environment(library, monkeypatch):
    """The library still parses its own URLs."""
    (example,) = [each for each in code(PAGES, "py") if f"import {library}" in each]
    url = "kvorums://host1:9090,host2:9090/shop?timeout=3"
    for given, kind in ((url, "KvorumCache"), ("redis://host:6379/1", "RedisCache")):
        monkeypatch.setenv("CACHE_URL", given)
        exec(example, made := {})
        assert made["CACHES"]["default"]["BACKEND"].endswith(kind)
        if given == url:
            with override_settings(CACHES=made["CACHES"]):
                assert (cache._url, cache.add("key", 1)) == (url, True)


def keeps_a_session():
    session = SessionStore()
    session["user"] = "ana"
    session.save()
    cache.clear()
    return SessionStore(session.session_key).get("user") == "ana"


@pytest.mark.parametrize("backend", ["locmem.LocMemCache", "dummy.DummyCache"])
def test_a_test_with_its_own_cache_keeps_its_sessions(backend):
    """With any runner."""
    with override_settings(CACHES={"default": {"BACKEND": f"django.core.cache.backends.{backend}"}}):
        assert keeps_a_session()


def test_settings_with_a_local_cache_hold_sessions_only_under_a_test_runner(monkeypatch):
    """The runners make the outbox."""
    assert settings.CACHES["default"]["BACKEND"].endswith("LocMemCache")
    monkeypatch.delattr(mail, "outbox", raising=False)
    with pytest.raises(ImproperlyConfigured, match="must name a KvorumCache"):
        SessionStore()
    monkeypatch.setattr(mail, "outbox", [], raising=False)
    assert keeps_a_session()


@pytest.mark.parametrize("is_in_memory", [False, True])
def test_flask_stores_nothing_for_a_time_that_has_passed(is_in_memory):
    """Rounded up, most of these would be -1 or 0, which mean no timeout."""
    cache = of_flask(CACHE_OPTIONS={"in_memory": is_in_memory})
    for passed in (*(timedelta(seconds=each) for each in (-0.001, -1, -1.5, -60)), -0.5, -1.5, "-1.5"):
        cache.set_many({"one": "old", "session:many": "old", "taken": "old"})

        cache.set("one", "new", passed)
        cache.set_many({"many": "new", "session:many": "new"}, passed)
        assert [cache.add(key, "new", passed) for key in ("free", "taken")] == [True, False]
        type(cache)("memory:", cache.key_prefix, in_memory=is_in_memory, default_timeout=passed).set("usual", "new")

        found = cache.get_dict("one", "many", "session:many", "free", "taken", "usual")
        assert {key: value for key, value in found.items() if value} == {"taken": "old"}, passed


def test_flask_takes_zero_and_the_number_minus_one_for_no_timeout():
    """As Redis's back end does."""
    cache = of_flask()
    for timeout in (-1, "-1", 0, timedelta(0)):
        cache.set("page", "text", timeout)
        assert cache._entries.deadline(("page",)) == math.inf, timeout
