"""
The eight calls of the benchmark, written for each store as a program would write them with its blocking client.

Values are small records, as JSON where the client has no encoding of its own. A write returns when it is on two disks,
or on the only one of an embedded store.
"""

# ruff: noqa: D102, PLC0415 - `Program` says what the methods do; a program imports the client of its own store only

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    import kvorum

Record = dict[str, Any]
Rows = list[tuple[int, Record]]

PAGE: Final = 100
"""Records that one scan reads. Their keys have a common prefix."""
FILL_BATCH: Final = 2000
TTL_S: Final = 3600
LOCK_S: Final = 10


class KvorumStore:
    """`kvorum.connect`, to a cluster or a directory."""

    def __init__(self, url: str) -> None:
        import kvorum

        self.db = kvorum.connect(url)
        self.leader = kvorum.connect(f"{url}?consistency=leader") if url.startswith("kvorum:") else self.db

    def close(self) -> None:
        self.db.close()
        self.leader.close()

    def record_at_leader(self, number: int) -> Record:
        return self.leader.get(("records", number // PAGE, number))

    def record(self, number: int) -> Record:
        return self.db.get(("records", number // PAGE, number))

    def scan(self, page: int) -> list[Record]:
        return [record for _, record in self.db.items(("records", page))]

    def write(self, rows: Rows) -> None:
        self.db.run(lambda tr: [tr.set(("records", number // PAGE, number), record) for number, record in rows])

    def get(self, name: str, number: int) -> Any:
        return self.db.get((name, number))

    def set(self, name: str, number: int, record: Record, ttl: int | None) -> None:
        self.db.set((name, number), record, ttl=ttl)

    def add(self, name: str) -> None:
        self.db.add((name, 0))

    def transfer(self, source: str, target: str, number: int) -> None:
        def move(tr: kvorum.Transaction) -> None:
            left, right = tr.get((source, number), 0), tr.get((target, number), 0)
            tr.set((source, number), left - 1)
            tr.set((target, number), right + 1)

        self.db.run(move)

    def lock(self, name: str, number: int) -> None:
        with self.db.lock((name, number)):
            pass


class EtcdStore:
    """The package `etcd3`, connected to the leader."""

    def __init__(self, endpoint: str) -> None:
        import etcd3

        self.db = etcd3.client(*endpoint.split(":"), timeout=60)
        self.op = self.db.transactions

    def close(self) -> None:
        self.db.close()

    def record(self, number: int) -> Record:
        return self.get(f"records/{number // PAGE}", number)

    def scan(self, page: int) -> list[Record]:
        return [json.loads(value) for value, _ in self.db.get_prefix(f"records/{page}/")]

    def write(self, rows: Rows) -> None:
        puts = [self.op.put(f"records/{number // PAGE}/{number}", json.dumps(record)) for number, record in rows]
        self.db.transaction([], puts, [])

    def get(self, name: str, number: int) -> Any:
        return json.loads(self.db.get(f"{name}/{number}")[0] or "null")

    def set(self, name: str, number: int, record: Record, ttl: int | None) -> None:
        self.db.put(f"{name}/{number}", json.dumps(record), self.db.lease(ttl) if ttl else None)

    def add(self, name: str) -> None:
        self._change({f"{name}/0": 1})

    def transfer(self, source: str, target: str, number: int) -> None:
        self._change({f"{source}/{number}": -1, f"{target}/{number}": 1})

    def _change(self, amounts: dict[str, int]) -> None:
        done = False
        while not done:
            unchanged, puts = [], []
            for key, amount in amounts.items():
                value, meta = self.db.get(key)
                unchanged.append(self.op.mod(key) == (meta.mod_revision if meta else 0))
                puts.append(self.op.put(key, str(int(value or 0) + amount)))
            done, _ = self.db.transaction(unchanged, puts, [])

    def lock(self, name: str, number: int) -> None:
        # What etcd3's own lock sends when the lock is free. That class fails with today's tenacity when it is not.
        key, lease, held = f"{name}/{number}", self.db.lease(LOCK_S), False
        while not held:
            held, _ = self.db.transaction([self.op.create(key) == 0], [self.op.put(key, "", lease)], [])
        lease.revoke()


class RedisStore:
    """redis-py, connected to the primary. Redis has no ordered keys, so a page of records is a hash."""

    def __init__(self, endpoint: str) -> None:
        import redis

        if not redis.utils.HIREDIS_AVAILABLE:
            raise ImportError("redis-py does not use hiredis: install a newer hiredis")
        self.db = redis.Redis.from_url(f"redis://{endpoint}", socket_timeout=120)

    def close(self) -> None:
        self.db.close()

    def _wait_for_disks(self) -> None:
        # A replica that is asked before its fsync reports again only a second later. Asking again spares Redis that.
        deadline = time.monotonic() + 60
        while min(self.db.waitaof(1, 1, 5)) < 1:
            if time.monotonic() > deadline:
                msg = "no replica had a write on its disk within a minute"
                raise TimeoutError(msg)

    def record(self, number: int) -> Record:
        return json.loads(self.db.hget(f"records/{number // PAGE}", number) or "null")

    record_at_leader = record

    def scan(self, page: int) -> list[Record]:
        return [json.loads(value) for value in self.db.hgetall(f"records/{page}").values()]

    def write(self, rows: Rows) -> None:
        pages: dict[int, dict[int, str]] = {}
        for number, record in rows:
            pages.setdefault(number // PAGE, {})[number] = json.dumps(record)
        for page, fields in pages.items():
            self.db.hset(f"records/{page}", mapping=fields)
        self._wait_for_disks()

    def get(self, name: str, number: int) -> Any:
        return json.loads(self.db.get(f"{name}/{number}") or "null")

    def set(self, name: str, number: int, record: Record, ttl: int | None) -> None:
        self.db.set(f"{name}/{number}", json.dumps(record), ex=ttl)
        self._wait_for_disks()

    def add(self, name: str) -> None:
        self.db.incr(f"{name}/0")
        self._wait_for_disks()

    def transfer(self, source: str, target: str, number: int) -> None:
        keys = f"{source}/{number}", f"{target}/{number}"

        def move(pipeline: Any) -> None:
            left, right = (int(pipeline.get(key) or 0) for key in keys)
            pipeline.multi()
            pipeline.set(keys[0], left - 1)
            pipeline.set(keys[1], right + 1)

        self.db.transaction(move, *keys)
        self._wait_for_disks()

    def lock(self, name: str, number: int) -> None:
        with self.db.lock(f"{name}/{number}", timeout=LOCK_S, sleep=0.001):
            self._wait_for_disks()
        self._wait_for_disks()


class DiskcacheStore:
    """diskcache on SQLite with ``synchronous=FULL``. It has no ranges, so a scan is a hundred gets."""

    def __init__(self, path: str) -> None:
        import diskcache

        self.db = diskcache.Cache(path, sqlite_synchronous=2, size_limit=2**40)
        self._lock = diskcache.Lock

    def close(self) -> None:
        self.db.close()

    def record(self, number: int) -> Record:
        return self.get("records", number)

    def scan(self, page: int) -> list[Record]:
        return [self.db.get(f"records/{number}") for number in range(page * PAGE, (page + 1) * PAGE)]

    def write(self, rows: Rows) -> None:
        with self.db.transact():
            for number, record in rows:
                self.db.set(f"records/{number}", record)

    def get(self, name: str, number: int) -> Any:
        return self.db.get(f"{name}/{number}")

    def set(self, name: str, number: int, record: Record, ttl: int | None) -> None:
        self.db.set(f"{name}/{number}", record, expire=ttl)

    def add(self, name: str) -> None:
        self.db.incr(f"{name}/0")

    def transfer(self, source: str, target: str, number: int) -> None:
        with self.db.transact():
            self.db.decr(f"{source}/{number}")
            self.db.incr(f"{target}/{number}")

    def lock(self, name: str, number: int) -> None:
        with self._lock(self.db, f"{name}/{number}", expire=LOCK_S):
            pass


STORES: Final = {
    "kvorum": KvorumStore,
    "etcd": EtcdStore,
    "redis": RedisStore,
    "file": KvorumStore,
    "diskcache": DiskcacheStore,
}
