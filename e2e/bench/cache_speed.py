"""
Django's `cache.set` on three nodes of kvorum, with a budget and without, beside django-redis, in alternating rounds.

One thread writes new keys. The bounded cache is full from the start, so each write evicts an entry. Redis has two
replicas and syncs every write; each of its writes waits for one replica, by WAIT. Needs `redis-server` on PATH.
"""

import itertools
import os
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from bench.celery_speed import counts, for_each
from bench.clusters import BenchError, Cluster, Kvorum, Redis
from bench.runner import Harness, Parser, alternate
from bench.verdicts import at_least

_numbers = itertools.count()


def one_round(name: str, write: Callable[[str, bytes], object], cluster: Cluster, options: Any) -> float:
    """Returns the writes a second, and prints the requests for each."""
    value, done, before, began = os.urandom(options.bytes), 0, counts(cluster), time.monotonic()
    while (seconds := time.monotonic() - began) < options.seconds:
        write(f"page{next(_numbers)}", value)
        done += 1
    for_each(f"a write, {name}", done, counts(cluster) - before)
    return done / seconds


def add_options(parser: Parser) -> None:
    """The sizes and the rounds."""
    parser.number("--entries", 2000, "the budget")
    parser.number("--bytes", 2000, "of a value")
    parser.number("--seconds", 3.0, "of each side in a round")
    parser.number("--rounds", 6)


def run(harness: Harness) -> None:
    """Measure and judge."""
    from django.conf import settings  # noqa: PLC0415 - `--help` works without Django
    from django.core.cache import caches  # noqa: PLC0415

    options, folder = harness.options, harness.folder
    cluster, redis = harness.enter(Kvorum(folder)), harness.enter(Redis(folder))
    ours = {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": cluster.url}
    settings.configure(
        CACHES={
            "default": ours,
            "bounded": ours | {"KEY_PREFIX": "bounded", "OPTIONS": {"MAX_ENTRIES": options.entries}},
            "redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"redis://{redis.leader}/0"},
        }
    )
    bounded, theirs = caches["bounded"], caches["redis"]

    def to_redis(key: str, value: bytes) -> None:
        theirs.set(key, value)
        theirs.client.get_client().wait(1, 0)  # one thread has one connection, whose writes WAIT waits for

    bounded.set_many({f"first{number}": bytes(options.bytes) for number in range(options.entries)})
    sides = {
        "bounded": (bounded.set, cluster),
        "unbounded": (caches["default"].set, cluster),
        "Redis": (to_redis, redis),
    }
    rates = alternate({name: partial(one_round, name, *side, options) for name, side in sides.items()}, options.rounds)
    if not options.entries <= (held := len(bounded.keys("*"))) <= options.entries + 150:
        raise BenchError(f"the bounded cache holds {held} entries")
    if bounded.stats().dropped or caches["default"].stats().dropped or caches["default"].stats().evictions:
        raise BenchError("the volume is too small: writes were dropped, or the unbounded cache has evicted")
    harness.ratio("bounded writes a second / Redis", rates["bounded"], rates["Redis"])
    ratio = harness.ratio("bounded writes a second / unbounded", rates["bounded"], rates["unbounded"])
    harness.verdicts.append(at_least("a bounded cache's rate / an unbounded one's", ratio, 0.8))
