"""The rows of `features` that move many keys, or a large value."""

import json
from base64 import b64encode
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Final

import cbor2

from bench.features.rig import KVORUM, WAIT_S, Rig, Side, batches, cost, output_of, record
from kvorum.testing import Process

DELETED_KEYS: Final = 5000
EXPIRING_KEYS: Final = 5000
IMPORTED_KEYS: Final = 50_000
TTL_S: Final = 3600
DOCUMENT_PARTS: Final = 625
"""They take 100 kB as CBOR."""
DOCUMENT_WRITES: Final = 20


def delete_many(rig: Rig) -> tuple[Side, Side]:
    """Delete keys that exist."""
    count, db, client = rig.sized(DELETED_KEYS), rig.db, rig.redis_client

    def ours() -> float:
        name = rig.new_name()
        calls = [{(name, number): record(number) for number in batch} for batch in batches(count)]
        for pairs in calls:
            db.set_many(pairs)
        stored = db.count(name)

        def work() -> None:
            for pairs in calls:
                db.delete_many(pairs.keys())

        return cost(work, lambda _: (stored, db.count(name)) == (count, 0), rig.kvorum.nodes) / count

    def theirs() -> float:
        name = rig.new_name()
        calls = [{f"{name}/{number}": json.dumps(record(number)) for number in batch} for batch in batches(count)]
        for pairs in calls:
            client.mset(pairs)

        def work() -> int:
            return sum(client.delete(*pairs) for pairs in calls)

        return cost(work, lambda deleted: deleted == count, rig.redis.nodes) / count

    return ours, theirs


def load_with_ttls(rig: Rig) -> tuple[Side, Side]:
    """Write new keys that expire."""
    count, db, client = rig.sized(EXPIRING_KEYS), rig.db, rig.redis_client

    def ours() -> float:
        name = rig.new_name()

        def work() -> None:
            for batch in batches(count):
                db.set_many({(name, number): record(number) for number in batch}, ttl=TTL_S)

        return cost(work, lambda _: db.count(name) == count and bool(db.ttl((name, 0))), rig.kvorum.nodes) / count

    def theirs() -> float:
        name = rig.new_name()

        def write(batch: range) -> int:
            with client.pipeline() as pipeline:
                for number in batch:
                    pipeline.set(f"{name}/{number}", json.dumps(record(number)), ex=TTL_S)
                return sum(pipeline.execute())

        return cost(lambda: sum(map(write, batches(count))), lambda done: done == count, rig.redis.nodes) / count

    return ours, theirs


def export(rig: Rig) -> tuple[Side, Side]:
    """A command prints all stored records."""
    count = rig.stored

    def side(words: list[object], servers: Sequence[Process]) -> float:
        return cost(partial(output_of, *words), lambda output: output.count("article ") == count, servers) / count

    return (
        partial(side, [*KVORUM, "export", "-", "--subspace", "stored", "--url", rig.kvorum.url], rig.kvorum.nodes),
        partial(side, [*rig.etcdctl, "get", "--prefix", "stored/"], rig.etcd.nodes),
    )


def import_(rig: Rig) -> tuple[Side, Side]:
    """A command writes new records, which it gets in its own format."""
    count, path = rig.sized(IMPORTED_KEYS), rig.new_folder() / "records.jsonl"
    path.write_text("".join(json.dumps({"key": ["r", n], "value": record(n)}) + "\n" for n in range(count)))
    host, port = rig.redis.leader.split(":")

    def ours() -> float:
        name = rig.new_name()
        work = partial(output_of, *KVORUM, "import", path, "--subspace", name, "--url", rig.kvorum.url)
        return cost(work, lambda _: rig.db.count(name) == count, rig.kvorum.nodes) / count

    def theirs() -> float:
        name = rig.new_name()
        commands = "".join(_redis_command("SET", f"{name}/{n}", json.dumps(record(n))) for n in range(count))
        work = partial(output_of, "redis-cli", "-h", host, "-p", port, "--pipe", given=commands)
        return cost(work, lambda output: f"errors: 0, replies: {count}\n" in output, rig.redis.nodes) / count

    return ours, theirs


def _redis_command(*words: str) -> str:
    return f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)


def count_keys(rig: Rig) -> tuple[Side, Side]:
    """Count the stored records. etcd is asked through its JSON gateway."""
    count = rig.stored
    request = {"key": b64encode(b"stored/").decode(), "range_end": b64encode(b"stored0").decode(), "count_only": True}
    ask_etcd = partial(rig.etcd.ask, rig.etcd.leader, "/v3/kv/range", request, WAIT_S)
    return (
        lambda: cost(partial(rig.db.count, "stored"), lambda found: found == count, rig.kvorum.nodes) / count,
        lambda: cost(ask_etcd, lambda answer: answer.get("count") == str(count), rig.etcd.nodes) / count,
    )


def large_cbor(rig: Rig) -> tuple[Side, Side]:
    """Encode and write a document of nested records with dates."""
    db, client, began = rig.db.with_codec("cbor"), rig.redis_client, datetime(2026, 1, 1, tzinfo=UTC)
    document = [
        {
            "changed": began + timedelta(hours=number),
            "prices": [number / 4, number],
            "pair": [record(number), record(0)],
        }
        for number in range(rig.sized(DOCUMENT_PARTS))
    ]

    def side(write: Callable[[str], object], read: Callable[[str], object], servers: Sequence[Process]) -> float:
        key = rig.new_name()
        seconds = cost(lambda: [write(key) for _ in range(DOCUMENT_WRITES)], lambda _: read(key) == document, servers)
        return seconds / DOCUMENT_WRITES

    def write_to_redis(key: str) -> None:
        client.set(key, cbor2.dumps(document))

    return (
        partial(side, lambda key: db.set(key, document), db.get, rig.kvorum.nodes),
        partial(side, write_to_redis, lambda key: cbor2.loads(client.get(key)), rig.redis.nodes),
    )
