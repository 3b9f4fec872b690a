"""What the strategy tests of ``limits`` leave open: races, the turn of a window, forks, and keys that stay."""

import asyncio
import multiprocessing
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import flask
import flask_limiter
import pytest
from limits import parse, strategies
from limits.aio import strategies as aio_strategies
from limits.errors import ConfigurationError, StorageError
from limits.storage import storage_from_string

import kvorum_client.backends.limits  # noqa: F401 - registers the schemes
from kvorum_client.backends import windows
from kvorum_client.backends.connection import shared_database

TEN = parse("10/minute")
each_strategy = pytest.mark.parametrize("strategy", sorted(strategies.STRATEGIES))


@pytest.fixture
def uri(url):
    uri = url.replace("file:", "kvorum+file:")
    storage_from_string(uri).reset()
    return uri


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now=1_800_000_000.0)
    monkeypatch.setattr(windows, "wall", lambda: clock.now)
    return clock


class TestLimits:
    @each_strategy
    def test_racing_hits_get_exactly_the_limit_in_each_window(self, uri, url, strategy, clock):
        """The keys of the last window are still there when the next begins; each of them has a time to live."""
        limiter = strategies.STRATEGIES[strategy](storage_from_string(uri))
        with ThreadPoolExecutor(8) as pool:
            for _ in range(3):
                assert sum(pool.map(lambda _: limiter.hit(TEN, "ana"), range(25))) == 10
                clock.now += 50
                assert limiter.get_window_stats(TEN, "ana").remaining == 0
                clock.now += 70
                assert limiter.get_window_stats(TEN, "ana").remaining == 10
        db = shared_database(url)
        assert max(db.ttl(key) for key, _ in db.items()) <= 121

    @each_strategy
    def test_async_and_blocking_limiters_share_their_counts(self, uri, strategy):
        """The async one serves one event loop after another."""
        blocking = strategies.STRATEGIES[strategy](storage_from_string(uri))
        limiter = aio_strategies.STRATEGIES[strategy](storage_from_string(f"async+{uri}"))
        assert blocking.hit(TEN, cost=9)
        assert [asyncio.run(limiter.hit(TEN)) for _ in range(2)] == [True, False]
        asyncio.run(limiter.clear(TEN))
        assert blocking.hit(TEN, cost=10)

    @each_strategy
    def test_any_text_is_a_key_and_any_time_a_window(self, uri, strategy):
        """Keys come from requests, and a hundred years are more than a time to live."""
        limiter, once = strategies.STRATEGIES[strategy](storage_from_string(uri)), parse("1 per 100 years")
        for key in ("\ud800", "x" * 20_000, "x" * 20_001):
            assert [limiter.hit(once, key) for _ in range(2)] == [True, False]
        limiter.clear(once, key)
        assert limiter.test(once, key)

    @pytest.mark.parametrize("read", [1, 2, 16])
    def test_a_moving_window_frees_each_hit_after_its_own_time(self, uri, clock, monkeypatch, read):
        """With its cost; whether or not the first read shows all of the window."""
        monkeypatch.setattr(windows, "NEWEST_HITS", read)
        limiter, began = strategies.MovingWindowRateLimiter(storage_from_string(uri)), clock.now
        for cost in (3, 7):
            assert limiter.hit(TEN, cost=cost)
            assert limiter.get_window_stats(TEN).reset_time == began + 60
            clock.now += 40
        assert limiter.get_window_stats(TEN) == (began + 100, 3)

    def test_a_forked_worker_counts_with_its_parent(self, uri):
        """As under ``gunicorn --preload``, after the first use."""
        limiter = strategies.FixedWindowRateLimiter(storage_from_string(uri))
        assert limiter.hit(TEN)
        child = multiprocessing.get_context("fork").Process(target=limiter.hit, args=[TEN])
        child.start()
        child.join()
        assert limiter.get_window_stats(TEN).remaining == 8


def test_replicas_of_flask_and_of_fastapi_answer_429_together(uri):
    """Each has a limiter of its own."""
    import slowapi  # noqa: PLC0415 - `make oldest` has no FastAPI
    from fastapi import FastAPI, Request  # noqa: PLC0415
    from fastapi.testclient import TestClient  # noqa: PLC0415

    def with_flask():
        app = flask.Flask("shop")
        app.get("/")(flask_limiter.Limiter(lambda: "ana", app=app, storage_uri=uri).limit("3/minute")(lambda: "ok"))
        return app.test_client()

    def with_fastapi():
        app, limiter = FastAPI(), slowapi.Limiter(lambda: "ana", storage_uri=uri)

        @app.get("/")
        @limiter.limit("3/minute")
        async def home(request: Request):
            return "ok"

        return TestClient(app)

    for replica in (with_flask, with_fastapi):
        assert [client.get("/").status_code for client in [replica(), replica()] * 2] == [200, 200, 200, 429]


def test_storage_options_are_refused():
    """A timeout that is ignored would only show in an outage."""
    with pytest.raises(ConfigurationError, match="socket_timeout"):
        storage_from_string("kvorum+memory:", socket_timeout=1)


def test_a_database_that_is_closed_is_unhealthy_and_its_errors_are_wrapped(url, monkeypatch):
    """Flask-Limiter decides on its fallback by these two; the URL is that of the environment."""
    monkeypatch.setenv("KVORUM_URL", url)
    storage = storage_from_string("kvorum+env:", wrap_exceptions=True)
    assert storage.check()
    shared_database(None).close()
    assert not storage.check()
    with pytest.raises(StorageError):
        storage.incr("key", 1)
