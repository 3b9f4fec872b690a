from __future__ import annotations

import asyncio
from datetime import timedelta
from types import SimpleNamespace

import pytest

import kvorum
from kvorum_client.recipes import rate_limiter


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=6015.0)
    monkeypatch.setattr(rate_limiter, "wall", lambda: clock.now)
    return clock


def test_a_refused_hit_passes_after_the_time_that_it_was_told(kvorum_db, clock):
    """Each key has its own count, and `reset` gives it back."""
    logins = kvorum.RateLimiter(kvorum_db, "logins", 2, per=timedelta(minutes=1))
    assert [logins.hit("ana") for _ in range(3)] == [(True, 1, 0, 45), (True, 0, 0, 45), (False, 0, 45, 45)]
    assert logins.hit("bo")
    clock.now += 44.9
    assert not logins.hit("ana")
    clock.now += 0.2
    assert logins.hit("ana", cost=2)
    logins.reset("ana")
    assert logins.hit("ana").remaining == 1
    assert kvorum_db.count() == 0


def test_a_refused_cost_leaves_the_rest_to_cheaper_hits(kvorum_db, clock):
    """Else one large request would use up the window without being served."""
    limiter = kvorum.RateLimiter(kvorum_db, "bytes", 10, per=60)
    assert [limiter.hit(cost=cost)[:2] for cost in (8, 5, 2, 1)] == [(True, 2), (False, 2), (True, 0), (False, 0)]


async def test_refused_costs_at_once_leave_the_rest_too(kvorum_async_db, clock):
    """Each of them sees the others in the count."""
    limiter = kvorum.AsyncRateLimiter(kvorum_async_db, "bytes", 10, per=60)
    assert await limiter.hit(cost=3)
    assert not any(await asyncio.gather(*(limiter.hit(cost=8) for _ in range(5))))
    assert await limiter.hit(cost=7)


async def test_hits_at_once_get_the_limit_with_one_request_each(clock):
    """Refused ones too."""
    calls = []

    class Calls(kvorum.Observer):
        def call_begun(self, method, family):
            calls.append(method)

    async with kvorum.connect_async("memory:", observer=Calls()) as db:
        limiter = kvorum.AsyncRateLimiter(db, "api", 20, per=60)
        hits = await asyncio.gather(*(limiter.hit(7) for _ in range(50)))
    assert sorted(hit.remaining for hit in hits if hit) == list(range(20))
    assert len(calls) == 50


async def test_counters_end_by_themselves(kvorum_async_db):
    """Nobody has to clean up after a million addresses."""
    async with kvorum_async_db.client.watch(family=rate_limiter.FAMILY) as watch:
        await kvorum.AsyncRateLimiter(kvorum_async_db, "api", 1, per=0.1).hit("ana")
        assert [(await anext(watch)).expired for _ in range(2)] == [False, True]


@pytest.mark.parametrize(
    ("limit", "per", "cost", "named"),
    [
        (0, 1, 1, "limit"),
        (1.5, 1, 1, "limit"),
        (1, 0, 1, "per"),
        (1, "1m", 1, "per"),
        (5, 1, -1, "cost"),
        (5, 1, 6, "cost"),
    ],
)
def test_what_can_never_work_is_refused(kvorum_db, limit, per, cost, named):
    """A cost above the limit has no time after which it would pass."""
    with pytest.raises((TypeError, kvorum.InvalidRequestError), match=named):
        kvorum.RateLimiter(kvorum_db, "api", limit, per=per).hit(cost=cost)
