"""The tests of cachelib and Flask-Caching, from their source packages, but not those that name another back end."""

import ast
import inspect
import runpy
import secrets
import sys
import time
from pathlib import Path
from types import ModuleType

import flask
import flask_caching
import pytest

from kvorum_client._sharing.databases import _databases
from kvorum_client.backends.flask import KvorumCache
from tests.support.markdown import code

CACHELIB, FLASK_CACHING = (Path(sys.prefix) / name / "tests" for name in ("cachelib", "flask_caching"))
URL = "memory:?values=bytes"  # no other test has it: a back end keeps its URL open


def cachelib_classes():
    """Of its conftest.py only the data is taken: the rest starts servers."""
    source, conftest = ast.parse((CACHELIB / "conftest.py").read_text()), ModuleType("conftest")
    source.body = [node for node in source.body if getattr(node, "name", "") == "TestData"]
    exec(compile(source, "conftest.py", "exec"), vars(conftest))
    conftest.under_uwsgi = lambda: False
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "conftest", conftest)
        for file in ("common", "clear", "has", "delete_many_with_prefix", "serializer"):
            names = runpy.run_path(str(CACHELIB / f"{file}.py"))
            yield from (each for name, each in names.items() if name.endswith("Tests"))


def flask_caching_tests():
    for file in ("cache", "hash_method", "memoize", "signals", "templates", "view"):
        for name, test in runpy.run_path(str(FLASK_CACHING / f"test_{file}.py"), run_name=__name__).items():
            if name == "signals_cache":
                yield name, test
            elif name.startswith("test_") and not any(
                word in inspect.getsource(test) for word in ("CACHE_TYPE", "._cache")
            ):
                yield f"test_{file}_{name[5:]}", test


@pytest.fixture(scope="module", autouse=True)
def _database():
    yield
    _databases.pop(URL).close()


@pytest.fixture(params=[False, True], ids=["durable", "in memory"])
def in_memory(request):
    return request.param


@pytest.fixture
def app(in_memory):
    app = flask.Flask(__name__, template_folder=FLASK_CACHING)
    app.testing = True
    app.config.update(CACHE_TYPE=f"{KvorumCache.__module__}.KvorumCache", CACHE_KVORUM_URL=URL)
    app.config["CACHE_OPTIONS"] = {"in_memory": in_memory}
    yield app
    KvorumCache(URL, "flask_cache_", in_memory=in_memory).clear()


@pytest.fixture
def cache(app):
    return flask_caching.Cache(app)


@pytest.fixture(params=flask_caching.SUPPORTED_HASH_FUNCTIONS)
def hash_method(request):
    return request.param


class Clock:
    now = 1_700_000_000.0

    def advance(self, seconds):
        self.now += seconds


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(time, "time", lambda: clock.now)
    return clock


class TestCachelib(*cachelib_classes()):
    @pytest.fixture(autouse=True)
    def _sleep(self, clock, monkeypatch, in_memory):
        self.in_memory = in_memory
        monkeypatch.setitem(self.test_expiration.__globals__, "sleep", clock.advance)

    def cache_factory(self, key_prefix="", **options):
        return KvorumCache(URL, key_prefix + secrets.token_hex(4), in_memory=self.in_memory, **options)


class TestFlaskCaching(runpy.run_path(str(FLASK_CACHING / "test_backend_cache.py"))["GenericCacheTests"]):
    @pytest.fixture
    def make_cache(self, in_memory):
        return lambda **options: KvorumCache(URL, secrets.token_hex(4), in_memory=in_memory, **options)


globals().update(flask_caching_tests())


def test_the_settings_of_the_manual_give_a_budget_that_spares_sessions():
    """Flask-Session's keys begin with ``session:``."""
    page, made = Path(__file__).parents[3] / "docs" / "cache-details.md", {"__name__": "shop"}
    (example,) = code(page.read_text(encoding="utf-8"), "py", "from flask import")
    exec(example.replace("file:./app-data", URL).replace("100_000,", "5,"), made)
    cache, keys = made["cache"], ["session:ana", *map(str, range(20))]
    assert all(cache.set(key, 1) for key in keys)
    assert [key for key in keys if cache.has(key)] == ["session:ana", *keys[-5:]]
    assert cache.cache.stats().evictions == 15


def test_leftover_settings_of_redis_are_explained(app, monkeypatch):
    """An address of Redis does no harm beside one of kvorum."""
    monkeypatch.delenv("KVORUM_URL", raising=False)
    with pytest.raises(TypeError, match="remove socket_timeout from CACHE_OPTIONS: .*timeout=2"):
        flask_caching.Cache(app, config={"CACHE_OPTIONS": {"socket_timeout": 3}})
    for name in ("CACHE_REDIS_URL", "CACHE_REDIS_HOST"):
        assert flask_caching.Cache(app, config={name: "old"}).set("k", 1)
        with pytest.raises(ValueError, match="set CACHE_KVORUM_URL"):
            flask_caching.Cache(app, config={name: "old", "CACHE_KVORUM_URL": None})
    monkeypatch.setenv("KVORUM_URL", URL)
    flask_caching.Cache(app, config={"CACHE_REDIS_URL": "old", "CACHE_KVORUM_URL": None})
