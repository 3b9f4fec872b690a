"""The caches answer as Redis's back ends do, except where the table in docs/cache-details.md says otherwise."""

import shutil
import subprocess
from datetime import timedelta
from pathlib import Path

import pytest
import redis

from frameworks.tests.redis_oracle import (
    DEFAULT_S,
    LONG_KEY,
    Django,
    DjangoRedis,
    Flask,
    Locks,
    Patterns,
    Raised,
    Seen,
    Unpicklable,
    steps,
)
from kvorum.testing import find_free_ports
from kvorum_client.backends._django import patterns
from kvorum_client.backends._django.lock import CacheLock
from kvorum_client.backends.connection import in_memory
from kvorum_client.backends.django import KvorumCache
from kvorum_client.backends.flask import KvorumCache as FlaskCache
from tests.support.tools import skip_without

pytestmark = pytest.mark.filterwarnings("ignore::django.core.cache.CacheKeyWarning", "ignore:Float timeouts")

PAGE = (Path(__file__).parents[3] / "docs" / "cache-details.md").read_text(encoding="utf-8")
KINDS = {
    "durable": {"django": {}, "flask": {}},
    "in memory": {"django": {"IN_MEMORY": True}, "flask": {"in_memory": True}},
}
"""For each kind of kvorum's cache: Django's OPTIONS, and Flask's CACHE_OPTIONS."""
SEEDS, CALLS = (1, 2, 5), 300
ERROR = Raised()


def only_results_differ(found):
    return repr(found.ours.contents) == repr(found.theirs.contents)


def only_redis_raises(found):
    return found.theirs.result == ERROR and not isinstance(found.ours.result, Raised)


def returns(name, ours, theirs):
    def explains(found):
        results = found.ours.result, found.theirs.result
        return found.call.name == name and only_results_differ(found) and results[0] == ours and results[1] in theirs

    return explains


def counts_deleted_keys(found):
    if found.call.name != "delete_many" or not only_results_differ(found):
        return False
    existing = {str(key) for key, (_, left) in zip(found.call.keys, found.before, strict=True) if left != 0}
    return found.ours.result == (len(existing) if found.call.keys else None)


def names_a_key_twice(found):
    if found.call.name != "get_many" or not {42, "42"} <= {*found.call.keys}:
        return False
    ours, theirs = ({str(key): value for key, value in seen.result.items()} for seen in (found.ours, found.theirs))
    return ours == theirs


def touches_a_lasting_key(found):
    return returns("touch", ours=True, theirs=[False])(found) and found.before[0][1] is None


def moves_with_the_default_timeout(found):
    if found.call.name != "incr_version":
        return False
    value, _ = found.before[0]
    return found.ours.contents == [("missing", 0), (value, steps(DEFAULT_S))]


def joins_no_texts(found):
    is_text = found.call.name == "incr" and isinstance(found.call.options.get("delta"), str)
    return is_text and found.ours == Seen(ERROR, found.before) and isinstance(found.theirs.result, str)


def misses_the_long_key(found):
    if found.call.name == "keys":
        return found.ours.result == [key for key in found.theirs.result if key != LONG_KEY]
    is_left = found.call.name == "delete_pattern" and found.ours.contents == found.before != found.theirs.contents
    return is_left and found.ours.result == found.theirs.result - 1


def prolongs_a_lasting_lock(found):
    is_held = found.call.name in {"extend", "reacquire"} and found.before != "free" and found.before["owned"]
    return is_held and found.before["timeout"] is None and found.ours.result is True


def unlinks_by_deleting(found):
    is_empty = all(left == 0 for _, left in found.ours.contents)
    return found.call.name == "unlink" and found.ours.result == found.call.keys and is_empty


def deletes_for_a_negative_timeout(found):
    is_empty = all(left == 0 for _, left in found.ours.contents)
    return only_redis_raises(found) and found.call.options.get("timeout") == -5 and is_empty


def takes_an_unpicklable_value(found):
    if not only_redis_raises(found) or found.call.name not in {"set", "add", "set_many"}:
        return False
    values = found.call.args[0].values() if found.call.name == "set_many" else found.call.args[1:]
    return any(isinstance(value, Unpicklable) for value in values)


def reads_the_timeout(found):
    timeout = found.call.options.get("timeout")
    if not only_redis_raises(found) or not isinstance(timeout, str | timedelta):
        return False
    wanted = steps(timeout.total_seconds() if isinstance(timeout, timedelta) else int(timeout))
    may_keep = found.call.name in {"add", "get_or_set", "touch"} or found.call.options.get("nx")
    is_kept = may_keep and found.ours.contents == found.before
    return is_kept or all(left == wanted for _, left in found.ours.contents)


def adds_as_python_does(found):
    if found.call.name not in {"incr", "decr", "inc", "dec"} or isinstance(found.ours.result, Raised):
        return False
    value, delta = found.before[0][0] or 0, found.call.options.get("delta", 1)
    delta = int(delta) if isinstance(delta, str) else delta
    total = value + delta if found.call.name.startswith("inc") else value - delta
    is_plain = type(found.before[0][0]) in {int, type(None)} and type(total) is int and abs(total) < 2**53
    return not is_plain and found.ours.result == total


# The first cell of a row of the table, and what that row allows.
BOTH = {
    "a timeout as text or as a `timedelta`": reads_the_timeout,
    "counting with floats, booleans or very large numbers": adds_as_python_does,
}
DJANGO = BOTH | {
    "`delete_many`": counts_deleted_keys,
    '`get_many` of `42` and `"42"`': names_a_key_twice,
    "`touch` with `None`": touches_a_lasting_key,
}
ROWS = {
    Django: DJANGO | {"`clear`": returns("clear", None, [True])},
    DjangoRedis: DJANGO
    | {
        "`set`": returns("set", None, [True, False]),
        "`set_many`": returns("set_many", [], [None]),
        '`incr` of a text by `"2"`': joins_no_texts,
        "`incr_version`": moves_with_the_default_timeout,
        "`keys` and `delete_pattern`": misses_the_long_key,
    },
    Patterns: {},
    Locks: {"`extend` and `reacquire` of a lock without a timeout": prolongs_a_lasting_lock},
    Flask: BOTH
    | {
        "`clear` of an empty cache": returns("clear", ours=True, theirs=[False]),
        "`unlink`": unlinks_by_deleting,
        "a timeout below -1": deletes_for_a_negative_timeout,
        "a value that can't be pickled": takes_an_unpicklable_value,
    },
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    if not shutil.which("redis-server"):
        skip_without("redis-server", "apt install redis-server")
    (port,) = find_free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    url = f"redis://127.0.0.1:{port}/0"
    with (
        subprocess.Popen(command, cwd=tmp_path_factory.mktemp("redis"), stdout=subprocess.PIPE, text=True) as process,
        redis.Redis.from_url(url) as client,
    ):
        try:
            assert any("Ready to accept connections" in line for line in process.stdout), "redis-server has ended"
            client.url = url
            yield client
        finally:
            process.kill()


def first_surprise(pair, server, kind, seeds=SEEDS):
    """The first difference that no row of the table allows, with its seed."""
    options = KINDS[kind]["flask" if pair is Flask else "django"]
    for seed in seeds:
        with in_memory():
            for found in pair(server, seed, "memory:?timeout=60", options).differences(CALLS):
                if not any(explains(found) for explains in ROWS[pair].values()):
                    return seed, found
    return None


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("pair", ROWS)
@pytest.mark.parametrize("seeds", [SEEDS[:1], pytest.param(SEEDS[1:], marks=pytest.mark.extended)], ids=str)
def test_random_calls_differ_only_as_the_manual_says(server, pair, kind, seeds):
    """Results are compared, and the values and timeouts of the call's keys."""
    assert [row for row in ROWS[pair] if f"\n| {row} |" not in PAGE] == []
    assert first_surprise(pair, server, kind, seeds) is None


def plant_a_lost_timeout(patch):
    incr = KvorumCache.incr

    def forgetful(cache, key, delta=1, version=None):
        total = incr(cache, key, delta, version)
        cache.touch(key, None, version)
        return total

    patch.setattr(KvorumCache, "incr", forgetful)


def plant_a_negating_bang(patch):
    pattern = patterns.Pattern
    patch.setattr(patterns, "Pattern", lambda text: pattern(text.replace("[!", "[^")))


def plant_a_replacing_extend(patch):
    extend = CacheLock.extend
    patch.setattr(CacheLock, "extend", lambda lock, seconds, **_: extend(lock, seconds, replace_ttl=True))


def plant_an_overwriting_add(patch):
    patch.setattr(FlaskCache, "add", FlaskCache.set)


@pytest.mark.parametrize(
    ("pair", "plant", "names"),
    [
        (Django, plant_a_lost_timeout, {"incr", "decr"}),
        (Patterns, plant_a_negating_bang, {"keys"}),
        (Locks, plant_a_replacing_extend, {"extend"}),
        (Flask, plant_an_overwriting_add, {"add"}),
    ],
)
def test_a_planted_difference_is_noticed(server, monkeypatch, pair, plant, names):
    """No row of the table hides it."""
    plant(monkeypatch)
    _, found = first_surprise(pair, server, "durable")
    assert found.call.name in names
