"""A cache keeps its budget, and gives way to all other keys."""

import math
import pickle
import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

import kvorum
from kvorum.app import reports
from kvorum.testing import LocalCluster
from kvorum_client._api.inspection import Inspector
from kvorum_client.backends._base.session_keys import SessionName
from kvorum_client.backends._base.store_space import guess_space
from kvorum_client.backends._caches.durable import entries as durable
from kvorum_client.backends._caches.durable import eviction, sweeper
from kvorum_client.backends._caches.durable import ledger as ledgers
from kvorum_client.backends._caches.durable.entries import Entries
from kvorum_client.backends.cache import Cache, CacheStats
from kvorum_client.backends.connection import Connection
from kvorum_client.tuples import unpack
from tests.support.markdown import code

pytestmark = pytest.mark.slow
CHANCE = random.Random(1)
ROOT = Path(__file__).parents[2]


def held(cache, keys):
    return [key for key in keys if cache.get(key) is not None]


@pytest.fixture
def store(monkeypatch):
    """What the node says of its size and its history. The caches ask again whenever they are in doubt."""
    said = SimpleNamespace(figures={}, oldest_version=0)

    async def figures(_):
        return said.figures, said.oldest_version

    monkeypatch.setattr(Inspector, "figures", figures)
    monkeypatch.setattr(sweeper, "OUTDATED_S", 0)
    return said


def requests_of(cache, monkeypatch):
    """The methods of the requests that are made from now on."""
    caller, methods = cache._connection.db.client.caller, []
    call = caller.call

    def noted(method, *given, **options):
        methods.append(method)
        return call(method, *given, **options)

    monkeypatch.setattr(caller, "call", noted)
    return methods


def meanwhile(monkeypatch, write):
    """Have another thread write once, when a sweep has chosen what to evict and has not committed yet."""
    take_oldest, left = ledgers.Ledger.take_oldest, [write]

    async def raced(ledger, budget):
        taken = await take_oldest(ledger, budget)
        if taken and left:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(left.pop()).result()
        return taken

    monkeypatch.setattr(ledgers.Ledger, "take_oldest", raced)
    return left


def test_the_example_of_the_manual_counts_hits_and_misses(kvorum_db, capsys):
    """It prints what its comments say."""
    example = code((ROOT / "docs" / "cache-details.md").read_text(encoding="utf-8"), "py")[0]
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
        sweeper._gauges.clear()
        assert Cache(kvorum_db, **limit).set(key, bytes(1000))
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
    monkeypatch.setattr(durable, "VALUE_BYTES_MAX", 9000)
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
    old, run = cache._entries.logic.values, cache._connection.run
    assert all(cache.set(key, 1) for key in keys[:5])
    run(old.clear())
    run(old.set_many({("a",): pickle.dumps(bytes(1_500_000))}))
    assert all(cache.set(key, 1) for key in keys[5:])
    assert (held(cache, keys), kvorum_db.count()) == (keys[5:], 3 * 5 + 1)


@pytest.mark.parametrize("given", [0, -1, 1.5, "1 Gbit", True])
def test_a_wrong_budget_is_named(kvorum_db, given):
    """When the cache is made."""
    with pytest.raises(ValueError, match="max_bytes must be a whole number"):
        Cache(kvorum_db, max_bytes=given)


def test_writers_of_one_key_never_conflict_and_count_it_once(kvorum_db, monkeypatch):
    """Each write is made in one attempt."""
    cache, notes, note = Cache(kvorum_db, max_entries=2), [], durable.note
    monkeypatch.setattr(durable, "note", lambda *given, **options: notes.append(note(*given, **options)))
    cache.set("oldest", 1)
    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(lambda number: cache.set("hot", number), range(60)))
    assert (len(notes), cache.get("oldest"), cache.stats().evictions) == (61, 1, 0)


def test_the_ledger_agrees_with_a_model(kvorum_db, monkeypatch):
    """Also after a lost state, and after writes as 0.6.0 makes them; pages are short, so no recount hides a drift."""
    chance, now, model = random.Random(1), [time.time()], {}
    monkeypatch.setattr(time, "time", lambda: now[0])
    monkeypatch.setattr(ledgers, "PAGE", 4)
    monkeypatch.setattr(sweeper, "ROUNDS_MIN", 100)
    monkeypatch.setattr(durable, "TINY_BYTES", 0)
    monkeypatch.setattr(eviction, "TINY_BYTES", 0)
    connection, book = Connection(kvorum_db), (kvorum_db / "c" / "ledger" / "").with_codec("bytes")
    old = connection.values("c")
    entries = Entries(old, "", (8, math.inf), ("", re.compile("session")), pickle)
    for _ in range(150):
        key, value = (str(chance.randrange(20)),), pickle.dumps(chance.randrange(10**9))
        until = chance.choice([math.inf, now[0] + 1000])
        match chance.choices(["set", "add", "touch", "incr", "delete", "wait", "0.6.0", "lose"], [9, *[1] * 7])[0]:
            case "0.6.0" if not book.exists(("entry", *key)):
                connection.run(old.set_many({key: value}, until))
                model[key] = value, until
                now[0] += 11
            case "add" if key in model:
                assert not connection.run(entries.add(key, value, until))
            case "set" | "add":
                assert connection.run(entries.set_many({key: value}, until)) == set()
                model.pop(key, None)
                model[key] = value, until
            case "touch" if connection.run(entries.touch(key, until)):
                model[key] = model.pop(key)[0], until
            case "incr" if total := connection.run(entries.increment(key, 10**9)):
                model[key] = pickle.dumps(total), model.pop(key)[1]
            case "delete":
                assert connection.run(entries.remove_many([key])) == bool(model.pop(key, None))
            case "wait":
                now[0] += 2000
            case "lose":
                book.delete("state")
        for _ in range(2):
            connection.run(entries._sweeper.sweep())
        model = dict([item for item in model.items() if item[1][1] > now[0]][-8:])
        assert connection.run(old.db.run(lambda tr: old.items(tr, ()))) == {key: each[0] for key, each in model.items()}
        totals = [total for total in unpack(book.get("state"))[7:] if total[0] > now[0]]
        assert sum(total[1] for total in totals) == len(model)
        assert sum(total[2] for total in totals) == sum(200 + len(key[0]) + len(each[0]) for key, each in model.items())
        assert book.count("log") == book.count("entry") <= 20


def test_a_node_s_volume_keeps_room(tmp_path, monkeypatch):
    """Without a budget or a quota."""
    sizes = reports.sizes
    monkeypatch.setattr(
        reports, "sizes", lambda node: sizes(node) | {"free_bytes": min(sizes(node)["free_bytes"], 8e6)}
    )
    with kvorum.connect(f"file:{tmp_path}") as db:
        cache, keys = Cache(db), [*map(str, range(40))]
        written = [key for key in keys if cache.set(key, bytes(50_000))]
        assert 10 < len(written) < 25
        assert held(cache, keys) == written[-9:]


def test_a_nearly_full_store_keeps_locks_and_cuts_a_budget_above_its_quota(kvorum_db, store):
    """At 70 % the cache must make room for its own writes, and at 76 % small entries are not worth evicting."""
    cache, keys = Cache(kvorum_db, max_bytes=10**9), [*map(str, range(12))]
    entries, run = cache._entries.logic, cache._connection.run
    store.figures, store.oldest_version = {"bytes": 0, "quota_bytes": 1_000_000}, 2**60
    assert all(cache.set(key, 1) and run(entries.touch((key,), math.inf)) for key in keys)
    assert cache.set("page", bytes(150_000))
    store.figures["bytes"] = 700_000
    run(entries._sweeper.sweep())
    assert cache.get("page") is None
    assert all(run(entries.add((f"lock{key}",), b"1", math.inf)) for key in keys)
    store.figures["bytes"] = 760_000
    run(entries._sweeper.sweep())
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


@pytest.mark.extended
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
            assert time.monotonic() < end, cache._entries.logic._gauge
            time.sleep(0.1)

    with ThreadPoolExecutor(3) as pool:
        [*pool.map(crawl, "abc")]
    assert small_store.get("jobs") == 810


@pytest.mark.process
def test_at_a_quota_that_others_have_filled_no_write_raises_or_leaves_an_older_value(small_store):
    """And the cache gives up its entries, also those of an earlier release."""
    cache = Cache(small_store)
    entries, run = cache._entries.logic, cache._connection.run
    assert all(cache.set(key, 1) for key in ("set", "touch", "incr", "delete", "idle"))
    run(entries.values.set_many({("of 0.6.0",): bytes(1000)}))
    entries._sweeper._strays = "", re.compile("session")
    entries._gauge.sweeps_at, entries._gauge.debt = math.inf, 0
    with pytest.raises(kvorum.QuotaExceededError):
        [small_store.with_codec("bytes").set(number, CHANCE.randbytes(500_000)) for number in range(10_000)]
    entries._gauge.measured_at = math.inf  # no sweep evicts what the next calls are about
    assert not cache.set("set", 2)
    assert not run(entries.add(("add",), b"1", math.inf))
    assert (run(entries.touch(("touch",), math.inf)), run(entries.increment(("incr",), 1))) == (False, 2)
    assert cache.delete("delete")
    assert held(cache, ["set", "add", "touch", "incr", "delete", "idle"]) == ["idle"]
    run(entries._sweeper.sweep())
    assert small_store.count("kvorum.cache") == 0


def test_entries_tell_their_names_and_deadlines(kvorum_db):
    """A hashed key has no name, and a touch of a kept value leaves the ledger alone."""
    cache, until = Cache(kvorum_db), time.time() + 1000
    entries, run = cache._entries.logic, cache._connection.run
    run(entries.set_many({SessionName((key,)): b"" for key in ("a1", "a2", b"a3", "b")}, math.inf))
    assert run(entries.touch(SessionName(("a2",)), until))
    assert [run(entries.deadline((key,))) for key in ("a1", "a2", "c")] == [math.inf, until, None]
    assert (run(entries.names("a")), run(entries.names(""))) == (["a1", "a2"], ["a1", "a2", "b"])
    assert (run(entries.exists(("b",))), run(entries.exists(("c",))), kvorum_db.count()) == (True, False, 4)
    run(entries.clear())
    assert kvorum_db.count() == 0


GB = 10**9


@pytest.mark.parametrize(
    ("figures", "refused_at", "free", "capacity"),
    [
        ({"bytes": 600, "quota_bytes": 1000, "free_bytes": GB}, math.inf, 400, 1000),
        ({"bytes": 1200, "quota_bytes": 1000, "free_bytes": GB}, math.inf, 0, 1000),
        ({"bytes": 500, "quota_bytes": 0, "free_bytes": 500}, math.inf, 200, 500),  # a small volume
        ({"bytes": 90 * GB, "quota_bytes": 0, "free_bytes": 10 * GB}, math.inf, 10 * GB - 2**30, 50 * GB),
        ({"bytes": 900, "quota_bytes": 0, "free_bytes": 100}, math.inf, 0, 500),  # only the headroom is left
        ({"bytes": 100, "quota_bytes": GB, "free_bytes": 900}, math.inf, 600, 500),  # a quota beyond the volume
        ({"bytes": 100, "quota_bytes": 0, "free_bytes": 900}, 100, 600, 500),  # the volume has grown since
        ({"bytes": 600, "quota_bytes": 1000}, math.inf, 400, 1000),
        ({"bytes": 600, "quota_bytes": 0}, math.inf, math.inf, math.inf),
        ({"bytes": 600, "quota_bytes": 0}, 800, 200, 800),
        ({"bytes": 0, "quota_bytes": 0, "free_bytes": 0}, math.inf, math.inf, math.inf),  # nothing is measured yet
        ({}, math.inf, math.inf, math.inf),  # without a login
    ],
)
def test_the_guess_at_free_space(figures, refused_at, free, capacity):
    """The quota or the volume, whichever is reached first."""
    assert guess_space(figures, refused_at) == (figures.get("bytes", 0), free, capacity)


@pytest.mark.parametrize(
    "figures",
    [
        {"bytes": 7_500_000, "quota_bytes": 10_000_000},
        {"bytes": 94_000_000, "quota_bytes": 100_000_000},
        {"bytes": 99_900_000, "quota_bytes": 100_000_000},
        {"bytes": 101_000_000, "quota_bytes": 100_000_000},  # a follower's files; the leader takes writes
        {"bytes": 10_000_000, "free_bytes": 10_000_000},
        {"bytes": 90 * GB, "free_bytes": 10 * GB},
    ],
)
def test_a_store_that_others_have_filled_takes_every_kind_of_write(kvorum_db, store, figures):
    """With a quota and without one."""
    store.figures, cache = figures, Cache(kvorum_db)
    entries, run = cache._entries.logic, cache._connection.run
    assert all(cache.set(str(length), bytes(length)) for length in (10, 1000, 50_000))
    assert run(entries.add(("count",), pickle.dumps(1), math.inf))
    assert [run(entries.increment(("count",), 1)) for _ in range(2)] == [2, 3]
    assert run(entries.touch(("10",), math.inf))
    assert held(cache, ["10", "1000", "50000"]) == ["10", "1000", "50000"]


@pytest.mark.parametrize(("keys", "ttl"), [(100, None), (1, None), (100, 5)], ids=["evicted", "overwritten", "expired"])
def test_a_flood_takes_a_part_of_the_free_space_and_throttles_go_on(kvorum_db, store, monkeypatch, keys, ttl):
    """Values that are gone count as long as the history holds them, also if no sweep has seen their rows."""
    store.figures, cache = {"bytes": 8_000_000, "quota_bytes": 10_000_000}, Cache(kvorum_db)
    now, log = [time.time()], kvorum_db / "kvorum.cache" / "default" / "ledger" / "" / "log"
    monkeypatch.setattr(time, "time", lambda: now[0])
    assert cache.set("throttle", [0.5] * 100)
    written = 0
    for number in range(60):
        written += cache.set(str(number % keys), bytes(5000), ttl=ttl)
        now[0] += 6
        for stamp, row in log.with_codec("bytes").items() if ttl else ():
            if unpack(row)[2] < now[0]:  # as the cluster does, whose clock is the real one
                log.delete(stamp)
    assert 30 <= written <= 2_000_000 / 8 / 5000
    assert cache.get("throttle") == [0.5] * 100
    assert (cache.set("throttle", [0.5] * 101), cache.set("another", [0.5])) == (True, True)
    assert kvorum_db.count(("kvorum.cache", "default", "value")) <= (24 if ttl is None else 52)

    store.oldest_version = cache._connection.run(cache._connection.db.client.get_read_version())
    cache._connection.run(cache._entries.logic._sweeper.sweep())
    assert cache.set("after the retention", bytes(5000))


def test_a_large_cache_of_an_earlier_release_goes_before_new_entries_do(kvorum_db, store):
    """Its entries are no recent writes either, so they keep no new entry out."""
    store.figures, connection = {"bytes": 9_000_000, "quota_bytes": 10_000_000}, Connection(kvorum_db)
    old, run = connection.values("c"), connection.run
    run(old.set_many({(f"old{number}",): bytes(10_000) for number in range(200)} | {("session",): bytes(10_000)}))
    entries = Entries(old, "", (math.inf, math.inf), ("", re.compile("session")), pickle)
    assert run(entries.set_many({("throttle",): bytes(100)}, math.inf)) == set()
    for number in range(8):
        assert run(entries.set_many({(f"new{number}",): bytes(10_000)}, math.inf)) == set()
    names = run(entries.names(""))
    assert {"throttle", "session", *(f"new{number}" for number in range(8))} <= {*names}
    assert len(names) <= 12


def test_the_requests_of_each_write(kvorum_db, monkeypatch):
    """A refused `add` commits nothing."""
    cache = Cache(kvorum_db)
    entries, run = cache._entries.logic, cache._connection.run
    cache.set("count", 1)
    entries._gauge.debt, entries._gauge.sweeps_at = 0, math.inf
    methods = requests_of(cache, monkeypatch)

    def cost(work):
        methods.clear()
        run(work)
        return [*methods]

    for kind in (tuple, SessionName):
        assert cost(entries.set_many({kind(["a"]): b"1", kind(["b"]): b"2"}, math.inf)) == ["atomicCommit"]
    assert cost(entries.add(("c",), b"1", math.inf)) == ["getMany", "atomicCommit"]
    assert cost(entries.add(("c",), b"2", math.inf)) == ["getMany"]
    assert cost(entries.increment(("count",), 1)) == ["getMany", "atomicCommit"]
    assert cost(entries.touch(("count",), math.inf)) == ["getMany", "atomicCommit"]


def test_a_sweep_that_is_due_by_time_runs_in_the_background(kvorum_db, store, monkeypatch):
    """It finds that the store has filled meanwhile."""
    store.figures, cache = {"bytes": 0, "quota_bytes": 10_000_000}, Cache(kvorum_db)
    cache.set("page", bytes(200_000))
    store.figures["bytes"] = 8_000_000
    cache._entries.logic._gauge.debt = cache._entries.logic._gauge.sweeps_at = 0
    threads, sweep, is_swept = [], sweeper.Sweeper.sweep, threading.Event()

    async def noted(sweeper):
        await sweep(sweeper)
        threads.append(threading.current_thread())
        is_swept.set()

    monkeypatch.setattr(sweeper.Sweeper, "sweep", noted)
    monkeypatch.setattr(sweeper, "SWEEP_DELAY_S", 0)
    assert cache.set("small", 1)
    assert is_swept.wait(60)
    assert (threading.current_thread() in threads, held(cache, ["page", "small"])) == (False, ["small"])


def test_a_writer_whose_sweep_loses_to_another_sweeps_again(kvorum_db, monkeypatch):
    """Else many writers would add entries faster than the winners evict them."""
    cache, other = Cache(kvorum_db, max_entries=10), Cache(kvorum_db, max_entries=1000)
    left = meanwhile(monkeypatch, lambda: other.set("other", 1))
    cache._connection.run(cache._entries.logic.set_many({(str(number),): b"" for number in range(50)}, math.inf))
    assert (left, kvorum_db.count(("kvorum.cache", "default", "value"))) == ([], 10)


def test_a_spared_row_hides_no_write_that_was_made_during_the_sweep(kvorum_db, monkeypatch):
    """A page replaces the placeholder of an `add`; the page is counted with its size, and is evicted in its turn."""
    cache, other = Cache(kvorum_db, max_bytes=20_000), Cache(kvorum_db)
    other._entries.logic._gauge.debt, other._entries.logic._gauge.sweeps_at = 0, math.inf
    left = meanwhile(monkeypatch, lambda: other.set("report", bytes(10_000)))
    assert cache._connection.run(cache._entries.logic.add(("report",), b"1", math.inf))
    assert all(cache.set(str(number), bytes(5000)) for number in range(10))
    assert (left, cache.get("report")) == ([], None)


def test_an_imported_row_hides_no_later_write(kvorum_db):
    """Its stamp is higher than that of the write."""
    with kvorum.connect("memory:?values=bytes") as other:
        both = kvorum_db.with_codec("bytes"), other
        target, source = sorted(both, key=lambda db: Connection(db).run(Connection(db).db.client.get_read_version()))
        old = Cache(source)
        assert old._connection.run(old._entries.logic.add(("report",), b"1", math.inf))
        old._connection.run(old._entries.logic._sweeper.sweep())
        target.set_many(dict(source.items()))
        cache = Cache(target, max_bytes=20_000)
        cache._entries.logic._gauge.sweeps_at = math.inf
        assert all(cache.set(key, bytes(5000)) for key in ("report", *"abcdef"))
        assert held(cache, ["report", "f"]) == ["f"]


def test_a_sweep_counts_all_rows_of_a_commit_that_fill_several_pages(kvorum_db, monkeypatch):
    """They have one version, so the first page does not show that others have done the rest."""
    monkeypatch.setattr(ledgers, "PAGE", 50)
    cache, values = Cache(kvorum_db), {(str(number),): b"" for number in range(120)}
    cache._connection.run(cache._entries.logic.set_many(values, math.inf))
    assert kvorum_db.count(("kvorum.cache", "default", "ledger", "", "entry")) == 120
