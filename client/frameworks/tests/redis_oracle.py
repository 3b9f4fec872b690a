"""Random calls for a cache of kvorum and a cache on Redis, and the comparison of their results and contents."""

import math
import random
import time
import uuid
from dataclasses import dataclass, field
from datetime import timedelta

import flask
import flask_caching
from django.core.cache.backends.base import DEFAULT_TIMEOUT
from django.core.cache.backends.redis import RedisCache
from django_redis.cache import RedisCache as DjangoRedisCache

from kvorum_client.backends.django import KvorumCache
from kvorum_client.backends.flask import _name

# No entry ends during a run. Times are compared in steps of 1,000 s, so the machine's speed does not matter.
STEP_S, DEFAULT_S = 1000, 5000
USUAL_KEYS = ["a", "u:1", 42]
LONG_KEY = "x" * 2000
ODD_KEYS = [
    *("", "42", "u:2", "u:!", "u:*", "u:10", "u:é", "u:]", "u:-", "u:^", "u:\\", "[a]", "a b", "a\nb", "\0", "😀"),
    *("session:a", "django.contrib.sessions.cachea", LONG_KEY, b"a", b"\xff", uuid.UUID(int=7), 1.5, None),
]
VALUES = [0, 1, -7, 2**63 - 1, 2**70, 1.5, True, None, "", "text", "12", b"12", [1, {"a": None}]]
TIMEOUTS = [None, None, None, 1000, 2000, 0, -1, -5, 3000.5, "2000", timedelta(seconds=3000)]
DELTAS = [1, 1, 5, -3, 0, "2", 0.5]
PATTERN_PARTS = ["u:", "u:", "*", "*", "?", "1", "a", "[!1]", "[^1]", "[1-2]", "[2-1]", "[]", "[", "]", "\\", "-", "^"]


class Unpicklable:
    def __reduce__(self):
        return "nowhere"


@dataclass(frozen=True)
class Raised:
    """Programs catch a missing key and a lost lock by their classes. Other errors only have to be errors."""

    kind: str = "error"


@dataclass
class Call:
    name: str
    args: tuple = ()
    options: dict = field(default_factory=dict)
    keys: list = field(default_factory=list)


@dataclass
class Seen:
    """A call's result, and what the cache then holds under the call's keys."""

    result: object
    contents: object


@dataclass
class Difference:
    call: Call
    ours: Seen
    theirs: Seen
    before: object


def outcome(function, *args, **options):
    try:
        return function(*args, **options)
    except Exception as problem:  # noqa: BLE001 - an error is a result here
        if type(problem).__name__.startswith("Lock"):
            return Raised("lock")
        return Raised("missing" if isinstance(problem, ValueError) and "not found" in str(problem) else "error")


def steps(seconds):
    return None if seconds is None or seconds == math.inf else round(seconds / STEP_S)


def steps_on_redis(redis, name):
    left = redis.ttl(name)
    return {-2: 0, -1: None}.get(left, steps(left))


class Pair:
    """Two caches. A subclass draws the calls, and knows how to look into each cache."""

    ours = theirs = None

    def __init__(self, redis, seed):
        self.redis, self.chance = redis, random.Random(seed)
        redis.flushall()

    def differences(self, count):
        """Make the calls. After a difference in contents, both caches lose the call's keys."""
        for _ in range(count):
            call = self.draw()
            before = self.contents(self.theirs, call)
            ours, theirs = (Seen(self.make(each, call), self.contents(each, call)) for each in (self.ours, self.theirs))
            if repr(ours) != repr(theirs):  # unlike ==, this tells 1 from True
                yield Difference(call, ours, theirs, before)
            if repr(ours.contents) != repr(theirs.contents):
                self.forget(call)

    def make(self, cache, call):
        return outcome(getattr(cache, call.name), *call.args, **call.options)

    def key(self):
        return self.chance.choice(USUAL_KEYS if self.chance.random() < 0.6 else ODD_KEYS)

    def keys(self):
        return [self.key() for _ in range(self.chance.randrange(5))]

    def value(self):
        return Unpicklable() if self.chance.random() < 0.02 else self.chance.choice([3, self.chance.choice(VALUES)])

    def maybe(self, name, choices):
        return {name: self.chance.choice(choices)} if self.chance.random() < 0.6 else {}


class Django(Pair):
    peer = RedisCache
    names = (
        *("set", "set", "add", "get", "get_or_set", "touch", "incr", "decr", "delete", "has_key", "incr_version"),
        *("set_many", "get_many", "delete_many"),
    )

    def __init__(self, redis, seed, url, options):
        super().__init__(redis, seed)
        settings = {"TIMEOUT": DEFAULT_S, "KEY_PREFIX": self.chance.choice(["", "shop", "a*[b"])}
        self.ours = KvorumCache(url, settings | {"OPTIONS": options})
        self.theirs = self.peer(redis.url, settings)

    def draw(self):
        if self.chance.random() < 0.01:
            return Call("clear", keys=USUAL_KEYS)
        call = self.call_of(self.chance.choice(self.names))
        call.options |= self.maybe("version", [1, 1, 1, 2])
        return call

    def call_of(self, name):
        key, keys, timeout = self.key(), self.keys(), self.maybe("timeout", [*TIMEOUTS, DEFAULT_TIMEOUT])
        match name:
            case "set" | "add" | "get_or_set":
                return Call(name, (key, self.value()), timeout, [key])
            case "get":
                return Call(name, (key, "default"), {}, [key])
            case "touch":
                return Call(name, (key,), timeout, [key])
            case "incr" | "decr":
                return Call(name, (key,), self.maybe("delta", DELTAS), [key])
            case "set_many":
                return Call(name, ({each: self.value() for each in keys},), timeout, keys)
            case "get_many" | "delete_many":
                return Call(name, (keys,), {}, keys)
        return Call(name, (key,), {}, [key])

    def places(self, call):
        version = call.options.get("version", 1)
        versions = [version, version + 1] if call.name == "incr_version" else [version]
        return [(key, each) for key in call.keys for each in versions]

    def contents(self, cache, call):
        return [
            (cache.get(key, "missing", version), self.left(cache, key, version)) for key, version in self.places(call)
        ]

    def left(self, cache, key, version):
        if cache is self.ours:
            return steps(cache.ttl(key, version))
        return steps_on_redis(self.redis, cache.make_key(key, version))

    def forget(self, call):
        for cache in (self.ours, self.theirs):
            for key, version in self.places(call):
                cache.delete(key, version=version)


class DjangoRedis(Django):
    peer = DjangoRedisCache
    names = (*Django.names, "set_many", "set_nx", "ttl", "keys", "keys", "keys", "delete_pattern")

    def call_of(self, name):
        if name == "set_nx":
            call = super().call_of("set")
            call.options["nx"] = True
            return call
        if name in {"keys", "delete_pattern"}:
            pattern = "".join(self.chance.choices(PATTERN_PARTS, k=self.chance.randrange(1, 4)))
            return Call(name, (pattern,), {}, [LONG_KEY] if name == "delete_pattern" else [])
        return super().call_of(name)

    def make(self, cache, call):
        result = super().make(cache, call)
        if call.name == "keys" and not isinstance(result, Raised):
            return sorted(result)
        return steps(result) if call.name == "ttl" else result


class Patterns(DjangoRedis):
    """Searches among all keys."""

    def differences(self, count):
        for cache in (self.ours, self.theirs):
            cache.set_many({key: 1 for key in USUAL_KEYS + ODD_KEYS if key != LONG_KEY})
        return super().differences(count)

    def draw(self):
        parts = self.chance.choices(PATTERN_PARTS, k=self.chance.randrange(1, 5))
        return Call("keys", (self.chance.choice(["", "u:", "u:", "u:[", "*"]) + "".join(parts),))


class Locks(Pair):
    """Several lock objects of django-redis contend for two names."""

    def __init__(self, redis, seed, url, options):
        super().__init__(redis, seed)
        caches = KvorumCache(url, {"OPTIONS": options}), DjangoRedisCache(redis.url, {})
        kinds = [(name, timeout) for name in ("report", 42) for timeout in (None, 1000, 2000.5)]
        self.ours, self.theirs = (
            [cache.lock(name, timeout=timeout, blocking_timeout=0) for name, timeout in kinds] for cache in caches
        )

    def draw(self):
        name = self.chance.choice(["acquire", "release", "extend", "reacquire", "locked", "owned", "__enter__"])
        call = Call(name, keys=[self.chance.randrange(len(self.ours))])
        if name == "acquire":
            call.options = self.maybe("blocking", [False, True]) | self.maybe("token", [None, "ana", b"ana", "bo"])
        if name == "extend":
            call.args, call.options = (self.chance.choice([1000, 3000]),), self.maybe("replace_ttl", [False, True])
        return call

    def make(self, locks, call):
        lock = locks[call.keys[0]]
        result = super().make(lock, call)
        return "the lock" if result is lock else result

    def contents(self, locks, call):
        lock = locks[call.keys[0]]
        if not lock.locked():
            return "free"
        left = steps(lock.db.ttl(lock.name)) if locks is self.ours else steps_on_redis(self.redis, lock.name)
        return {"owned": lock.owned(), "left": left, "timeout": lock.timeout}

    def forget(self, call):
        for locks in (self.ours, self.theirs):
            outcome(locks[call.keys[0]].release)


class Flask(Pair):
    """The prefix is a function, and changes between the calls."""

    names = (
        *("set", "set", "add", "get", "has", "delete", "inc", "dec"),
        *("set_many", "get_many", "get_dict", "delete_many", "unlink"),
    )

    def __init__(self, redis, seed, url, options):
        super().__init__(redis, seed)
        self.prefix = "one_"
        settings = {"CACHE_DEFAULT_TIMEOUT": str(DEFAULT_S), "CACHE_KEY_PREFIX": lambda: self.prefix}
        ours = {"CACHE_TYPE": "kvorum_client.backends.flask.KvorumCache", "CACHE_KVORUM_URL": url}
        theirs = {"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": redis.url}
        self.ours = flask_caching.Cache(flask.Flask("ours"), config=settings | ours | {"CACHE_OPTIONS": options})
        self.theirs = flask_caching.Cache(flask.Flask("theirs"), config=settings | theirs)

    def draw(self):
        self.prefix = self.chance.choice(["one_", "one_", "two_"])
        if self.chance.random() < 0.03:
            return Call("clear", keys=USUAL_KEYS)
        name, key, keys = self.chance.choice(self.names), self.key(), self.keys()
        timeout = self.maybe("timeout", TIMEOUTS)
        match name:
            case "set" | "add":
                return Call(name, (key, self.value()), timeout, [key])
            case "inc" | "dec":
                return Call(name, (key,), self.maybe("delta", DELTAS), [key])
            case "set_many":
                return Call(name, ({each: self.value() for each in keys},), timeout, keys)
            case "get_many" | "get_dict" | "delete_many" | "unlink":
                return Call(name, (*keys,), {}, keys)
        return Call(name, (key,), {}, [key])

    def make(self, cache, call):
        return super().make(cache.cache if call.name in {"inc", "dec"} else cache, call)

    def contents(self, cache, call):
        return [(cache.get(key), self.left(cache, key)) for key in call.keys]

    def left(self, cache, key):
        if cache is self.theirs:
            return steps_on_redis(self.redis, f"{self.prefix}{key}")
        until = cache.cache._entries.deadline(_name(key))
        return 0 if until is None else steps(until - time.time())

    def forget(self, call):
        for cache in (self.ours, self.theirs):
            cache.delete_many(*call.keys)
