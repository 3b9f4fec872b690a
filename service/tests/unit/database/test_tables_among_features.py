"""Indexes stay exact where tables meet expiry, changes of the class, and other programs."""

from dataclasses import dataclass, make_dataclass

import pytest

import kvorum
from kvorum_client.tables import _walks


@dataclass
class User:
    id: int
    name: str


@pytest.fixture
def db():
    with kvorum.connect("memory:") as db:
        yield db


def users_with(*fields):
    cls = make_dataclass("Newer", fields, bases=(User,))
    return kvorum.Table("user", cls, key="id"), cls


@pytest.mark.parametrize("successor", [None, User(1, "bo")])
def test_unique_entry_that_outlives_its_record_counts_for_nothing(db, successor):
    """It leads to no later record with the same key, and its value is free."""
    users = kvorum.Table("user", User, key="id")
    by_name = users.index("name", unique=True)
    users.prepare(db)
    users.put(db, User(1, "ana"))
    db.delete(("user", "record", 1))  # as its expiry does
    if successor:
        users.put(db, successor)

    assert (by_name.get(db, "ana"), by_name.page(db).items) == (None, users.page(db).items)
    users.put(db, User(2, "ana"))
    assert by_name.get(db, "ana") == User(2, "ana")


def test_rewrite_of_numbers_to_booleans_moves_the_entries(db):
    """Python takes True for 1, but an index does not."""
    users, cls = users_with(("active", int | bool))
    by_active = users.index("active")
    users.prepare(db)
    users.put(db, cls(1, "ana", 1))
    users.rewrite(db, "to bool", lambda fields: fields | {"active": bool(fields["active"])})

    assert by_active.page(db, True).items == [cls(1, "ana", True)]


@pytest.mark.parametrize("first", [("state", str), ("state", str | None, None)], ids=["required", "none"])
def test_default_that_comes_after_the_index_reaches_it(db, monkeypatch, first):
    """Also if the first ``prepare`` crashes, and for what the oldest code writes later. The TTL stays."""
    oldest = kvorum.Table("user", User, key="id")
    oldest.prepare(db)
    oldest.put(db, User(1, "ana"), ttl=3600)
    old, _ = users_with(first)
    old.index("state")
    old.prepare(db)
    new, cls = users_with(("state", str, "open"))
    by_state = new.index("state")
    with monkeypatch.context() as patch:
        patch.setattr(_walks.Walk, "_apply", None)
        with pytest.raises(TypeError):
            new.prepare(db)
    new.prepare(db)
    old.prepare(db)
    oldest.put(db, User(2, "bo"))

    assert by_state.page(db, "open").items == by_state.page(db).items == [cls(1, "ana"), cls(2, "bo")]
    assert db.ttl(("user", "record", 1)) == pytest.approx(3600, abs=600)
    assert not list(db.keys(("user", "walk")))


async def test_count_does_not_see_an_index_that_is_dropped_and_filled_meanwhile(monkeypatch):
    """The index is whole before the node counts and after that, but empty in between."""
    users = kvorum.AsyncTable("user", User, key="id")
    by_name = users.index("name")
    async with kvorum.connect_async("memory:") as db:
        await users.prepare(db)
        await users.put(db, User(1, "ana"))
        caller, races = type(db.client.caller), []
        call = caller.call

        async def racing(self, method, fields, **options):
            if not fields.get("count_only"):
                return await call(self, method, fields, **options)
            races.append(await by_name.drop(db))
            reply = await call(self, method, fields, **options)
            await users.prepare(db)
            return reply

        monkeypatch.setattr(caller, "call", racing)
        assert (await by_name.count(db), races) == (1, [True])
