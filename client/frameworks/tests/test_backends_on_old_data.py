"""Today's back ends go on with the `file:` database that those of an earlier release wrote."""

import time
from types import SimpleNamespace

import pytest
from django.test import override_settings
from langgraph.types import Command

from kvorum_client.backends.connection import _databases
from kvorum_client.backends.django import KvorumCache, SessionStore
from kvorum_client.backends.key_value import KvorumStore
from tests.releases import backends
from tests.releases.released import EARLIER


@pytest.fixture(params=[each for each in EARLIER if each.has_recipes], ids=str)
def old(request, tmp_path, monkeypatch):
    """Its URL, and what the release noted. The clock is set back to the time of the writing, and `later` moves it."""
    expected, now, url = request.param.extract("backends", tmp_path), time.time_ns, f"file:{tmp_path}/data"
    old = SimpleNamespace(url=url, later=0, **expected)
    behind = now() - int(old.time * 1e9)
    monkeypatch.setattr(time, "time_ns", lambda: now() - behind + old.later * 10**9)
    monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9)
    yield old
    if url in _databases:
        _databases.pop(url).close()


@pytest.mark.filterwarnings("ignore:Cache key will cause errors if used with memcached")
def test_cache_has_its_values_and_their_timeouts(old):
    """Among them one in chunks, and one whose key is hashed."""
    cache = KvorumCache(old.url, {})
    assert cache.get("brief", version=2) == "for a day"

    old.later = backends.DAY_S

    assert cache.get("brief", version=2) is None
    assert cache.get_many(backends.CACHED) == backends.CACHED
    assert cache.incr("count") == 42


def test_user_stays_logged_in_until_the_session_ends(old):
    """By default after two weeks."""
    with override_settings(**backends.django_settings(old.url)):
        assert SessionStore(old.session)["user"] == "ana"
        old.later = 14 * backends.DAY_S
        assert SessionStore(old.session).load() == {}


def test_interrupted_graph_has_its_history_and_resumes(old):
    """With the pending writes of the node that had finished, and a channel in chunks."""
    assert backends.history(old.url) == old.history
    graph = backends.graph(old.url)
    tasks = {task.name: task for task in graph.get_state(backends.THREAD).tasks}
    assert (tasks["note"].result, tasks["ask"].interrupts[0].value) == ({"log": [b"noted"]}, "tea?")

    state = graph.invoke(Command(resume="yes"), backends.THREAD)

    assert state == {"log": ["hi", "hello", "yes", b"noted"], "file": backends.LARGE}


@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window", "sliding-window-counter"])
def test_limit_has_its_count_until_the_window_is_over(old, strategy):
    """Three of five hits were taken."""
    limiter = backends.limiter(old.url, strategy)
    assert [limiter.hit(backends.LIMIT, strategy) for _ in range(3)] == [True, True, False]
    old.later = 2 * backends.DAY_S
    assert limiter.get_window_stats(backends.LIMIT, strategy).remaining == 5


async def test_key_value_store_has_its_collections(old):
    """With a value in chunks, and one with a TTL."""
    store = KvorumStore(old.url)

    assert (await store.collections(), await store.keys("carts")) == (["carts", "files"], ["ana", "bo"])
    assert await store.ttl("ana", collection="carts") == ({"cart": ["tea"]}, None)
    assert await store.get("large", collection="files") == {"text": backends.LARGE}
    value, ttl = await store.ttl("bo", collection="carts")
    assert (value, ttl > 0) == ({"cart": []}, True)
