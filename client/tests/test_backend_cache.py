"""A cache keeps its budget, and gives way to all other keys."""

import math
import pickle
import random
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import kvorum
from kvorum.app.node import Node
from kvorum.testing import LocalCluster
from kvorum_client.backends import _entries, _ledger
from kvorum_client.backends._entries import Entries
from kvorum_client.backends.cache import Cache, CacheStats
from kvorum_client.backends.connection import Connection
from kvorum_client.tuples import unpack
from tests.support.markdown import code

pytestmark = pytest.mark.slow
CHANCE = random.Random(1)
ROOT = Path(__file__).parents[2]


def held(cache, keys):
    return [key for key in keys if cache.get(key) is not None]


def test_the_example_of_the_manual_counts_hits_and_misses(kvorum_db, capsys):
    """It prints what its comments say."""
    example = code((ROOT / "docs" / "python" / "cache.md").read_text(encoding="utf-8"), "py")[0]
    exec(example.replace('"file:./app-data"', "db"), {"db": kvorum_db})
    assert capsys.readouterr().out.splitlines() == re.findall(r"^print\(.*\)  # (.+)", example, re.MULTILINE)


@pytest.mark.parametrize("limit", [{"max_entries": 20}, {"max_bytes": 20 * 1250}])
def test_the_oldest_entries_go_also_if_each_write_has_a_process_of_its_own(kvorum_db, limit):
    """Other caches and the program's own keys stay."""
    cache, other = Cache(kvorum_db, **limit), Cache(kvorum_db, "other")
    kvorum_db.set("own", 1)
    other.set("0", 1)
    keys = [*map(str, range(60))]
    for key in keys:
        _entries._gauges.clear()
        assert cache.set(key, bytes(1000))
    assert held(cache, keys) in (keys[-20:], keys[-21:])
    assert (kvorum_db.get("own"), other.get("0")) == (1, 1)


def test_overwritten_deleted_and_expired_entries_take_no_budget(kvorum_db, monkeypatch):
    """So the oldest entry stays, and of all the rest only the state is left."""
    cache, now = Cache(kvorum_db, max_entries=5), [time.time()]
    monkeypatch.setattr(time, "time", lambda: now[0])
    cache.set("oldest", 1)
    for number in range(10):
        cache.set("hot", number)
        cache.set(f"deleted{number}", 1)
        cache.delete(f"deleted{number}")
        cache.set(f"brief{number}", 1, ttl=60)
        now[0] += 61
    assert (cache.get("oldest"), cache.stats()) == (1, CacheStats(hits=1))


def test_a_value_beyond_a_limit_is_dropped_with_the_older_one(kvorum_db, monkeypatch):
    """It evicts nothing else."""
    monkeypatch.setattr(_entries, "VALUE_BYTES_MAX", 9000)
    for cache in (Cache(kvorum_db, max_bytes=5000), Cache(kvorum_db, "unbounded")):
        assert [cache.set("other", 1), cache.set("key", 1), cache.set("key", bytes(10_000))] == [True, True, False]
        assert (held(cache, ["other", "key"]), cache.stats().dropped) == (["other"], 1)


def test_an_evicted_value_takes_its_chunks_along(kvorum_db):
    """No key of it is left."""
    cache = Cache(kvorum_db, max_entries=1)
    cache.set("large", bytes(2_500_000))
    cache.set("small", 1)
    assert not [key for key in kvorum_db.keys() if "large" in key]  # noqa: SIM118 - no dict
    assert cache.stats().evictions == 1


def test_what_an_earlier_release_clears_or_overwrites_heals(kvorum_db):
    """Such a process leaves the ledger as it is."""
    cache, keys = Cache(kvorum_db, max_entries=5), [*"abcdefghij"]
    old, run = cache._entries.values, cache._connection.run
    assert all(cache.set(key, 1) for key in keys[:5])
    run(old.clear())
    run(old.set_many({("a",): pickle.dumps(bytes(1_500_000))}))
    assert all(cache.set(key, 1) for key in keys[5:])
    assert (held(cache, keys), kvorum_db.count()) == (keys[5:], 3 * 5 + 1)


@pytest.mark.parametrize("given", [0, -1, 1.5, "1 GB", True])
def test_a_wrong_budget_is_named(kvorum_db, given):
    """When the cache is made."""
    with pytest.raises(ValueError, match="max_bytes must be a whole number"):
        Cache(kvorum_db, max_bytes=given)


def test_writers_of_one_key_never_conflict_and_count_it_once(kvorum_db, monkeypatch):
    """Each write is made in one attempt."""
    cache, notes, note = Cache(kvorum_db, max_entries=2), [], _entries.note
    monkeypatch.setattr(_entries, "note", lambda *given, **options: notes.append(note(*given, **options)))
    cache.set("oldest", 1)
    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(lambda number: cache.set("hot", number), range(60)))
    assert (len(notes), cache.get("oldest"), cache.stats().evictions) == (61, 1, 0)


def test_the_ledger_agrees_with_a_model(kvorum_db, monkeypatch):
    """Also after a lost state, and after writes as 0.6.0 makes them; pages are short, so no recount hides a drift."""
    chance, now, model = random.Random(1), [time.time()], {}
    monkeypatch.setattr(time, "time", lambda: now[0])
    monkeypatch.setattr(_ledger, "PAGE", 4)
    monkeypatch.setattr(_entries, "SWEEP_ROUNDS", 100)
    monkeypatch.setattr(_entries, "SPARED_BYTES", 0)
    connection, book = Connection(kvorum_db), (kvorum_db / "c" / "ledger" / "").with_codec("bytes")
    old = connection.values("c")
    entries = Entries(old, "", (8, math.inf), ("", re.compile("session")))
    for _ in range(150):
        key, value = (str(chance.randrange(20)),), pickle.dumps(chance.randrange(10**9))
        until = chance.choice([math.inf, now[0] + 1000])
        match chance.choices(["set", "add", "touch", "incr", "delete", "wait", "0.6.0", "lose"], [9, *[1] * 7])[0]:
            case "0.6.0" if not book.exists(("entry", *key)):
                connection.run(old.set_many({key: value}, until))
                model[key] = value, until
                now[0] += 11
            case "add" if key in model:
                assert not connection.run(entries.write({key: value}, until, exists=False))
            case "set" | "add":
                assert connection.run(entries.set_many({key: value}, until)) == set()
                model.pop(key, None)
                model[key] = value, until
            case "touch" if connection.run(entries.touch(key, until)):
                model[key] = model.pop(key)[0], until
            case "incr" if total := connection.run(entries.increment(key, 10**9, pickle)):
                model[key] = pickle.dumps(total), model.pop(key)[1]
            case "delete":
                assert connection.run(entries.remove_many([key])) == bool(model.pop(key, None))
            case "wait":
                now[0] += 2000
            case "lose":
                book.delete("state")
        for _ in range(2):
            connection.run(entries._sweep())
        model = dict([item for item in model.items() if item[1][1] > now[0]][-8:])
        assert connection.run(old.db.run(lambda tr: old.items(tr, ()))) == {key: each[0] for key, each in model.items()}
        totals = [total for total in unpack(book.get("state"))[7:] if total[0] > now[0]]
        assert sum(total[1] for total in totals) == len(model)
        assert sum(total[2] for total in totals) == sum(200 + len(key[0]) + len(each[0]) for key, each in model.items())
        assert book.count("log") == book.count("entry") <= 20


def test_a_node_s_volume_keeps_room(tmp_path, monkeypatch):
    """Without a budget or a quota."""
    sizes = Node._sizes
    monkeypatch.setattr(Node, "_sizes", lambda node: sizes(node) | {"free_bytes": min(sizes(node)["free_bytes"], 8e6)})
    with kvorum.connect(f"file:{tmp_path}") as db:
        cache, keys = Cache(db), [*map(str, range(40))]
        written = [key for key in keys if cache.set(key, bytes(50_000))]
        assert 5 < len(written) < 20
        assert held(cache, keys) == written[-9:]


def test_a_nearly_full_store_keeps_locks_and_cuts_a_budget_above_its_quota(kvorum_db, monkeypatch):
    """At 70 % the cache must make room for its own writes, and at 76 % small entries are not worth evicting."""
    cache, keys, stored = Cache(kvorum_db, max_bytes=10**9), [*map(str, range(12))], [0]
    entries, run = cache._entries, cache._connection.run

    async def usage(_):
        return stored[0], 1_000_000, 2**60

    monkeypatch.setattr(_entries.Inspector, "usage", usage)
    assert all(cache.set(key, 1) and run(entries.touch((key,), math.inf)) for key in keys)
    assert cache.set("page", bytes(150_000))
    stored[0] = 700_000
    run(entries._sweep())
    assert cache.get("page") is None
    assert all(run(entries.write({(f"lock{key}",): b"1"}, math.inf, exists=False)) for key in keys)
    stored[0] = 760_000
    run(entries._sweep())
    assert all(run(entries.values.exists((f"lock{key}",))) for key in keys)


def test_a_cache_from_a_cluster_with_higher_versions_keeps_its_budget(kvorum_db):
    """As after an import."""
    keys = [*"abcdefghijkl"]
    with kvorum.connect("memory:?values=bytes") as other:
        both = kvorum_db.with_codec("bytes"), other
        target, source = sorted(both, key=lambda db: Connection(db).run(Connection(db).db.client.get_read_version()))
        assert all(Cache(source, max_entries=5).set(key, 1) for key in keys[:5])
        target.set_many(dict(source.items()))
        cache = Cache(target, max_entries=5)
        assert all(cache.set(key, 1) for key in keys[5:])
        assert held(cache, keys) == keys[-5:]


@pytest.fixture
def small_store(tmp_path):
    settings = "[quota]\nsoft_limit_bytes = 8000000\n[mvcc]\nretention_seconds = 1\n[rocksdb]\nwrite_buffer_size_mb = 1"
    with LocalCluster(tmp_path, size=1, settings=settings) as nodes:
        nodes.start()
        nodes.leader()
        with kvorum.connect(f"{nodes.url}?timeout=60") as db:
            yield db


@pytest.mark.process
def test_crawlers_never_fill_the_quota_and_the_caches_take_writes_again(small_store):
    """Three caches without a budget are offered five times the quota."""

    def crawl(name):
        cache = Cache(small_store, name)
        for number in range(270):
            cache.set(str(number), CHANCE.randbytes(50_000))
            small_store.increment("jobs")
        assert cache.stats().dropped
        end = time.monotonic() + 200  # pytest's timeout does not end a thread
        while not cache.set("again", bytes(50_000)):
            assert time.monotonic() < end, cache._entries._gauge
            time.sleep(0.1)

    with ThreadPoolExecutor(3) as pool:
        [*pool.map(crawl, "abc")]
    assert small_store.get("jobs") == 810


@pytest.mark.process
def test_at_a_quota_that_others_have_filled_no_write_raises_or_leaves_an_older_value(small_store):
    """And the cache gives up its entries, also those of an earlier release."""
    cache = Cache(small_store)
    entries, run = cache._entries, cache._connection.run
    assert all(cache.set(key, 1) for key in ("set", "touch", "incr", "delete", "idle"))
    run(entries.values.set_many({("of 0.6.0",): bytes(1000)}))
    entries._strays, entries._gauge.sweeps_at, entries._gauge.debt = ("", re.compile("session")), math.inf, 0
    with pytest.raises(kvorum.QuotaExceededError):
        [small_store.with_codec("bytes").set(number, CHANCE.randbytes(500_000)) for number in range(10_000)]
    assert not cache.set("set", 2)
    entries._gauge.sweeps_at = math.inf
    assert not run(entries.write({("add",): b"1"}, math.inf, exists=False))
    assert (run(entries.touch(("touch",), math.inf)), run(entries.increment(("incr",), 1, pickle))) == (False, 2)
    assert cache.delete("delete")
    assert held(cache, ["set", "add", "touch", "incr", "delete", "idle"]) == ["idle"]
    run(entries._sweep())
    assert small_store.count("kvorum.cache") == 0


def test_entries_tell_their_names_and_deadlines(kvorum_db):
    """A hashed key has no name, and a touch of a kept value leaves the ledger alone."""
    cache, until = Cache(kvorum_db), time.time() + 1000
    entries, run = cache._entries, cache._connection.run
    run(entries.set_many({("a1",): b"", ("a2",): b"", (b"a3",): b"", ("b",): b""}, math.inf, is_kept=True))
    assert run(entries.touch(("a2",), until, is_kept=True))
    assert [run(entries.deadline((key,))) for key in ("a1", "a2", "c")] == [math.inf, until, None]
    assert (run(entries.names("a")), run(entries.names(""))) == (["a1", "a2"], ["a1", "a2", "b"])
    assert (run(entries.exists(("b",))), run(entries.exists(("c",))), kvorum_db.count()) == (True, False, 4)
    run(entries.clear())
    assert kvorum_db.count() == 0
