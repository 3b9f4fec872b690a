"""The calls that users of Redis, etcd and FoundationDB expect, each over every path through the client."""

from __future__ import annotations

import asyncio
import inspect
import math
import operator
import os
import threading
from datetime import timedelta

import pytest

import kvorum
from kvorum.core.expiry import CLOCK_STEP_MS
from kvorum_client import toolkit
from kvorum_client.database.watches import changes
from tests.support.limits import _patient_client  # noqa: F401 - a fixture
from tests.support.waiting import until
from tests.unit.database.paths import FINISHED, HANDED, LOOP, STORE, THREAD, Awaited, Route

MINUTE = timedelta(minutes=1)
MINUTE_AT_MOST = 60 + CLOCK_STEP_MS / 1000
"""A write that races with a move of the cluster's clock gets a whole step more, so that its key never ends early."""
FACES = [(LOOP, "async"), (THREAD, "blocking")]
PATHS = [*FACES, (FINISHED, "blocking"), (HANDED, "blocking"), (STORE, "blocking"), (STORE, "async")]
refused_before_any_request = pytest.mark.parametrize("way", FACES, ids=", ".join, indirect=True)


@pytest.fixture(scope="module")
def routes():
    made = {path: Route(path) for path in (LOOP, THREAD, FINISHED, HANDED, STORE)}
    yield made
    for route in made.values():
        route.db.close()


@pytest.fixture(params=PATHS, ids=", ".join)
def way(request):
    return request.param


@pytest.fixture
def route(routes, way, monkeypatch):
    routes[way[0]].begin(monkeypatch)
    return routes[way[0]]


@pytest.fixture
def expected(way):
    """The path of a request, unless the store answers it."""
    path, face = way
    return path if path != STORE else LOOP if face == "async" else THREAD


@pytest.fixture
def db(route, way, expected, request):
    """A subspace of the test's own. If the test makes requests, its path must be among theirs."""
    subspace = route.db / request.node.name
    yield subspace if way[1] == "blocking" else Awaited(subspace.db)
    assert not route.taken or expected in route.taken


@pytest.fixture
def once(route, expected):
    """Makes a call, which must take the path; where an observer counts, it must be one request."""

    def call(function, *arguments, **options):
        before, made = len(route.taken), route.requests.made if route.requests else None
        if made is not None:
            made.clear()
        result = function(*arguments, **options)
        result = [*result] if inspect.isgenerator(result) else result
        assert set(route.taken[before:]) == {expected}
        assert made is None or len(made) == 1, made
        return result

    return call


def keys(pairs):
    return [key for key, _ in pairs]


def test_get_takes_the_path_and_sees_each_write(db, route):
    """Also an empty value, a large one, and a missing key."""
    for value in (1, "", "x" * 100_000, None):
        db.delete("k") if value is None else db.set("k", value)
        before = len(route.taken)
        assert db.get("k") == value
        assert route.taken[before:] == [route.path]


# --- calls that answer ---


@pytest.fixture(params=["alone", "in a transaction"])
def call(db, once, request):
    """Makes a call that a database and a transaction both have."""
    if request.param == "alone":
        return lambda name, *arguments, **options: once(getattr(db, name), *arguments, **options)
    return lambda name, *arguments, **options: db.run(lambda tr: getattr(tr, name)(*arguments, **options))


def test_conditional_writes_say_what_they_found(db, call):
    """And write only then; None is a missing key."""
    assert [call("exists", "k"), call("remove", "k"), db.compare_and_set("k", 0, 1)] == [False] * 3
    assert call("set_if_absent", "k", 0, ttl=MINUTE) is call("exists", "k") is True
    assert call("set_if_absent", "k", 1) is db.compare_and_set("k", None, 1) is False
    assert call("compare_and_set", "k", 0, {"a": 1}, keep_ttl=True) is True
    assert (db.get("k"), db.ttl("k") <= MINUTE_AT_MOST) == ({"a": 1}, True)
    assert call("compare_and_set", "k", {"a": 1}, None) is call("compare_and_set", "k", None, "") is True
    assert (db.get("k"), db.ttl("k")) == ("", math.inf)
    assert [call("remove", "k"), call("exists", "k")] == [True, False]
    with pytest.raises(TypeError, match="None cannot be stored"):
        call("set_if_absent", "k", None)
    with pytest.raises(kvorum.InvalidRequestError, match="None deletes"):
        call("compare_and_set", "k", 1, None, ttl=5)


def test_compare_and_set_compares_values_and_not_their_order(db):
    """Equal dicts can be different bytes."""
    db.set("k", {"a": 1, "b": [2]})
    assert not db.compare_and_set("k", {"a": 1}, 0)
    assert not db.run(lambda tr: tr.compare_and_set("k", {"a": 1}, 0))
    assert not db.compare_and_set("missing", {"a": 1}, 0)
    assert db.compare_and_set("k", {"b": (2,), "a": 1}, {"c": 3, "d": 4})
    assert db.run(lambda tr: tr.compare_and_set("k", {"d": 4, "c": 3}, 5))
    assert dict(db.items()) == {"k": 5}


def test_compare_and_set_accepts_what_get_returns_in_any_spelling(db, once):
    """Where values have one spelling, a refusal needs no second request."""
    raw = db.with_codec("bytes")
    for stored in (b"3", b"12345678", b'"\\u0026"', b"true\n", b"0.00001", b"null", b"[NaN ,1e999]", b'"\\uD83D"'):
        for swap in (db.compare_and_set, lambda *given: db.run(lambda tr: tr.compare_and_set(*given))):
            raw.set("k", stored)
            assert not swap("k", "other", "wrong")
            assert swap("k", db.get("k"), "next"), stored
            assert db.get("k") == "next"
    assert not once(raw.compare_and_set, "k", b"other", b"wrong")


def test_a_json_integer_becomes_a_counter(db):
    """Eight digits are not mistaken for a counter's eight bytes. A transaction says what to do."""
    raw = db.with_codec("bytes")
    for stored in (b"3", b"12345678", b"-1234567", b" 7\n"):
        raw.set_many({"n": stored, "added": stored}, ttl=MINUTE)
        for body in (lambda tr: tr.increment("n"), lambda tr: (tr.increment("n"), tr.get("n")), lambda tr: tr.add("n")):
            with pytest.raises((kvorum.NotACounterError, TypeError), match=r"db.increment\(key, 0\)"):
                db.run(body)
        assert db.increment("n", 0) == int(stored)
        db.run(lambda tr: tr.increment("n", 2))
        db.add("added", 2)
        assert db.get_many(["n", "added"]) == [int(stored) + 2] * 2
        assert db.ttl("n") <= MINUTE_AT_MOST
    for stored in (b"true", b"1.5", b'"3"', b"", b"%d" % 2**63):
        raw.set("n", stored)
        with pytest.raises(kvorum.NotACounterError):
            db.increment("n")
        assert raw.get("n") == stored


@pytest.mark.parametrize("values", ["json", "cbor"])
async def test_those_who_count_at_once_lose_nothing(values):
    """Each increment gets a number of its own, and one of those who set a key wins."""

    async def swapped():
        while not await db.compare_and_set("swapped", old := await db.get("swapped"), [*(old or ()), 1]):
            pass

    async with kvorum.connect_async("memory:", codec=values) as db:
        assert sorted(await asyncio.gather(*(db.increment("n") for _ in range(20)))) == [*range(1, 21)]
        assert sum(await asyncio.gather(*(db.set_if_absent("first", each) for each in range(20)))) == 1
        await asyncio.gather(*(swapped() for _ in range(6)))
        assert await db.get("swapped") == [1] * 6
        like_text = int.from_bytes(b"12345678", "little")
        await db.set_many({"large": like_text - 1, "eight bytes": "123456" if values == "json" else "1234567"})
        for number in (like_text, like_text + 1):
            assert await db.increment("large") == await db.get("large") == number
        with pytest.raises(kvorum.NotACounterError, match="key 'eight bytes'"):
            await db.increment("eight bytes")
        with pytest.raises(kvorum.CounterOverflowError, match="key 'large'"):
            await db.increment("large", 2**63 - 1)
        with pytest.raises(TypeError, match="values are strings"):
            await db.with_codec("str").increment("n")


def test_increment_returns_the_sum_and_keeps_the_first_ttl(db, once):
    """In a transaction it reads nothing, and a bad one takes all writes with it."""
    assert once(db.increment, "n", ttl=MINUTE) == 1
    assert once(db.increment, "n", -3, ttl=60 * MINUTE) == -2
    once(db.run, lambda tr: tr.increment("n", 10))
    assert db.run(lambda tr: (tr.increment("n"), tr.get("n"))) == (None, 9)
    assert 0 < db.ttl("n") <= MINUTE_AT_MOST
    with pytest.raises(kvorum.NotACounterError):
        db.run(lambda tr: (tr.set("text", "a"), tr.increment("n"), tr.increment("text")))
    assert dict(db.items()) == {"n": 9}


def test_overflow_in_a_transaction_names_its_key(db):
    """Earlier increments and writes of the transaction count."""
    db.set_many({"reset": 2**63 - 1, "full": 2**63 - 2})

    def count(tr):
        tr.set("reset", 0)
        for key in ("new", "reset", "full", "full"):
            tr.increment(key)

    with pytest.raises(kvorum.CounterOverflowError, match=r"^key 'full': "):
        db.run(count)


def test_ttl_is_read_changed_and_kept(db, call, once):
    """Without the value."""
    assert (once(db.ttl, "k"), db.expire("k", 5), db.persist("k")) == (None, False, False)
    db.set("k", 1)
    call("expire", "k", timedelta(days=3650))
    call("set", "k", 2, keep_ttl=True)
    assert db.ttl("k") == pytest.approx(3650 * 86_400, abs=600)
    call("persist", "k")
    assert (db.ttl("k"), db.get("k")) == (math.inf, 2)
    with pytest.raises(kvorum.InvalidRequestError, match="keep_ttl excludes ttl and"):
        call("set", "k", 3, keep_ttl=True, ttl=5)
    watch = db.watch("k")
    assert db.expire("k", 0.1) is True
    assert next(watch) == kvorum.Change("k", None, expired=True)
    watch.close()


def test_many_keys_are_read_and_deleted_at_once(db, call, once):
    """One key is not taken for several."""
    db.set_many({"a": 1, ("b", 2): 2, "c": 3, "d": 4})
    assert call("get_many", [("b", 2), "x", "a", "a"]) == [2, None, 1, 1]
    assert call("get_many", ["x"], 0) == [0]
    assert db.get_many([]) == []
    for name in ("get_many", "delete_many"):
        for key in ("ac", ("a", "c")):
            with pytest.raises(TypeError, match="is one key"):
                call(name, key)
    call("delete_many", ["a", "x"])
    assert once(db.remove_many, ["a", "c", "c", ("b", 2)]) == 2
    assert [*db.keys()] == ["d"]
    assert once(db.ping) is True


@pytest.mark.slow
@pytest.mark.parametrize("way", [(THREAD, "blocking"), (HANDED, "blocking")], ids=", ".join, indirect=True)
def test_keys_of_the_database_can_be_given_back_to_it(db):
    """The iterator runs in the caller's thread, also over several batches."""
    db.set_many(dict.fromkeys(range(1100), 1))
    db.set_many((key, value + 1) for key, value in db.items())
    assert db.get_many(db.keys()) == [2] * 1100
    db.delete_many(db.keys(end=100))
    assert db.remove_many(db.keys()) == 1000


# --- durations ---


def test_timedelta_stands_wherever_seconds_do(db):
    """A lease reaches the cluster with that time."""
    db.set("a", 1, ttl=MINUTE)
    db.run(lambda tr: tr.set("b", 2, ttl=MINUTE), timeout=MINUTE)
    assert db.get("a", max_age=MINUTE) == 1
    assert keys(db.items(max_age=MINUTE)) == ["a", "b"]
    assert db.lease(MINUTE).ttl == 60
    lock = db.lock("job", ttl=MINUTE, timeout=MINUTE)
    assert lock.acquire(timeout=MINUTE)
    lock.release()


@refused_before_any_request
@pytest.mark.parametrize("bad", [0, 0.05, 1e9, -MINUTE, math.nan, math.inf, "5"])
def test_errors_name_ttl_as_the_program_does(db, bad):
    """Not as the byte-level client does."""
    for call in (
        lambda: db.set("a", 1, ttl=bad),
        lambda: db.set_many({"a": 1}, ttl=bad),
        lambda: db.run(lambda tr: tr.set("a", 1, ttl=bad)),
        lambda: db.increment("a", ttl=bad),
        lambda: db.expire("a", bad),
        lambda: db.lease(bad),
        lambda: db.lock("a", ttl=bad),
    ):
        with pytest.raises(TypeError if bad == "5" else kvorum.InvalidRequestError, match=r"^ttl "):
            call()


@refused_before_any_request
def test_errors_name_other_times_as_the_program_does(db):
    """A timeout of nan is none."""
    for name, call in (
        ("timeout", lambda: db.lock("a", timeout=math.nan)),
        ("timeout", lambda: db.lock("a").acquire(timeout=math.nan)),
        ("timeout", lambda: db.run(print, timeout=math.nan)),
        ("max_age", lambda: db.get("a", max_age=2 * MINUTE)),
    ):
        with pytest.raises(kvorum.InvalidRequestError, match=f"^{name} "):
            call()


# --- many keys ---


def test_set_many_writes_all_or_nothing(db, once):
    """From a dict or from pairs."""
    once(db.set_many, {"a": 1, ("b", 2): [2]})
    db.set_many((name, 3) for name in "cd")
    db.set_many({})
    for bad in ({"e": 1, "f": None}, ["ef"], "ef"):
        with pytest.raises(TypeError):
            db.set_many(bad)
    assert dict(db.items()) == {"a": 1, ("b", 2): [2], "c": 3, "d": 3}
    db.run(lambda tr: (tr.set_many({"e": 5}), tr.delete_many(["a", ("b", 2), "missing"])))
    assert keys(db.items()) == ["c", "d", "e"]


STORED = ["u", ("u", "a"), ("u", "an", 1), ("u", "ana"), ("u", "b"), ("u", 1), ("u", 2), ("u", 10), "u\0", "u:1", "v"]
RANGES = [
    ({"begin": ("u", 2), "end": "u:1"}, [("u", 2), ("u", 10), "u\0"]),
    ({"start": "u", "begin": ("u", 2)}, [("u", 2), ("u", 10)]),
    ({"start": "u", "end": ("u", "ana")}, [("u", "a"), ("u", "an", 1)]),
    ({"begin": "v", "end": "u"}, []),
    ({"prefix": "u:"}, ["u:1"]),
    ({"prefix": "u\0"}, ["u\0"]),
    ({"prefix": "u"}, STORED[:-1]),
    ({"prefix": ""}, STORED),
    ({"prefix": b"u"}, []),
    ({"prefix": ("u", "an")}, [("u", "an", 1), ("u", "ana")]),
    ({"prefix": ("u", "a"), "begin": ("u", "an", 1, None)}, [("u", "ana")]),
]


@pytest.mark.parametrize(("span", "inside"), RANGES)
def test_ranges_go_from_key_to_key_or_by_text(db, once, span, inside):
    """Every call that takes a range means the same keys by it."""
    db.set_many(dict.fromkeys(STORED, 1))
    bound = span.get("begin", ())
    read = operator.call if any(type(each) is int for each in bound) else once  # the floats are read apart
    assert keys(read(db.items, **span)) == inside
    assert keys(db.items(**span, reverse=True, limit=2)) == inside[::-1][:2]
    assert keys(db.run(lambda tr: tr.items(**span))) == inside
    assert [*read(db.keys, **span)] == db.run(lambda tr: tr.keys(**span)) == inside
    assert [*db.keys(**span, reverse=True, limit=2)] == inside[::-1][:2]
    assert read(db.count, **span) == db.run(lambda tr: tr.count(**span)) == len(inside)
    db.clear(**({} if span == {"prefix": ""} else span))  # `clear` refuses an empty prefix
    assert keys(db.items()) == [key for key in STORED if key not in inside]


@refused_before_any_request
def test_bounds_that_cannot_be_meant_are_refused(db):
    """They would take everything, or nothing."""
    with pytest.raises(ValueError, match=r"give the whole key, such as \('u', 5\)"):
        db.clear("u", end=5)
    for prefix in (5, ("u", 5), ()):
        with pytest.raises(TypeError, match="prefix must be a string"):
            db.clear(prefix=prefix)


def test_versionstamped_keys_sort_as_they_were_written(db, once):
    """Also those of one commit; each is an ordinary key afterwards."""
    first = once(db.set_versionstamped_key, "log", 0)
    db.run(lambda tr: [tr.set_versionstamped_key("log", number) for number in range(1, 300)])
    last = db.set_versionstamped_key("log", 300)
    found = [*db.items("log")]
    assert [value for _, value in found] == [*range(301)]
    assert keys(found) == sorted(keys(found)) == [first, *keys(found)[1:-1], last]
    assert isinstance(first[1], kvorum.Versionstamp)
    assert db.get(db.set_versionstamped_key((), "alone")) == "alone"


def test_versionstamped_key_takes_a_ttl(db, once):
    """Alone, and in a transaction."""
    first = once(lambda: db.set_versionstamped_key("log", 0, ttl=600))
    db.run(lambda tr: tr.set_versionstamped_key("log", 1, ttl=600))
    assert [(key == first, 0 < db.ttl(key) <= 601) for key in db.keys("log")] == [(True, True), (False, True)]


@pytest.mark.parametrize("read", [lambda reads: reads.get(("a", 1)), lambda reads: reads.items("a")[0][1]])
@pytest.mark.parametrize(("snapshot", "seen"), [(True, [1]), (False, [1, 2])])
def test_snapshot_reads_do_not_conflict(db, read, snapshot, seen):
    """Ordinary ones make the function run again."""
    db.set(("a", 1), 1)
    attempts = []

    def body(tr):
        attempts.append(read(tr.snapshot if snapshot else tr))
        if len(attempts) == 1:
            db.set(("a", 1), 2)
        tr.set("b", 1)

    db.run(body)
    assert attempts == seen


# --- watches ---


@pytest.mark.parametrize("count", [0, 1, 16, 17, 40])
def test_watch_begins_with_the_values_of_one_moment(db, monkeypatch, count):
    """What is written while its pages are read follows as changes, once; the version says when they begin."""
    monkeypatch.setattr(changes, "PAGE_PAIRS", 4)
    present = [("c" if number == 0 else ("c", number), number) for number in range(count)]
    db.set_many([*present, ("other", 1)])
    watch = db.watch("c", initial=True)
    db.set(("c", 39), "new")
    seen = []
    while watch.version is None:
        seen.append(next(watch)[:2])
        db.set(("c", 39), len(seen))
    assert seen == present
    resumed = db.watch("c", from_version=watch.version)
    for each in (watch, resumed):
        assert [next(each).value for _ in range(count + 1)] == ["new", *range(1, count + 1)]
        each.close()


def test_watch_takes_a_prefix_and_ends_among_present_values(db):
    """A watch that is resumed has no present values."""
    db.set_many({"a:1": 1, "a:2": 2, "b": 3})
    watch, closed = db.watch(prefix="a:", initial=True), db.watch(initial=True)
    db.set_many({"a": 4, "a:3": 5})
    assert [next(watch).value for _ in range(3)] == [1, 2, 5]
    for each in (watch, closed):
        each.close()
        with pytest.raises((StopIteration, StopAsyncIteration)):
            next(each)
    with pytest.raises(ValueError, match="give one of them"):
        db.watch(initial=True, from_version=1)


# --- locks ---


def test_lock_is_acquired_and_released_again_and_again(db):
    """Who gave up has left the queue, and everybody sees who holds it."""
    mine, other = db.lock("job", ttl=600), db.lock("job", ttl=600)
    assert (mine.holder(), mine.locked()) == (None, False)
    tokens = []
    for holder, waiter in ((mine, other), (other, mine), (mine, other)):
        assert holder.acquire(blocking=False) is True
        assert waiter.acquire(blocking=False) is waiter.acquire(timeout=0.02) is False
        assert waiter.locked()
        assert waiter.holder().token == holder.token
        assert waiter.holder().name.endswith(f"process {os.getpid()}")
        tokens.append(holder.token)
        holder.release()
    assert tokens == sorted(set(tokens))
    assert not mine.locked()


def test_lock_is_released_by_another_thread_to_a_waiter(db, route, request):
    """Misuse is told, and changes nothing."""
    mine, other = db.lock("job", ttl=600), db.lock("job", ttl=600)
    with pytest.raises(RuntimeError, match="not taken with acquire"):
        mine.release()
    with pytest.raises(ValueError, match="give no timeout"):
        mine.acquire(blocking=False, timeout=1)
    mine.acquire()
    with pytest.raises(RuntimeError, match="not reentrant"):
        mine.acquire()

    def release_to_the_waiter():
        until(lambda: bridge.call(bridge.db.client.count(*places, family=toolkit.LOCKS)) == 2, "the other one waits")
        mine.release()

    bridge = toolkit.Bridge(route.db)
    places = bridge.db.space.range(request.node.name)
    releasing = threading.Thread(target=release_to_the_waiter)
    releasing.start()
    assert other.acquire()
    releasing.join()
    other.release()


def test_confirm_names_a_transaction_of_another_database(routes):
    """The lease has not ended."""
    with kvorum.connect("memory:") as other, routes[HANDED].db.lock("elsewhere", ttl=600) as lock:
        with pytest.raises(kvorum.LeaseLostError, match="it is another database"):
            other.run(lock.confirm)
        assert not lock.lost
