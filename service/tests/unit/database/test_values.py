"""Values come back as they were written, or the program is told."""

from __future__ import annotations

import asyncio
import enum

import pytest

import kvorum
from kvorum_client.database.values.codecs import codec_named

JSON = codec_named("json")


class Size(enum.IntEnum):
    """Its members are written as their numbers."""

    SMALL = 1


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    """One node for all tests, each of which has keys of its own."""
    url = f"file:{tmp_path_factory.mktemp('values')}"
    with kvorum.connect(url):
        yield url


@pytest.mark.parametrize("value", [b"", b"10", b"1234567", b"123456789", b"hello world, long"])
def test_add_leaves_bytes_alone_that_are_no_counter(url, value):
    """Whether they were stored before or in the same transaction."""
    with kvorum.connect(f"{url}?values=bytes") as db:
        db.set("count", value)
        with pytest.raises(TypeError, match="no counter"):
            db.add("count")
        with pytest.raises(TypeError, match="no counter"):
            db.run(lambda tr: (tr.set("count", value), tr.add("count")))
        assert db.get("count") == value
        db.delete("count")
        db.add("count", 2)
        db.add("count", 3)
        assert db.get("count") == (5).to_bytes(8, "little")


@pytest.mark.parametrize("key", [42, -7, 1.5, 1e-30, 1e30, True, None, Size.SMALL])
@pytest.mark.parametrize("around", [lambda inner: inner, lambda inner: [0, ({"deep": inner},)]], ids=["top", "nested"])
def test_dict_keys_that_are_no_strings_are_refused(key, around):
    """They would come back as strings. A string that looks like one of them is stored."""
    with pytest.raises(TypeError, match="use strings as keys"):
        JSON.encode(around({"first": 0, key: 1}))
    assert JSON.decode(JSON.encode({"42": 1, "null": 2})) == {"42": 1, "null": 2}


@pytest.mark.parametrize("key", [(1, 2), b"a"])
def test_the_refusal_of_other_dict_keys_asks_for_strings_too(key):
    """It does not offer numbers, which would be refused next."""
    with pytest.raises(TypeError, match=f"^use strings as keys, not {type(key).__name__}: "):
        JSON.encode({key: 1})


def test_no_write_stores_a_dict_whose_keys_would_change(url):
    """On both faces, in transactions, in queues, and in the arguments of tasks."""

    async def write():
        async with kvorum.connect_async(url) as db:
            await db.set("cart", {1: 1})

    with kvorum.connect(url) as db:
        task = kvorum.Tasks(db).task(name="echo")(lambda value: value)
        for action in (
            lambda: db.set("cart", {1: 1}),
            lambda: db.run(lambda tr: tr.set("cart", {1: 1})),
            lambda: asyncio.run(write()),
            lambda: kvorum.Queue(db, "carts").put({1: 1}),
            lambda: task.enqueue(value={1: 1}),
        ):
            with pytest.raises(TypeError, match="has the key 1"):
                action()
        assert not db.exists("cart")


@pytest.mark.parametrize(
    ("values", "stored", "kind"),
    [("json", b"\x89PNG", ValueError), ("str", b"\x89PNG", UnicodeDecodeError), ("json", b"[" * 10**5, RecursionError)],
    ids=["json", "str", "deep"],
)
def test_value_that_cannot_be_decoded_names_its_key(url, values, stored, kind):
    """The items before it are delivered, and a watch goes on after it."""

    async def listed():
        async with kvorum.connect_async(f"{url}?values={values}") as db:
            return [item async for item in db.items("files")]

    with kvorum.connect(f"{url}?values={values}") as db, kvorum.connect(f"{url}?values=bytes") as raw:
        changes = db.watch("files")
        raw.set(("files", "b"), stored)
        db.set(("files", "a"), "text")
        items = db.items("files")
        assert next(items) == (("files", "a"), "text")
        for read in (
            lambda: db.get(("files", "b")),
            lambda: next(items),
            lambda: next(changes),
            lambda: db.run(lambda tr: tr.get(("files", "b"))),
            lambda: db.run(lambda tr: tr.items("files")),
            lambda: asyncio.run(listed()),
        ):
            with pytest.raises(kind, match=r"key \('files', 'b'\)"):
                read()
        assert next(changes).value == "text"
