"""The console leaves the keys of a table to that table."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

import kvorum
from tests.process.console_page import NEW, folder, key
from tests.unit.console.conftest import console


@dataclass
class Order:
    id: int
    number: str


@pytest.fixture
async def orders(db):
    table = kvorum.AsyncTable("order", Order, key="id")
    table.index("number", unique=True)
    await table.prepare(db / "shop")
    await table.put(db / "shop", Order(1, "A-1"), ttl=600)
    return table


async def test_no_key_of_a_table_is_changed(page, db, orders) -> None:
    """A record without its TTL, for one, would outlive its entry in an index. Only the whole table can be deleted."""
    before = [each async for each in db.items()]
    rows = (await page.ask("search", text="order/"))["rows"]
    keys = [row["path"][-1]["key"] for row in rows]
    assert len(keys) == len(before) >= 3

    for each in keys:
        shown = await page.ask("key", key=each)
        assert shown["writable"] == "none"
        for name in ("save", "put-back", "expire", "delete"):
            answer = await page.answer(name, key=each, tag=shown["value"]["tag"], version=shown["version"], **NEW)
            assert "belongs to a table" in answer["error"]["text"]
    for name in ("create", "clear"):
        assert await page.code(name, folder=folder("shop", "order", "record"), **NEW) == "invalid"
    assert [each async for each in db.items()] == before

    await page.ask("clear", folder=folder("shop", "order"))
    assert [each async for each in db.items()] == []


async def test_url_that_ends_inside_the_table_changes_nothing(url, db, orders) -> None:
    """The definition lies outside the console's subspace."""
    async with console(url, "shop", "order", "record") as page:
        shown = await page.ask("key", key=(record := key("shop", "order", "record", 1)))
        assert shown["writable"] == (await page.ask("keys"))["writable"] == "none"
        assert await page.code("delete", key=record, tag=shown["value"]["tag"]) == "invalid"
        assert await page.code("create", **NEW) == "invalid"
    assert (await orders.page(db / "shop")).items == [Order(1, "A-1")]


async def test_no_key_of_a_deleted_table_is_put_back(page, db, orders) -> None:
    """The keys that came back would be a table without its entries, or keep `prepare` from making one."""
    keys = [key(*each) async for each, _ in db.items()]
    version = (await page.ask("key", key=keys[0]))["version"]
    await db.clear(("shop", "order"))

    for each in keys:
        assert "belongs to a table" in (await page.answer("put-back", key=each, version=version))["error"]["text"]
    assert await db.count() == 0


async def test_keys_that_are_only_named_like_those_of_a_table_can_be_changed(page, db) -> None:
    """A table is known by its definition."""
    await db.set_many({("song", "definition"): {"format": 1}, ("song", "record", 1): "a"})

    shown = await page.ask("key", key=key("song", "record", 1))
    assert shown["writable"] == "all"
    await page.ask("expire", key=key("song", "record", 1), tag=shown["value"]["tag"], ttl_s=600)
