"""What Django and Flask keep in the leader's memory, and what stays in the store."""

import hashlib

import pytest
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from django.core.exceptions import ImproperlyConfigured
from django.test import override_settings

import kvorum
from kvorum_client._sharing.databases import _databases
from kvorum_client.backends.connection import in_memory
from kvorum_client.backends.django import KvorumCache
from kvorum_client.backends.flask import KvorumCache as FlaskCache

OPTIONS = {"OPTIONS": {"IN_MEMORY": True}}


def hashed(key, prefix, version):
    return hashlib.sha256(f"{prefix}:{version}:{key}".encode()).hexdigest()


@pytest.mark.parametrize("key_function", [None, hashed])
def test_sessions_and_locks_outlast_the_leader_and_other_entries_do_not(tmp_path, key_function):
    """A directory gets a new leader when it is opened again."""
    url = f"file:{tmp_path}"
    backend = {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": url, "KEY_FUNCTION": key_function}
    with override_settings(CACHES={"default": backend | OPTIONS}):
        cache, session = caches["default"], SessionStore()
        session["user"] = "ana"
        session.save()
        cache.set_many({"page": "tea", "django.contrib.sessions.cached_db1": "copy"})
        assert cache.lock("report", timeout=600).acquire()
        _databases.pop(url).close()

        assert cache.get_many(["page", session.cache_key, "django.contrib.sessions.cached_db1"]) == {
            session.cache_key: {"user": "ana"}
        }
        assert cache.lock("report").locked()
        assert cache.delete_many(["page", session.cache_key]) == 1


def test_flask_keeps_only_its_sessions_in_the_store():
    """One call may have keys of both kinds."""
    with kvorum.connect("memory:") as db:
        cache = FlaskCache(db, in_memory="true")
        cache.set_many({"session:ana": 1, "page": 2})

        assert cache.get_many("page", "session:ana") == [2, 1]
        assert [key[-1] for key in db.keys()] == ["session:ana"]  # noqa: SIM118


def test_each_prefix_has_its_budget_and_clear_empties_all():
    """Another database keeps its entries."""
    with in_memory():
        small = KvorumCache("memory:", {"KEY_PREFIX": "small", "OPTIONS": {"IN_MEMORY": True, "MAX_ENTRIES": 2}})
        other, elsewhere = KvorumCache("memory:", OPTIONS), KvorumCache("memory:?timeout=9", OPTIONS)
        for cache in (other, elsewhere, small):
            cache.set_many({"a": 1, "b": 2})
        small.get("a")
        small.set("c", 3)

        assert (small.keys("*"), small.stats().evictions, other.keys("*")) == (["a", "c"], 1, ["a", "b"])
        assert other.delete_pattern("c", prefix="small") == 1
        other.clear()
        assert [cache.keys("*") for cache in (small, other, elsewhere)] == [[], [], ["a", "b"]]


def test_clear_of_a_durable_cache_empties_the_memory_cache_at_its_location():
    """As two caches in one database of Redis do."""
    durable = {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": "memory:"}
    with in_memory(), override_settings(CACHES={"default": durable, "pages": durable | OPTIONS}):
        caches["pages"].set("page", "old")
        caches["default"].clear()

        assert caches["pages"].get("page") is None


def test_value_above_the_limit_deletes_the_former_one(caplog):
    """The other values of the call are stored, and a warning names the limit."""
    with in_memory():
        cache = KvorumCache("memory:", OPTIONS)
        cache.set("page", "old")

        assert cache.set_many({"page": bytes(2**20), "small": 1}) == ["page"]
        assert (cache.get("page"), cache.get("small"), cache.stats().dropped) == (None, 1, 1)
        assert "more than 1048576 bytes" in caplog.text


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"IN_MEMORY": "leader"}, "IN_MEMORY must be True or False"),
        ({"in_memory": True}, "write IN_MEMORY instead"),
        ({"TIMEOUT": 60}, "TIMEOUT stands beside LOCATION"),
    ],
)
def test_mistyped_option_is_refused_with_what_to_write(options, words):
    """At start-up."""
    with pytest.raises(ImproperlyConfigured, match=words):
        KvorumCache("memory:", {"OPTIONS": options})
