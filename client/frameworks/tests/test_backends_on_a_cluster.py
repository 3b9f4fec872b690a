"""All back ends on a closed cluster, with rights on one subspace."""

import secrets
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from langgraph.checkpoint.base import empty_checkpoint
from limits.storage import storage_from_string

import kvorum
import kvorum_client.backends.limits  # noqa: F401 - registers the schemes
from kvorum.testing import LocalCluster, wait_for
from kvorum_client._sharing.databases import _databases
from kvorum_client.backends.connection import shared_database
from kvorum_client.backends.django import KvorumCache
from kvorum_client.backends.key_value import KvorumStore
from kvorum_client.backends.langgraph import KvorumSaver

ACCESS = """
closed = true
[users.shop]
token_files = ["token"]
grants = [{rights = ["read", "write"], subspace = "shop"}]
"""
THREAD = {"configurable": {"thread_id": "chat"}}
YEARS = 100_000_000
"""A window that does not turn during a test."""


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("closed")
    (folder / "token").write_text(secrets.token_hex(32))
    (folder / "access.toml").write_text(ACCESS)

    def refuses():
        try:
            stranger.get("key")
        except kvorum.PermissionDeniedError:
            return True

    with LocalCluster(folder, settings=f'[access]\nfile = "{folder}/access.toml"') as nodes:
        nodes.start()
        nodes.leader()
        with kvorum.connect(f"{nodes.url}?timeout=60") as stranger:
            wait_for(refuses, "a closed cluster", nodes.nodes)
        yield nodes
        while _databases:
            _databases.popitem()[1].close()


def url_of(nodes, path):
    return f"{nodes.url}/{path}?token_file={nodes.directory}/token&timeout=60"


@pytest.mark.extended
async def test_what_they_store_goes_through_an_export(closed, tmp_path):
    """Chunks, counters and times to live too; then each deletes its own keys, and no others."""
    url, copy, large = url_of(closed, "shop/export"), f"file:{tmp_path}/copy", b"x" * 2_500_000
    cache, storage, store, saver = KvorumCache(url, {}), storage_from_string(url), KvorumStore(url), KvorumSaver(url)
    cache.set("large", large, 1000)
    assert (storage.incr("fixed", 1000), storage.acquire_entry("moving", 1, 1000)) == (1, True)
    await store.put("key", {"n": 1})
    with saver.lock("chat"):
        config = saver.put(THREAD, empty_checkpoint(), {}, {})

    for command, place in (("export", url), ("import", copy)):
        subprocess.run([sys.executable, "-m", "kvorum", command, tmp_path / "export", "--url", place], check=True)

    copied, db = storage_from_string(f"kvorum+{copy}"), shared_database(copy)
    assert KvorumCache(copy, {}).get("large") == large
    assert max(db.ttl(key) for key in db.keys("django-cache") if key[-1] != "state") < 1001
    assert (copied.incr("fixed", 1000), copied.acquire_entry("moving", 1, 1000)) == (2, False)
    assert await KvorumStore(copy).get("key") == {"n": 1}
    assert KvorumSaver(copy).get_tuple(THREAD).config == config
    _databases.pop(copy).close()

    def parts():
        return {key[0] for key, _ in shared_database(url).with_codec("bytes").items()}

    cache.clear()
    assert parts() == {"key-value", "langgraph", "limits"}
    storage.reset()
    assert parts() == {"key-value", "langgraph"}
    await store.destroy()
    assert parts() == {"langgraph"}


def test_a_storage_without_rights_is_unhealthy(closed):
    """Else Flask-Limiter would leave its fallback at each request."""
    assert [storage_from_string(url_of(closed, path)).check() for path in ("shop", "other")] == [True, False]


def test_each_increment_and_hit_counts_once_when_the_leader_dies(closed):
    """Their commits are under way, and are sent again."""
    url, done = url_of(closed, "shop/counts"), threading.Event()
    cache, storage = KvorumCache(url, {}), storage_from_string(url)
    cache.set("n", 0, None)
    calls = [
        lambda: cache.incr("n"),
        lambda: storage.incr("fixed", YEARS),
        lambda: storage.acquire_entry("moving", 10**9, YEARS),
        lambda: storage.acquire_sliding_window_entry("sliding", 10**9, YEARS),
    ]
    counts = [0] * len(calls)

    def repeat(number):
        while not done.is_set():
            counts[number] += bool(calls[number]())

    def all_go_on():
        goal = [count + 20 for count in counts]
        wait_for(lambda: all(map(int.__ge__, counts, goal)) or None, "more calls", closed.nodes)

    with ThreadPoolExecutor(len(calls)) as pool:
        running = pool.map(repeat, range(len(calls)))
        try:
            all_go_on()
            (leader := closed.leader()).kill()
            all_go_on()
            leader.start()
        finally:
            done.set()
    assert [*running] == [None] * len(calls)
    moving, sliding = storage.get_moving_window("moving", 0, YEARS), storage.get_sliding_window("sliding", YEARS)
    assert [cache.get("n"), storage.get("fixed"), moving[1], sliding[0] + sliding[2]] == counts
