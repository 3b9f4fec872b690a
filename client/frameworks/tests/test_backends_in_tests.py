"""How the tests of a program get empty back ends."""

import pytest
from django.core.cache import cache
from django.test import override_settings
from langgraph.checkpoint.base import empty_checkpoint
from limits.storage import storage_from_string

import kvorum_client.backends.limits  # noqa: F401 - registers the schemes
from kvorum_client._sharing.databases import _databases
from kvorum_client.backends.connection import open_urls, shared_database
from kvorum_client.backends.django import KvorumCache
from kvorum_client.backends.key_value import KvorumStore
from kvorum_client.backends.langgraph import KvorumSaver

THREAD = {"configurable": {"thread_id": "chat"}}


def configured(url):
    backend = {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": url}
    return override_settings(CACHES={"default": backend})


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Back ends that were made, and used, before any test."""
    url = f"file:{tmp_path_factory.mktemp('site')}"
    made = KvorumCache(url, {}), storage_from_string(f"kvorum+{url}"), KvorumStore(url), KvorumSaver(url)
    made[0].set("n", "of the site")
    yield url, *made
    assert (made[0].get("n"), shared_database(url).count(("django-cache", "value"))) == ("of the site", 1)
    _databases.pop(url).close()


@pytest.mark.parametrize("_", range(2))
async def test_the_fixture_empties_all_back_ends_and_spares_the_site(site, kvorum_backends, _):
    """Other URLs stay apart."""
    url, made, storage, store, saver = site
    assert [made.get("n"), storage.get("n"), await store.get("n"), saver.get_tuple(THREAD)] == [None, 0, None, None]
    made.set("n", 1)
    storage.incr("n", 100)
    await store.put("n", {})
    with saver.lock("chat"):
        saver.put(THREAD, empty_checkpoint(), {}, {})
    assert {key[0] for key in kvorum_backends(url).keys()} == {"django-cache", "limits", "key-value", "langgraph"}  # noqa: SIM118
    assert KvorumCache(f"{url}/other", {}).get("n") is None


def test_a_database_that_overridden_settings_have_opened_ends_with_them(site, tmp_path):
    """But not one that the outer settings name, or that was open before."""
    before, outer = open_urls(), f"file:{tmp_path}/outer"
    for _ in range(2):
        with configured("memory:?timeout=61"):
            assert cache.add("n", 1)
    with configured(outer):
        with configured(outer):
            cache.set("n", 1)
        with configured(site[0]):
            assert cache.get("n") == "of the site"
        assert open_urls() == {*before, outer}
    assert open_urls() == before
