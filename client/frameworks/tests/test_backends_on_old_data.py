"""Today's back ends go on with the `file:` database that those of an earlier release wrote."""

import asyncio
import json
import time
from types import SimpleNamespace

import pytest
from django.test import override_settings
from langgraph.types import Command

import kvorum
from kvorum_client._sharing.databases import _databases
from kvorum_client.backends.django import KvorumCache, SessionStore
from kvorum_client.backends.key_value import KvorumStore
from tests.releases import backends, caches
from tests.releases.released import since

with_ledgers = pytest.mark.parametrize("old", since("0.7.0"), ids=str, indirect=True)


@pytest.fixture(params=since("0.3.0"), ids=str)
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


@with_ledgers
@pytest.mark.parametrize("kind", ["django", "flask", "plain"])
def test_cache_evicts_by_the_ledger_of_the_release(old, kind):
    """The release's entries count towards the budget, and the oldest go first."""
    cache, kept = caches.cache(old.url, kind), old.kept[kind]
    assert [cache.get(name) for name in kept] == [caches.PAGES[name] for name in kept]
    half, tenth = caches.BUDGET // 2, caches.BUDGET // 10

    for number in range(half):
        cache.set(f"new-{number}", number)

    left = [name for name in kept if cache.get(name)]
    assert left == kept[-len(left) :]
    assert half <= len(left) <= half + tenth
    assert [cache.get(f"new-{number}") for number in range(half)] == list(range(half))


@with_ledgers
def test_lock_of_the_cache_is_held_until_its_timeout(old):
    """Which is a day."""
    lock = caches.cache(old.url, "django").lock("report")
    assert not lock.acquire(blocking=False)
    old.later = caches.DAY_S + 60
    assert lock.acquire(blocking=False)


@with_ledgers
async def test_shared_channel_has_its_messages_and_its_group(old):
    """The second message was sent to the group."""
    layer = caches.layer(old.url)
    await layer.group_send("news", {"type": "later"})

    assert [await layer.receive("mailer") for _ in range(3)] == [caches.TO_WORKER, caches.TO_GROUP, {"type": "later"}]


@with_ledgers
async def test_socket_gets_what_the_release_writes_to_its_group(old):
    """As during a rollout: the stored key is written again while a socket listens."""
    layer, key = caches.layer(old.url), ("channels", "asgi", "topic", "group", "news", 0)
    channel = await layer.new_channel()
    await layer.group_add("news", channel)

    async with kvorum.connect_async(f"{old.url}?values=bytes") as db:
        await db.set(key, await db.get(key))

    assert await asyncio.wait_for(layer.receive(channel), 60) == caches.TO_GROUP


@with_ledgers
def test_socketio_message_has_the_topic_and_the_fields_of_the_release(old):
    """Only its sender differs."""
    key = ("socketio", "socketio", "topic", "all", 0)
    with kvorum.connect(f"{old.url}?values=bytes") as db:
        released = json.loads(db.get(key))
        caches.emit(old.url)
        today = json.loads(db.get(key))

    assert released.pop("host_id") != today.pop("host_id")
    assert released == today
