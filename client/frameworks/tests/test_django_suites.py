"""Django's own tests, from its source package."""

import pytest
from cache import tests as cache_tests
from django.test import SimpleTestCase, TestCase, override_settings
from django.test.utils import setup_databases, teardown_databases
from sessions_tests import tests as session_tests

from kvorum_client.backends.django import SessionStore


@pytest.fixture(scope="module", autouse=True)
def _tables():
    made = setup_databases(verbosity=0, interactive=False, serialized_aliases=())
    yield
    teardown_databases(made, verbosity=0)


class OnKvorum:
    in_memory = False

    @pytest.fixture(autouse=True)
    def _caches(self, request):
        # pytest gives no parameters to a TestCase, so each kind of database has a class.
        on_cluster = type(self).__name__.endswith("OnCluster")
        url = request.getfixturevalue("cluster").url if on_cluster else request.getfixturevalue("shared_file")
        backend = "kvorum_client.backends.django.KvorumCache"
        caches = cache_tests.caches_setting_for_tests(BACKEND=backend, LOCATION=url)
        for cache in caches.values():
            cache["OPTIONS"] = cache.get("OPTIONS", {}) | {"IN_MEMORY": self.in_memory}
        with override_settings(CACHES=caches):
            yield


@pytest.fixture(scope="module")
def shared_file(tmp_path_factory):
    return f"file:{tmp_path_factory.mktemp('file')}"


class TestCache(OnKvorum, cache_tests.BaseCacheTests, TestCase):
    test_cull = test_zero_cull = test_cull_delete_when_store_empty = None  # they count on CULL_FREQUENCY


class TestCacheOnCluster(TestCache):
    pass


class TestMemoryCacheOnCluster(TestCache):
    in_memory = True


class TestSessionsInTheCache(OnKvorum, session_tests.CacheSessionTests):
    pass


class TestSessionsInTheCacheOnCluster(TestSessionsInTheCache):
    pass


class TestSessionsBesideTheMemoryCache(TestSessionsInTheCache):
    in_memory = True


class TestSessionStore(OnKvorum, session_tests.SessionTestsMixin, SimpleTestCase):
    backend = SessionStore


class TestSessionStoreOnCluster(TestSessionStore):
    pass
