"""What programs easily get wrong gives the right result, or an error that says what to write."""

import pytest

import kvorum

WRITES = {
    "remove": lambda tr: tr.remove("old"),
    "set_if_absent": lambda tr: (tr / "part").set_if_absent("new", 1),
    "compare_and_set": lambda tr: tr.with_codec("cbor").compare_and_set("old", 1, 2),
}


@pytest.mark.parametrize("name", WRITES)
async def test_a_write_without_await_fails_the_transaction(name):
    """The other writes are not committed without one that was never awaited."""

    async def forgets(tr):
        tr.set("other", 1)
        WRITES[name](tr)

    async with kvorum.connect_async("memory:") as db:
        await db.set("old", 1)
        with pytest.raises(TypeError, match=rf"await tr\.{name}\("):
            await db.run(forgets)
        assert [pair async for pair in db.items()] == [("old", 1)]
        assert await db.run(WRITES[name]) is True


async def test_async_for_in_a_transaction_says_what_to_write():
    """A database's ranges take `async for`, but a transaction's are lists to await."""

    async def loops(tr):
        return [key async for key in tr.keys()]  # noqa: SIM118 - no dict

    async with kvorum.connect_async("memory:") as db:
        with pytest.raises(TypeError, match=r"in await tr\.items"):
            await db.run(loops)


def test_a_reader_goes_on_after_the_key_that_it_stored():
    """A versionstamp that came back as a list would sort before the whole log, which would be read again."""
    with kvorum.connect("memory:?values=cbor") as db:
        db.set("read", db.set_versionstamped_key("log", "started"))
        db.set_versionstamped_key("log", "stopped")
        assert [event for _, event in db.items("log", begin=(*db.get("read"), None))] == ["stopped"]


def test_json_names_cbor_as_a_cause():
    """Who left `values=cbor` out of one URL is told so."""
    with kvorum.connect("memory:") as db:
        db.with_codec("cbor").set("user", {"name": "Ana"})
        with pytest.raises(ValueError, match="values=cbor"):
            db.get("user")


UNSET_BOUNDS = [
    *({name: unset} for name in ("prefix", "begin", "end") for unset in (None, "", b"", ("",))),
    {"begin": ()},
    {"prefix": ("user", "")},
    {"begin": "a", "end": None},
]


@pytest.mark.parametrize("bounds", UNSET_BOUNDS, ids=str)
async def test_clear_refuses_a_bound_that_is_not_set(bounds):
    """Such a bound would select every key. Both faces refuse it, also in a transaction."""

    async def clears(tr):
        tr.clear(**bounds)

    def refused():
        return pytest.raises((TypeError, ValueError), match=r"is a variable not set\? .* leave \w+ out")

    pairs = {b"raw": 1, "order:1": 2, ("user", "ana"): 3}
    async with kvorum.connect_async("memory:") as db:
        await db.set_many(pairs)
        with refused():
            await db.clear(**bounds)
        with refused():
            await db.run(clears)
        assert await db.count() == len(pairs)
    with kvorum.connect("memory:") as db:
        db.set_many(pairs)
        with refused():
            db.clear(**bounds)
        with refused():
            db.run(lambda tr: tr.clear(**bounds))
        assert db.count() == len(pairs)
        db.clear(begin=("user", ""), end=("user", "b"))
        db.clear(prefix="order:")
        assert [*db.keys()] == [b"raw"]
        db.clear()
        assert db.count() == 0
