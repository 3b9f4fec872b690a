"""The console shows a table, and leaves the changes of its keys to that table."""

from __future__ import annotations

import asyncio
import math
import subprocess
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum.console import table_marks
from kvorum.core.limits import KEY_BYTES_MAX
from tests.process.console_page import NEW, folder, key, names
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


ORDER = folder("shop", "order")
VALUES = [
    (int, [-(2**70), -10, 0, 7, 1200, 2**63 + 1, 10**60 + 1]),
    (float, [-math.inf, -0.1, 5e-324, 0.1, 2.5, 1e300, math.inf, math.nan]),
    (Decimal, [Decimal("-9.99"), Decimal("1E-30"), Decimal("0.1"), Decimal("100.00"), Decimal("1E+50")]),
    (str | None, [None, "", " a", '"a"', "17", "a", "a\0b", "null", "é\n"]),
    (bytes, [b"", b"a", b"\xff'"]),
    (bool, [False, True]),
    (UUID, [UUID(int=1), UUID(int=2**127)]),
    (datetime, [datetime(1960, 1, 1, tzinfo=UTC), datetime(2030, 5, 1, 12, 0, 0, 1, timezone(timedelta(hours=2)))]),
    (date, [date.min, date(2030, 5, 1)]),
    (timedelta, [timedelta(microseconds=-1), timedelta(0), timedelta(days=400, minutes=90, seconds=0.5)]),
    (int | str, ["17", "a", 17]),
    (Any, ["true", 0.5, True]),
]


async def listed(page, *texts, index=(), **more):
    """The cells of the records that are found."""
    typed = {f"v{number}": text for number, text in enumerate(texts)}
    return [row["cells"] for row in (await page.ask("table", folder=ORDER, index=key(*index), **typed, **more))["rows"]]


@pytest.mark.parametrize(("kind", "values"), VALUES, ids=[str(kind) for kind, _ in VALUES])
async def test_record_is_found_by_the_value_that_is_shown(page, db, kind, values) -> None:
    """Both as the index shows it, and as it is copied from the record. The search in keys finds its entry."""
    record = make_dataclass("Record", [("id", int), ("value", kind)])
    table, index = kvorum.AsyncTable("order", record, key="id"), ("index", "value")
    table.index("value")
    await table.prepare(db / "shop")
    for number, value in enumerate(values):
        await table.put(db / "shop", record(number, value))

    rows = await listed(page, index=index)
    assert [number for number, _ in rows] == [*map(str, range(len(values)))]
    for (number, shown), (_, stored) in zip(rows, await listed(page), strict=True):
        for text in {shown} if "$bytes" in stored else {shown, stored}:
            assert await listed(page, text, index=index) == [[number, shown]], text
            if kind in {int, float, Decimal, datetime, date, timedelta}:
                found = (await page.ask("search", folder=folder("shop", "order", *index), text=text))["rows"]
                assert key("shop", "order", "record", int(number)) in [row.get("record") for row in found], text


@pytest.mark.parametrize("keys", [[1, 10], ["1", "10"], [UUID(int=1), UUID(int=2)]], ids=str)
async def test_record_is_found_by_its_key(page, db, keys) -> None:
    """Text needs no quotes, even if it looks like a number."""
    record = make_dataclass("Record", [("id", type(keys[0]))])
    table = kvorum.AsyncTable("order", record, key="id")
    await table.prepare(db / "shop")
    for each in keys:
        await table.put(db / "shop", record(each))
    (row,) = (await page.ask("table", folder=ORDER, v0=str(keys[0])))["rows"]
    assert row["key"] == key("shop", "order", "record", keys[0])


async def test_lookup_that_cannot_be_made_is_refused(page, db, orders) -> None:
    """It does not pass for one that has found nothing."""
    orders.index("number", "id")
    await orders.prepare(db / "shop")
    await db.set(("plain", "definition"), 1)
    both = key("index", "number,id")
    for arguments, text in [
        ({"v0": "one"}, "id: 'one' is no number"),
        ({"index": both, "v1": "1"}, "sorts by number first"),
        ({"index": both, "v0": "a" * 1000}, "may take 1,000 bytes"),
        ({"index": both, "v0": '"\\ud800"'}, "number: "),
        ({"index": key("index", "gone")}, "no such index"),
        ({"folder": folder("plain")}, "no such table"),
        ({"folder": ""}, "no such table"),
    ]:
        assert text in (await page.answer("table", **{"folder": ORDER} | arguments))["error"]["text"]
    assert await listed(page, "A-1", "1", index=("index", "number,id")) == [["1", '"A-1"']]
    assert await page.code("table", folder=ORDER, **{"from": "ff"}) is None


async def test_damage_hides_no_other_record(page, db, orders) -> None:
    """An entry whose record is missing, or has other values, finds nothing."""
    plain = (db / "shop" / "order").with_codec("bytes")
    await orders.put(db / "shop", Order(2, "A-2"))
    await plain.set(("record", 2), b"\xff")
    for number, pointer in (("B", b'"1501"'), ("C", b'"1509"'), ("D", b"?")):
        await plain.set(("unique", "number", number), pointer)
    for index in ("", key("unique", "number")):
        rows = (await page.ask("table", folder=ORDER, index=index))["rows"]
        assert [(row["cells"][0], row["damaged"]) for row in rows] == [("1", False), ("2", True)]


@pytest.mark.slow
async def test_page_of_large_records_ends_with_the_reply(page, db, orders) -> None:
    """The next page goes on there, and no cell is long."""
    record = make_dataclass("Record", [("id", int), ("number", str), ("text", str)])
    table = kvorum.AsyncTable("order", record, key="id")
    for number in range(1, 13):
        await table.put(db / "shop", record(number, f"A-{number:02}", "x" * 1_000_000))
    for index in ("", key("unique", "number")):
        first = await page.ask("table", folder=ORDER, index=index)
        second = await page.ask("table", folder=ORDER, index=index, **{"from": first["next"]})
        assert [row["cells"][0] for row in first["rows"] + second["rows"]] == [*map(str, range(1, 13))]
        assert (second["next"], len(str(first)) < 10_000) == (None, True)


async def test_only_a_definition_makes_tables_and_entries(page, db, orders) -> None:
    """In a listing, in a search and on a key's page."""
    await db.set(("shop", "song", "unique", "number", "A-1"), "1501")
    assert [row.get("is_table") for row in (await page.ask("keys", folder=folder("shop")))["rows"]] == [True, None]
    entry, other = [row for row in (await page.ask("search", text="A-1"))["rows"] if "preview" in row]
    assert (entry["preview"], entry["record"]) == ('record 1: number="A-1"', key("shop", "order", "record", 1))
    assert (other["preview"], "record" in other) == ('"1501"', False)
    shown = await page.ask("key", key=other["path"][-1]["key"])
    assert shown["table"] is shown["entry"] is None


async def test_url_that_ends_inside_the_table_shows_no_more_of_it(url, orders) -> None:
    """It names the table, and offers no view of it."""
    async with console(url, "shop", "order", "unique") as page:
        assert (await page.ask("keys"))["table"] == {"name": "order", "folder": None}
        assert await page.code("table", folder=ORDER) == await page.code("table") == "invalid"


async def test_subspace_whose_name_leaves_no_room_for_a_definition_is_listed(page, db) -> None:
    """The look for a table must not fail there."""
    name = "n" * (KEY_BYTES_MAX - 4)
    await db.set((name, 1), 1)
    for where in ("", folder(name)):
        assert len((await page.ask("keys", folder=where))["rows"]) == 1


async def test_record_is_found_by_an_item_of_its_list(page, db) -> None:
    """The index has a row for each distinct item."""
    record = make_dataclass("Record", [("id", int), ("sizes", list[int])])
    table, index = kvorum.AsyncTable("order", record, key="id"), ("index", "sizes[]")
    table.index("sizes[]")
    await table.prepare(db / "shop")
    for each in (record(1, [7, 10, 7]), record(2, [10]), record(3, [])):
        await table.put(db / "shop", each)
    assert [cells[:2] for cells in await listed(page, index=index)] == [["1", "7"], ["1", "10"], ["2", "10"]]
    assert await listed(page, "7", index=index) == [["1", "7", "[7, 10, 7]"]]


@dataclass
class Event:
    number: str
    customer: str
    id: int


@pytest.fixture
async def events(db):
    table = kvorum.AsyncTable("order", Event, key=("customer", "id"))
    table.index("number", unique=True), table.index("id", "customer")
    await table.prepare(db / "shop")
    await table.put_many(db / "shop", [Event("C", "a", 2), Event("B", "a", 10), Event("A", "a\0b", 2)])


EVENTS = [['"a"', "2", '"C"'], ['"a"', "10", '"B"'], [r'"a\u0000b"', "2", '"A"']]


async def test_records_are_found_by_the_first_fields_of_their_key(page, events) -> None:
    """Each field of the key has a column, and they come first."""
    shown = await page.ask("table", folder=ORDER)
    assert shown["columns"] == ["customer", "id", "number"]
    assert shown["orders"][0]["fields"] == [{"name": "customer", "type": "str"}, {"name": "id", "type": "number"}]
    assert [await listed(page, *texts) for texts in ([], ["a"], ["a", "10"])] == [EVENTS, EVENTS[:2], EVENTS[1:2]]
    assert await listed(page, index=("unique", "number")) == EVENTS[::-1]
    assert await listed(page, "2", index=("index", "id,customer")) == EVENTS[::2]
    assert "key sorts by customer first" in (await page.answer("table", folder=ORDER, v1="2"))["error"]["text"]


@pytest.mark.parametrize(
    ("entry", "values"),
    [(("unique", "number", "B"), 'number="B"'), (("index", "id,customer"), 'id=10, customer="a"')],
    ids=["unique", "index"],
)
async def test_entry_leads_to_a_record_with_several_key_fields(page, events, entry, values) -> None:
    """In a listing and on the entry's page. Neither key can be edited."""
    record, text = key("shop", "order", "record", "a", 10), f'record ("a", 10): {values}'
    rows = (await page.ask("search", text="order/" + "/".join(entry)))["rows"]
    (row,) = (row for row in rows if row.get("record") == record)
    shown = await page.ask("key", key=row["path"][-1]["key"])
    assert (row["preview"], shown["entry"]) == (text, {"record": record, "text": text})
    assert shown["writable"] == (await page.ask("key", key=record))["writable"] == "none"
    assert (await page.ask("keys", folder=folder("shop")))["rows"][0]["is_table"]


async def test_key_that_does_not_fit_the_fields_is_listed(page, db, events) -> None:
    """A plain write has put it there."""
    for stray in (("z",), ("z", 1, 2)):
        await db.set(("shop", "order", "record", *stray), 1)
    assert await listed(page, "z", "1") == [['"z" 1 2', ""]]
    assert await listed(page) == [*EVENTS, ['"z"', "", ""], ['"z" 1 2', "", ""]]


async def test_long_key_leaves_room_for_the_fields_of_an_index(page, db) -> None:
    """Together they are more than the usual columns."""
    record = make_dataclass("Record", [(name, int) for name in "abcdefgh"])
    table = kvorum.AsyncTable("order", record, key=tuple("abcd"))
    table.index(*"afgh")
    await table.prepare(db / "shop")
    await table.put(db / "shop", record(*range(8)))
    assert await listed(page, index=("index", "a,f,g,h")) == [[*"0123567"]]


@pytest.mark.parametrize("name", ["ana", 'it\'s "$HOME" `id` \\ !\n\0é'], ids=["plain", "special"])
async def test_advised_command_deletes_the_record(url, db, events, name) -> None:
    """A real shell reads the command. The console's URL has a path, which the command needs too."""
    await kvorum.AsyncTable("order", Event, key=("customer", "id")).put(db / "shop", Event("D", name, 1))
    record = key("shop", "order", "record", name, 1)
    async with console(url, "shop") as page:
        script = 'kvorum() { printf "%s\\0" "$@"; }; ' + (await page.ask("key", key=record))["delete_command"]
        words = await asyncio.to_thread(subprocess.check_output, ["sh", "-c", script], text=True)
        done = await asyncio.to_thread(CliRunner().invoke, app, words.split("\0")[:-1])
        assert (done.output, await listed(page)) == ("OK\n", EVENTS)
        assert (await page.ask("key", key=key("shop", "order", "definition")))["delete_command"] is None


async def test_only_a_record_is_shown_without_sort_keys(page, db, orders) -> None:
    """In a listing and in the history too. An editor would drop that member from any other value."""
    record, fields = key("shop", "order", "record", 1), '{"id":1,"number":"A-1"}'
    (row,) = (await page.ask("keys", folder=folder("shop", "order", "record")))["rows"]
    (write,) = (await page.ask("history", key=record))["values"]
    forms = (await page.ask("key", key=record))["value"]["forms"]
    assert row["preview"] == write["preview"] == forms["json"] == fields
    await db.with_codec("str").set(("song", "record", 1), forms["text"])
    assert "$sort" in (await page.ask("key", key=key("song", "record", 1)))["value"]["forms"]["json"]


async def test_count_names_the_tables_below(page, db, orders, monkeypatch) -> None:
    """The search skips a table's records, finds a table within it, and says when it has not reached the end."""
    monkeypatch.setattr(table_marks, "STEP_KEYS", 2)
    monkeypatch.setattr(table_marks, "STEPS_MAX", 8)
    await orders.put_many(db / "shop", [Order(number, f"B-{number}") for number in range(2, 30)])
    await orders.prepare(db / "shop" / "order" / "sent")
    for plain_keys in (0, 30):
        await db.set_many({("shop", "plain", number): 1 for number in range(plain_keys)})
        found = await page.ask("count", folder=folder("shop"))
        assert names({"rows": [{"path": path} for path in found["first_tables"]]}) == ["order", "order/sent/order"]
        assert (found["tables"], found["may_have_more_tables"]) == (2, plain_keys > 0)
