"""A program's tests patch the clock: dates follow the patch, and waits go on in real seconds."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from datetime import UTC, datetime, timedelta
from unittest import mock

import freezegun
import pytest
import time_machine

import kvorum
from kvorum.embedded import travel
from kvorum_client._jobs import job_clock
from kvorum_idl import clock as _clock

PAST, FUTURE = "2020-01-01T00:00:00Z", "2140-01-01T00:00:00Z"
HOUR = 3600


@contextlib.contextmanager
def frozen(when, **options):
    # Other tests may have imported `kubernetes`, whose lazy modules fail when freezegun searches them for clocks.
    with freezegun.freeze_time(when, ignore=["kubernetes"], **options) as clock:
        yield clock.tick


@contextlib.contextmanager
def travelled(when, *, tick=False):
    with time_machine.travel(when, tick=tick) as clock:
        yield clock.shift


def mocked():
    return mock.patch.multiple(time, time=lambda: 5.0, monotonic=lambda: 5.0, sleep=None)


PATCHES = {
    "past": lambda: frozen(PAST),
    "future": lambda: frozen(FUTURE),
    "ticking": lambda: frozen(PAST, tick=True),
    "auto_tick": lambda: frozen(PAST, auto_tick_seconds=HOUR),
    "real_asyncio": lambda: frozen(PAST, real_asyncio=True),
    "time-machine": lambda: travelled(FUTURE),
    "mock": mocked,
}


@pytest.fixture(params=[pytest.param(frozen, marks=pytest.mark.slow), travelled], ids=["freezegun", "time-machine"])
def at(request):
    """Stops the clock at a date, and gives a function that moves it on."""
    return request.param


@pytest.fixture
def db():
    with kvorum.connect("memory:?timeout=60") as opened:
        yield opened


def in_s(seconds):
    return datetime.now(UTC) + timedelta(seconds=seconds)


# --- waits ------------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("patch", PATCHES.values(), ids=PATCHES)
def test_what_is_held_outlasts_both_ends_of_a_patch(db, patch):
    """A lock, a watch, a mirror and a job. A wait ends, and a database opens, while the clock is patched."""
    queue = kvorum.Queue(db, "q", ttl=60)
    queue.put("work")
    with queue, db.lock("l", ttl=60) as lock, db.watch("k") as changes, db.mirror("k") as mirror:
        job = queue.take(timeout=60)
        with patch():
            db.set("k", 1)
            assert next(changes).value == 1
            assert queue.take(timeout=0.05) is None
            with kvorum.connect("memory:?timeout=60") as new:
                assert new.increment("n") == 1
            assert not lock.lost
        db.set("k", 2)
        assert next(changes).value == 2
        mirror.refresh()
        assert (mirror["k"], lock.lost) == (2, False)
        queue.finish(job)


@pytest.mark.slow
@pytest.mark.parametrize("patch", PATCHES.values(), ids=PATCHES)
@pytest.mark.parametrize("first_call", ["before", "inside"])
async def test_an_async_database_keeps_its_lock_and_its_timeouts(patch, first_call):
    """It lives on the program's loop, whose clock is patched too."""
    async with contextlib.AsyncExitStack() as stack:
        with contextlib.ExitStack() as patched:
            if first_call == "inside":
                patched.enter_context(patch())
            db = await stack.enter_async_context(kvorum.connect_async("memory:?timeout=60"))
            lock = await stack.enter_async_context(db.lock("l", ttl=60))
            if first_call == "before":
                patched.enter_context(patch())
            assert await kvorum.AsyncQueue(db, "q").take(timeout=0.05) is None
        assert await kvorum.AsyncQueue(db, "q").take(timeout=0.05) is None
        assert not lock.lost


@pytest.mark.slow
async def test_a_mirror_that_is_the_first_call_stays_current():
    """Its first refresh must not be dated by the patched clock, or none would seem due again."""
    async with contextlib.AsyncExitStack() as stack:
        with frozen(PAST, auto_tick_seconds=HOUR):
            db = await stack.enter_async_context(kvorum.connect_async("memory:?timeout=60"))
            mirror = await stack.enter_async_context(db.mirror("k"))
        assert 0 <= mirror.age < HOUR / 2


@pytest.mark.slow
async def test_a_loop_does_not_jump_when_it_is_steadied():
    """Timers that the program has set by the patched clock still come due."""
    loop = asyncio.get_running_loop()
    with frozen(PAST):
        due = loop.create_future()
        loop.call_later(0.01, due.set_result, "fired")
        before = loop.time()
        assert 0 <= _clock.steady(loop).time() - before < HOUR
        assert await due == "fired"


async def test_a_virtual_clock_stays_in_charge(monkeypatch):
    """As that of the simulator, or of a library that skips a loop's sleeps."""
    loop = asyncio.get_running_loop()
    with monkeypatch.context() as patch:
        patch.setattr(loop, "time", lambda: 7.0)
        assert _clock.steady(loop).time() == 7


@pytest.mark.slow
def test_no_thread_uses_up_the_ticks_of_a_test(db):
    """With auto_tick_seconds, every reading moves the clock."""
    with db.lease(ttl=1), db.watch("k"), frozen(PAST, auto_tick_seconds=1):
        before = time.time()
        _clock.sleep(0.5)
        assert time.time() == before + 1


# --- TTLs -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("when", [PAST, FUTURE])
@pytest.mark.parametrize("has_older_key", [False, True])
def test_a_ttl_follows_the_clock(db, at, when, has_older_key):
    """For reads in the store, for requests, and for the time that is left."""
    if has_older_key:
        db.set("older", 1, ttl=HOUR)
    with at(when) as move:
        db.set("k", 1, ttl=HOUR)
        move(HOUR / 2)
        assert db.ttl("k") == pytest.approx(HOUR / 2, abs=300)
        assert db.get("k") == 1
        move(HOUR / 2 + 1)
        assert db.get("k") is None
        db.set("k", 1, ttl=HOUR)
        move(HOUR + 1)
        assert db.increment("k") == 1


@contextlib.contextmanager
def slow_calls(monkeypatch, seconds):
    """The machine's clock moves on between each call's look at the patched clock and its request."""
    follow = travel.Travel.follow

    def follow_and_stall(self):
        follow(self)
        earlier = travel.machine_ns
        monkeypatch.setattr(travel, "machine_ns", lambda: earlier() + seconds * travel.SECOND)

    with mock.patch.object(travel.Travel, "follow", follow_and_stall):
        yield


@pytest.mark.parametrize("ttl", [60, HOUR])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_move_counts_whole_after_a_slow_write(db, monkeypatch, ttl, in_transaction):
    """Also a move that is shorter than the write."""
    with travelled(PAST) as move:
        with slow_calls(monkeypatch, 600):
            if in_transaction:
                db.run(lambda tr: tr.set("k", 1, ttl=ttl))
            else:
                db.set("k", 1, ttl=ttl)
        move(ttl + 1)
        assert db.get("k") is None


def test_a_slow_write_counts_once_under_a_clock_that_runs(monkeypatch):
    """Otherwise a program that writes much would see its keys end early."""
    machine_s = 2 * HOUR
    monkeypatch.setattr(travel, "machine_ns", lambda: machine_s * travel.SECOND)
    monkeypatch.setattr(travel, "wall_ns", lambda: (machine_s + HOUR) * travel.SECOND)
    date = travel.Travel()
    date.follow()
    machine_s += 600
    date.note_write()
    date.follow()
    assert date.now_ms() == (machine_s + HOUR) * 1000


@pytest.mark.parametrize("clock_runs", [False, True])
def test_quick_writes_between_moves_do_not_add_up(monkeypatch, clock_runs):
    """A test that writes in every second of an hour has aged its keys by one hour."""
    write_ns = travel.SECOND // 10
    machine_ns, patched_ns = HOUR * travel.SECOND, 2 * HOUR * travel.SECOND
    monkeypatch.setattr(travel, "machine_ns", lambda: machine_ns)
    monkeypatch.setattr(travel, "wall_ns", lambda: patched_ns)
    date = travel.Travel()
    date.follow()
    for _ in range(HOUR):
        machine_ns += write_ns
        date.note_write()
        patched_ns += travel.SECOND + (write_ns if clock_runs else 0)
        date.follow()
    assert date.now_ms() == patched_ns // 1_000_000


def test_a_key_outlives_a_visit_to_the_past(db, at):
    """From the true date, and from another patched one."""
    for outer in (contextlib.nullcontext(), at("2024-01-01T00:00:00Z")):
        with outer:
            db.set("session", "ana", ttl=HOUR)
            with at(PAST):
                db.set("row", 1)
            assert db.get("session") == "ana"
            assert db.ttl("session") == pytest.approx(HOUR, abs=300)


def test_a_key_of_the_past_has_ended_in_the_present(db, at):
    """So a test can make an expired token."""
    with at(PAST):
        db.set("token", 1, ttl=HOUR)
    assert db.get("token") is None


def test_only_calls_see_the_clock(db, at):
    """Neither the present between two patches counts, nor a future in which the database is not used."""
    with at(PAST):
        db.set("k", 1, ttl=HOUR)
    with at(FUTURE):
        _clock.sleep(0.05)
    with at("2020-01-01T00:30:00Z"):
        assert db.get("k") == 1
    with at("2020-01-01T01:00:01Z"):
        assert db.get("k") is None


def test_each_trip_to_the_future_counts(db, at):
    """Although a longer TTL keeps the clock of the keys running."""
    db.set("longer", 1, ttl=100 * HOUR)
    for _ in range(3):
        db.set("k", 1, ttl=HOUR)
        with at(in_s(HOUR + 1)):
            assert db.get("k") is None
    assert db.get("longer") == 1


def test_ticks_across_the_present_count_whole(db, at):
    """A decorator takes "now" when its module is imported, which is a while before its test."""
    db.set("longer", 1, ttl=100 * HOUR)
    with at(in_s(-HOUR / 2)) as move:
        db.set("k", 1, ttl=HOUR)
        move(HOUR + 1)
        assert (db.get("k"), db.get("longer")) == (None, 1)


@pytest.mark.slow
@pytest.mark.parametrize("when", ["1960-01-01T00:00:00Z", PAST])
def test_a_directory_keeps_no_date_of_a_patch(tmp_path, at, when):
    """Opened and written in the past, it still has its keys in the present, and counts a later downtime."""
    url = f"file:{tmp_path}?timeout=60"
    with kvorum.connect(url) as db:
        db.set("session", "ana", ttl=HOUR)
    with at(when), kvorum.connect(url) as db:
        db.set("row", 1)
    with kvorum.connect(url) as db:
        assert db.get("session") == "ana"
    with at(in_s(HOUR + 1)), kvorum.connect(url) as db:
        assert db.get("session") is None


# --- dates ------------------------------------------------------------------------------------------------------------


def test_delays_and_rate_limits_follow_the_clock(db, at):
    """Both go by the caller's date."""
    with at(PAST) as move, kvorum.Queue(db, "q") as queue:
        limiter = kvorum.RateLimiter(db, "logins", 1, per=HOUR)
        queue.put("later", delay=HOUR)
        assert [bool(limiter.hit()), bool(limiter.hit()), queue.take(timeout=0)] == [True, False, None]
        move(HOUR + 1)
        assert limiter.hit()
        assert queue.take(timeout=60).value == "later"


def test_names_of_jobs_keep_no_date_of_the_future(at, monkeypatch):
    """They order the jobs of all processes, and tell a queue's age."""
    monkeypatch.setattr(job_clock, "_latest_us", 0)
    with at(FUTURE):
        first = job_clock.new_id()
    assert first < (second := job_clock.new_id())
    assert math.isclose(int(second[:14], 16) / 1e6, time.time(), abs_tol=HOUR)


@pytest.mark.slow
def test_cbor_takes_the_dates_of_freezegun():
    """They are of other classes, and are stored as the true ones are."""
    with kvorum.connect("memory:?values=cbor") as db:
        with frozen(PAST):
            now = datetime.now(UTC)
            db.set("k", dates := [now, now.replace(tzinfo=None), now.date()])
        assert db.get("k") == dates
