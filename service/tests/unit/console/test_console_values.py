"""Values, edits and history."""

from __future__ import annotations

import asyncio
import json
import uuid
from urllib.parse import urljoin

import pytest

import kvorum
from kvorum.console import history
from kvorum.console.difference import difference
from kvorum_client import Transaction
from kvorum_client.tuples import pack
from tests.process.console_page import folder, key, names
from tests.unit.console.conftest import console

KEY = key("k")
VALUES = [0, -1, 2**53 + 1, 2**63 - 1, 2**63, -(2**70), 0.1, 1e300, 1.0, 123456.5, True, "", "12", "123456"]
VALUES += ["a  b\r\n\ufeff\\", "\x7f", {"a b": [1, 2**64, None], '"': "é"}, int.from_bytes(b"12345678", "little")]


async def shown(page):
    return (await page.ask("key", key=KEY))["value"]


async def save(page, text, form="json", **more):
    return await page.answer("save", key=KEY, form=form, text=text, tag=(await shown(page) or {}).get("tag"), **more)


async def earlier(page):
    return [(each["type"], each.get("preview")) for each in (await page.ask("history", key=KEY))["values"]]


@pytest.mark.slow
async def test_what_is_shown_and_saved_keeps_its_bytes(page, db) -> None:
    """In the form that is shown first, and as hex; whoever has written it."""
    stored = [db.codec.encode(value) for value in VALUES] + [db.with_codec("cbor").codec.encode({1: b"\0"})]
    stored += [b"", b"42", b"a\r\nb\r", b'\xef\xbb\xbf{"a":1}', b"8 letter", b"NaN", b"[" * 20_000, b"7" * 5000]
    for value in stored:
        await db.client.set(pack(("k",)), value)
        seen = await shown(page)
        for form in {seen["form"], "hex"}:
            assert await save(page, seen["forms"][form], form) == {}
            assert await db.client.get(pack(("k",))) == value, form


@pytest.mark.slow
async def test_typed_json_is_stored_as_a_program_would(page, db) -> None:
    """What a program could not read is refused."""
    for value in VALUES:
        assert await save(page, json.dumps(value, indent=2, ensure_ascii=False).replace("\n", "\r\n") + "\n") == {}
        assert await db.client.get(pack(("k",))) == db.codec.encode(value)
    assert await save(page, "\ufeff 41") == {}
    for text in ("", "null", "NaN", "{'a': 1}", "“a”", "1 2", "7" * 5000, "[" * 20_000, "\ud800"):
        assert (await save(page, text))["error"]["code"] == "invalid", text
    for text in ("1e999", '{"a": [-1e999]}', '[{"a": 1, "b": 2, "\\u0061": 1}]', '["\\ud800"]'):
        assert (await save(page, text))["error"]["code"] == "invalid", text
    for text, form in (("41", "text"), ("plain", "text"), ("", "text"), ("ff", "hex")):
        assert (await save(page, text, form))["error"]["code"] == "form", text
    assert await db.increment("k") == 42


async def test_edit_keeps_ttl_and_lease(page, db) -> None:
    """A new key gets the time that was asked for."""
    assert await page.ask("create", name="k", form="json", text="1", ttl_s=500) == {"key": KEY}
    assert await page.code("create", name="k", form="json", text="9") == "invalid"
    await save(page, "2")
    assert (await db.get("k"), 400 < await db.ttl("k") <= 506) == (2, True)
    async with db.lease(ttl=60) as lease:
        await db.set("k", 3, lease=lease)
        await save(page, "4")
        assert (await page.ask("key", key=KEY))["lease"] == lease.id
        assert (await page.ask("leases"))["rows"] == [{"lease_id": lease.id, "ttl_s": 60, "keys": 1}]
    assert await db.get("k") is None


async def test_edit_notices_another_one(page, db) -> None:
    """Of several that began with the same value, one is written."""
    await db.set("k", 0)
    seen = await page.ask("key", key=KEY)
    edit = {"key": KEY, "tag": seen["value"]["tag"], "form": "json", "version": seen["version"]}
    codes = await asyncio.gather(*(page.code("save", **edit, text=str(number + 1)) for number in range(4)))
    assert sorted(codes, key=str) == [None, "conflict", "conflict", "conflict"]
    for name in ("save", "delete", "put-back"):
        refusal = (await page.answer(name, **edit, text="9"))["error"]
        assert (refusal["code"], refusal["value"]["forms"]["json"]) == ("conflict", str(codes.index(None) + 1))
    assert await db.get("k") == codes.index(None) + 1


async def test_a_forced_edit_meets_no_conflict(page, db, monkeypatch) -> None:
    """The key counts on between each read and its commit. It keeps its lease, and does not come back once gone."""

    async def counting(self, *arguments, **options):
        found = await read_key(self, *arguments, **options)
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(db.increment("k"), loop))
        return found

    read_key, loop = Transaction.read_key, asyncio.get_running_loop()
    async with db.lease(ttl=60) as lease:
        await db.set("k", 1, lease=lease)
        edit = {"key": KEY, "force": True, "tag": "old", "version": (await page.ask("key", key=KEY))["version"]}
        monkeypatch.setattr(Transaction, "read_key", counting)
        for name, expected in (("save", "0"), ("put-back", "1")):
            await page.ask(name, **edit, form="json", text="0")
            seen = await page.ask("key", key=KEY)
            assert (seen["value"]["forms"]["json"], seen["lease"]) == (expected, lease.id)
        assert await page.code("expire", **edit, ttl_s=500) == "conflict"
        await page.ask("expire", **edit, ttl_s=500, lease=lease.id)
        await page.ask("expire", **edit, ttl_s=900)
        await page.ask("save", **edit, form="json", text="0")
        assert 800 < await db.ttl("k") < 1000
        await page.ask("delete", **edit)
    monkeypatch.setattr(Transaction, "read_key", read_key)
    assert await page.code("save", **edit, form="json", text="0") == "conflict"
    assert await db.get("k") is None


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (
            {"n": {"a b": 2**53, "c": 1}},
            {"n": {"c": True, "a b": 2**53 + 1}},
            [f'n["a b"]: {2**53} → {2**53 + 1}', "n.c: 1 → true"],
        ),
        ({"a": 1, "b": None}, {"a": 1, "c": [1]}, ["b: removed null", "c: added [1]"]),
        ([True, False], [False, False], ["[0]: true → false"]),
        ([3, 5, 3, 7], [5, 3, 7, 9], ["[0]: removed 3", "[3]: added 9"]),
        ([{"id": 1}, {"id": 2, "n": 0}], [{"id": 1}, {"id": 2, "n": 1}], ["[1].n: 0 → 1"]),
        ([0] * 5000, [0] * 2500 + [1] + [0] * 2500, ["[2500]: added 1"]),
        ([0] * 1001, [1, 0, 1], [f"[{'0,' * 29}0… → [1,0,1]"]),
        (
            json.loads("[" * 12 + "1" + "]" * 12),
            json.loads("[" * 12 + "2" + "]" * 12),
            ["[0]" * 10 + ": [[1]] → [[2]]"],
        ),
        ([], [7] * 21, [*(f"[{place}]: added 7" for place in range(20)), "and more"]),
        ({"t": "x" * 200 + "old"}, {"t": "x" * 200 + "new"}, [f't: …{"x" * 12}old" → …{"x" * 12}new"']),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}, []),
        (1, 2, []),
    ],
)
def test_the_difference_of_two_values(old, new, expected) -> None:
    """Each change has its path, and what has stayed is left out."""
    assert difference(json.dumps(old), json.dumps(new)).splitlines() == expected


def test_the_difference_of_two_texts() -> None:
    """A text that is no JSON is compared line by line."""
    same = "a line that stays\n" * 4
    assert difference(f"first\n{same}", f"{same}last\n") == 'line 1: removed "first"\nline 5: added "last"'


async def test_value_after_a_delete_is_compared_with_none_before_it(page, db) -> None:
    """Its fields have not changed: they are all new."""
    await db.set("k", {"rev": 1})
    await db.delete("k")
    for rev in (2, 3):
        await db.set("k", {"rev": rev})
    writes = (await page.ask("history", key=KEY))["values"]
    assert [each.get("differs", "") for each in writes] == ["rev: 2 → 3", "", "", ""]


async def test_history_lets_the_event_loop_turn_between_two_comparisons(page, db, monkeypatch) -> None:
    """A node's console shares that loop with consensus, and twenty large values take long."""
    steps = []

    def compare(old: str, new: str) -> str:
        steps.append("compare")
        asyncio.get_running_loop().call_soon(steps.append, "turn")
        return difference(old, new)

    monkeypatch.setattr(history, "difference", compare)
    for rev in range(3):
        await db.set("k", {"rev": rev})
    await page.ask("history", key=KEY)
    assert steps == ["compare", "turn"] * 2


@pytest.mark.slow
async def test_history_has_every_kind_of_change(page, db) -> None:
    """A clear or delete that found nothing is none. The changes of a subspace tell the same."""
    start = (await page.ask("keys"))["version"]
    await db.set("k", 1)
    await db.add("k", 1)
    await db.set_many({f"k{number}": 1 for number in range(1001)})  # a smaller clear is told as deletes
    await db.clear(prefix="k")
    await db.delete("k")
    await db.set("k", "brief", ttl=0.1)
    await page.until("key", lambda found: found["value"] is None, key=KEY)
    await db.set(("k", "below"), 1)
    await page.until("history", lambda found: len(found["values"]) == 5, key=KEY)
    assert await earlier(page) == [("expired", None), ("set", '"brief"'), ("clear", None), ("set", "2"), ("set", "1")]
    second = (await page.ask("history", key=KEY))["values"][3]["version"]
    assert (await page.ask("earlier", key=KEY, version=second))["forms"]["json"] == "2"
    assert await page.code("put-back", key=KEY, version=start) == "invalid"
    await page.ask("put-back", key=KEY, version=second)
    assert await db.get("k") == 2
    news = await page.ask("changes", folder=folder("k"), after=start)
    assert (names({"rows": news["events"]}), news["missed"]) == (["", "below"], False)
    assert (await page.ask("changes", after=news["version"]))["events"] == []


@pytest.mark.slow
async def test_hot_key_shows_its_latest_values(page, db) -> None:
    """Its changes say that some were left out."""
    start = (await page.ask("keys"))["version"]
    await asyncio.gather(*(db.add("k", 1) for _ in range(300)))
    assert await earlier(page) == [("set", str(300 - age)) for age in range(history.VALUES_MAX)]
    news = await page.ask("changes", key=KEY, after=start)
    assert (len(news["events"]), news["missed"]) == (history.CHANGES_MAX, True)


async def test_history_begins_with_the_value_before_the_changes(page, db, monkeypatch) -> None:
    """It reads further back only on request."""
    monkeypatch.setattr(history, "FIRST_VERSIONS", 8)
    monkeypatch.setattr(history, "NEAR_VERSIONS", 8)
    await db.set("k", 1)
    await asyncio.gather(*(db.add("other", 1) for _ in range(20)))
    await db.set("k", 2)
    assert await earlier(page) == [("set", "2"), ("before", "1")]
    assert [(await page.ask("history", key=KEY, far=far))["complete"] for far in (False, True)] == [False, True]


async def test_history_between_two_versions_says_whether_it_has_a_gap(page, db, monkeypatch) -> None:
    """A later write is no part of it."""
    monkeypatch.setattr(history, "FIRST_VERSIONS", 2)
    monkeypatch.setattr(history, "VALUES_MAX", 2)
    versions = []
    for number in range(6):
        await db.set("k", number)
        versions.append((await page.ask("key", key=KEY))["version"])
    for after, joins in ((versions[3], True), (versions[0], False)):
        found = await page.ask("history", key=KEY, after=after, until=versions[4])
        assert ([each["preview"] for each in found["values"]], found["joins"]) == (["4", "3"], joins)


async def test_previews(page, db) -> None:
    """Bytes are hex unless most of them are letters. A preview that leaves something out says so."""
    await (db.with_codec("bytes")).set_many({"a": b"\x80\x04a session", "b": b"\0\1\2a", "c": "é".encode() * 99})
    await (db.with_codec("bytes")).set_many({"d": b"1" * 120, "e": bytes(31), "f": b"\x80" + b"a" * 120})
    assert [row["preview"] for row in (await page.ask("keys"))["rows"]] == [
        r"\x80\x04a session",
        "00 01 02 61",
        "é" * 60 + "…",
        "1" * 120,
        bytes(30).hex(" ") + "…",
        r"\x80" + "a" * 119 + "…",
    ]


@pytest.mark.slow
async def test_a_url_with_cbor_shows_and_stores_it(url, db) -> None:
    """A value that JSON would change is marked, and one that is no CBOR keeps its other forms."""
    url, order = f"{url}?values=cbor", uuid.UUID(int=7)
    async with kvorum.connect_async(url) as program, console(url) as page:
        await program.set("k", {"order": order, 2: b"\0"})
        value, text = await shown(page), json.dumps({"order": repr(order), "2": "b'\\x00'"}, separators=(",", ":"))
        assert (value["form"], value["forms"]["cbor"], value["lossy"]) == ("cbor", text, True)
        assert [row["preview"] for row in (await page.ask("keys"))["rows"]] == [text]
        assert (await earlier(page))[0] == ("set", text)

        for each in VALUES:
            assert await save(page, json.dumps(each), "cbor") == {}
            value = await shown(page)
            assert (await program.get("k"), json.loads(value["forms"]["cbor"]), value["lossy"]) == (each, each, False)
        for wrong in ("null", "1e999", '{"a":1,"a":2}', "[" * 200 + "]" * 200, '"\\ud800"', "{"):
            assert (await save(page, wrong, "cbor"))["error"]["code"] == "invalid"

        await db.set("k", {"of": "another program"})
        assert (await shown(page))["form"] == "json"
        await save(page, "d81c81d81d00", "hex", any_form=True)  # a list that contains itself
        assert (await shown(page))["form"] == "hex"


async def test_the_path_of_a_node_leads_to_the_console(page) -> None:
    """With its slash and without."""
    for path in ("console", "console/"):
        status, headers, _ = await page.send(path)
        assert (status, urljoin(page.address + path, headers["Location"])) == (302, page.address)
