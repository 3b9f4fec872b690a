"""The tools keep a table whole for a user who may not read its definition."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import pytest

import kvorum
from tests.process.console_page import NEW, Page, command, folder, key, started, user
from tests.support import harness


@dataclass
class Order:
    id: int
    customer: str


@pytest.mark.slow
async def test_values_tell_a_table_from_keys_that_are_named_like_one(make_cluster, monkeypatch, tmp_path) -> None:
    """Ana may read and write parts of a table and of a search index. Bo may only write, so nothing tells."""
    cluster, node = await started(make_cluster, '[console]\nkeys = "anyone"')
    orders, lines = kvorum.AsyncTable("order", Order, key="id"), tmp_path / "lines"
    by_customer = orders.index("customer")
    lines.write_text('{"key":2,"value":{}}\n')
    parts = ("order/record", "order/index", "search/index")
    ana = await user(node, "ana", *(f"{right} {part}" for right in ("read", "write") for part in parts))
    bo = await user(node, "bo", "write order")
    monkeypatch.setenv("KVORUM_TOKEN", await command(node, "access", "close"))

    async def exit_code(token, path, *words):
        with monkeypatch.context() as patch:
            patch.setenv("KVORUM_TOKEN", token)
            return (await asyncio.to_thread(harness.kvorum, *words, "--url", f"{cluster.url}/{path}")).returncode

    async with kvorum.connect_async(cluster.url) as db:
        await orders.prepare(db)
        await orders.put(db, Order(1, "ana"))
        await db.set(("search", "index", "tea"), "page 7")
        page = Page.of(node, ana)

        for words in (("set", "(2,)", "{}"), ("delete", "--prefix", "(1,)"), ("import", str(lines))):
            assert await exit_code(ana, "order/record", *words) == await exit_code(bo, "order/record", *words) == 1
        shown = await page.ask("key", key=key("order", "record", 1))
        assert (shown["writable"], shown["table"]["name"]) == ("none", "order")
        assert await page.code("table", folder=folder("order")) == "denied"
        assert [row.get("is_table") for row in (await page.ask("keys"))["rows"]] == [None, None]
        assert await page.code("delete", key=key("order", "record", 1), tag=shown["value"]["tag"]) == "invalid"
        assert await page.code("clear", folder=folder("order", "index")) == "invalid"
        assert (await by_customer.page(db)).items == (await orders.page(db)).items == [Order(1, "ana")]

        await page.ask("create", folder=folder("search", "index"), **NEW)
        assert await exit_code(ana, "search/index", "import", str(lines)) == 0
        assert await exit_code(ana, "search/index", "delete", "tea") == 0
        assert await db.count("search") == 2
        assert await exit_code(bo, "", "delete", "--prefix", "order") == 0
        assert await db.count("order") == 0


@pytest.mark.slow
async def test_entries_tell_a_table_with_several_key_fields(make_cluster, monkeypatch) -> None:
    """Ana may read and write only the index."""
    cluster, node = await started(make_cluster)
    orders = kvorum.AsyncTable("order", Order, key=("customer", "id"))
    by_id = orders.index("id")
    ana = await user(node, "ana", "read order/index", "write order/index")
    monkeypatch.setenv("KVORUM_TOKEN", await command(node, "access", "close"))

    async with kvorum.connect_async(cluster.url) as db:
        await orders.prepare(db)
        await orders.put(db, Order(1, "ana"))
        monkeypatch.setenv("KVORUM_TOKEN", ana)
        words = "delete", "--prefix", "id", "--url", f"{cluster.url}/order/index"
        assert "table 'order'" in (await asyncio.to_thread(harness.kvorum, *words)).stderr
        assert (await by_id.page(db)).items == [Order(1, "ana")]
