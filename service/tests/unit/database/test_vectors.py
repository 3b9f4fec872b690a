"""The vectors for other languages are what Python stores, and what docs/languages.md shows."""

from __future__ import annotations

import ast
import asyncio
import json
import re
from importlib.resources import files
from pathlib import Path
from uuid import UUID

import pytest

import kvorum
from kvorum_client._calls.batches import operation
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from kvorum_client.tuples import pack, unpack
from tests.support.markdown import blocks

TEXT = files("kvorum_idl").joinpath("vectors.json").read_text(encoding="utf-8")
VECTORS = json.loads(TEXT)
JOB = VECTORS["job"]
PAGE = (Path(__file__).parents[4] / "docs/languages.md").read_text(encoding="utf-8")
VALUES = {each["bytes"]: each["value"] for each in VECTORS["values"]} | {
    each["bytes"]: int(each["integer"]) for each in VECTORS["counters"]
}


def elements(typed):
    readers = {"integer": int, "bytes": bytes.fromhex, "uuid": UUID, "tuple": elements}
    return tuple(readers.get(each["type"], lambda value: value)(each["value"]) for each in typed)


@pytest.fixture
def db(kvorum_async_db):
    return kvorum_async_db


async def test_keys_and_ranges(db):
    """A write lands under the vector's bytes."""
    for vector in VECTORS["tuples"]:
        key, packed = elements(vector["elements"]), bytes.fromhex(vector["bytes"])
        await db.set(key, "here")
        assert await db.client.remove(packed), vector
        assert repr(unpack(packed)) == repr(key)
    for vector in VECTORS["ranges"]:
        assert [end.hex() for end in (db / vector["subspace"]).space.range()] == [vector["begin"], vector["end"]]


async def test_values_and_counters(db):
    """The client and the cluster store the vector's bytes, and other spellings can be read."""
    key = db.space.pack("key")
    for stored, value in VALUES.items():
        await db.set("key", value)
        assert (await db.client.get(key)).hex() == stored
        assert repr(await db.get("key")) == repr(value)
    for vector in VECTORS["counters"]:
        await db.delete("key")
        await db.increment("key", int(vector["integer"]))
        assert (await db.client.get(key)).hex() == vector["bytes"]
    for vector in VECTORS["other_spellings"]:
        await db.client.set(key, bytes.fromhex(vector["bytes"]))
        assert repr(await db.get("key")) == repr(vector["value"])


@pytest.mark.parametrize("vector", VECTORS["locks"], ids=lambda vector: vector["kind"])
async def test_place_keys(db, vector):
    """A real holder's key is the vector's prefix and one integer."""
    shop, name, places = db / vector["subspace"], tuple(vector["name"]), {}

    async def look(*_):
        places.update(await db.client.run(lambda tr: tr.get_range(b"", b"\xff", family=vector["family"])))
        subscription.stop()

    subscription = kvorum.AsyncSubscription(shop, name, "followed")
    if vector["kind"] == "subscription":
        await subscription.run(look)
    else:
        async with {
            "lock": shop.lock(name),
            "semaphore": kvorum.AsyncSemaphore(shop, name, 3).permit(),
            "election": kvorum.AsyncElection(shop, name).leading("me"),
        }[vector["kind"]]:
            await look()

    (key,), queue = places, bytes.fromhex(vector["queue"])
    assert key.startswith(queue)
    assert [type(each) for each in unpack(key, len(queue))] == [int]
    assert pack((int(vector["place"]),), queue).hex() == vector["place_key"]


@pytest.mark.parametrize("large", [None, "x" * 1000], ids=["small", "large"])
async def test_a_worker_runs_the_smallest_job(db, large):
    """The job is counted as Python's own jobs are, runs once, and leaves its result where the vectors say."""
    shop = db / JOB["subspace"]
    app, calls = kvorum.Tasks(shop), []

    @app.task(name="add")
    async def add(*args, **kwargs):
        calls.append([list(args), kwargs])
        return large or sum(args)

    steps = [
        operation(each["type"], bytes.fromhex(each["key"]), bytes.fromhex(each["value"]), None)
        for each in JOB["operations"]
    ]
    await db.client._commit(steps, None)
    assert json.loads(steps[0].value) == json.loads(steps[1].value) == JOB["record"]
    assert steps[1].key == app.store.entry(JOB["record"])  # a worker would repair a wrong key
    assert (await app.queue().astats()).waiting == 1

    worker = asyncio.create_task(Engine(app, shop, LoopExecutor(app, shop, 1)).run())
    try:
        assert await app.job(JOB["record"]["id"]).aresult(30) == (large or JOB["result"])
    finally:
        worker.cancel()
        await asyncio.wait([worker])

    assert calls == [[JOB["args"], JOB["kwargs"]]]
    done = json.loads(await db.client.get(steps[0].key))
    assert done.items() >= (JOB["done"] | ({"result": True} if large else {})).items()
    if large:
        assert json.loads(await db.client.get(bytes.fromhex(JOB["large_result_key"]))) == [large]

    await shop.clear()
    await kvorum.Tasks(shop).task(name="add")(asyncio.sleep).aenqueue(0)
    assert [await db.client.get(step.key) for step in steps[2:]] == [step.value for step in steps[2:]]


def table(header):
    rows = PAGE[PAGE.index(header) :].partition("\n\n")[0].splitlines()[2:]
    assert rows
    return [[cell.strip(" `") for cell in row.split("|")[1:-1]] for row in rows]


def test_the_page_shows_the_bytes_of_the_vectors():
    """Each example in a table has the bytes of its own vector."""
    tuples = {each["bytes"]: elements(each["elements"]) for each in VECTORS["tuples"]}
    for *_, example, shown in table("| element |"):
        assert tuples[shown.replace(" ", "")] == (ast.literal_eval(example),)
    for value, _, shown in table("| value | stored as |"):
        assert VALUES[shown] == json.loads(value)
    assert {kind: shown.replace(" ", "") for kind, _, shown in table("| kind |")} == {
        each["kind"]: each["queue"] for each in VECTORS["locks"] if each["name"] == ["report"]
    }
    for shown in re.findall(r"`([0-9a-f ]{8,})`", PAGE):
        assert f'"{shown.replace(" ", "")}"' in TEXT


def test_the_page_shows_the_job_of_the_vectors():
    """The table's tuples pack to the keys of the vector's operations."""
    (shown,) = blocks(PAGE, "json")
    assert json.loads(shown.text) == JOB["record"]
    for (kind, key, value), step in zip(table("| type | key |"), JOB["operations"], strict=True):
        assert (kind, pack(eval(key, dict(JOB["record"]))).hex()) == (step["type"], step["key"])
        assert value in {"the job", step["value"]}
    assert f"`{JOB['done']['result']}`" in PAGE
