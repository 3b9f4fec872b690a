"""Keys as a tree, and the search in it."""

from __future__ import annotations

import random
from uuid import UUID

import pytest

from kvorum.console import keys, search, tree
from kvorum.console.source import END
from kvorum_client._api.inspection import Inspector
from kvorum_client.tuples import SingleFloat, Versionstamp, pack
from tests.process.console_page import folder, key, names

ELEMENTS = [
    *("a", "a/", "a/b", "", "a\0", "é", b"a", b"\xff/", 0, 1, 47, -1, 2**70, 0.5, True, False, None),
    *((), ("a", None), SingleFloat(1.0), UUID(bytes=b"all/of it letter"), Versionstamp(bytes(10), 47)),
]
PIECES = [b"a", b"/", b"/", b"\0", b"\xff", b"\x02a\0", b"\x02a", b"\x15", b"'", b"0", b"3", b"4"]


def some_key(rng):
    """A tuple, plain bytes, or a tuple that goes on as those."""
    stem = pack(tuple(rng.choices(rng.choice([ELEMENTS, ELEMENTS[:2]]), k=rng.randint(1, 3))))
    rest = b"".join(rng.choices(PIECES, k=rng.randint(1, 4)))
    return rng.choice([stem, stem, rest, stem + rest])


@pytest.fixture
def requests(monkeypatch):
    """Notes each request for keys."""
    seen, real = [], Inspector.keys
    monkeypatch.setattr(Inspector, "keys", lambda *arguments: seen.append(arguments) or real(*arguments))
    return seen


async def walk(page, name, requests, folders):
    """All keys that are reached from a folder; notes those of each folder."""
    found, start = set(), ""
    while start is not None:
        requests.clear()
        answer = await page.ask("keys", folder=name, **{"from": start})
        assert len(requests) <= keys.PAGE_ROWS + 1
        assert not name or answer["path"][-1]["folder"] == name
        for (step,) in (row["path"] for row in answer["rows"]):
            if "key" in step:
                found.add(bytes.fromhex(step["key"]))
            else:
                found |= folders.get(step["folder"]) or await walk(page, step["folder"], requests, folders)
        start = answer["next"]
    folders[name] = found
    return found


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_every_key_is_reached_and_a_folder_is_what_it_shows(page, db, requests, monkeypatch, seed) -> None:
    """Whatever the keys are: listing, count and deletion of a folder mean the same keys."""
    monkeypatch.setattr(keys, "PAGE_ROWS", 5)
    rng, folders = random.Random(seed), {}
    stored = {some_key(rng) for _ in range(70)} | {pack((True, "a")), b"\xff" * 10_240}
    async with db.client.transaction() as tr:
        for each in stored:
            tr.set(each, b"1")
    assert await walk(page, "", requests, folders) == stored
    for name in rng.sample(sorted(folders.keys() - {""}), 15):
        counted = await page.ask("count", folder=name)
        assert (counted["count"], counted["more"]) == (len(folders[name] & stored), False)
        await page.ask("clear", folder=name)
        stored -= folders[name]
        assert {pair.key for pair in await db.client.get_range(b"", END)} == stored


async def test_a_page_skips_large_subspaces(page, db, requests) -> None:
    """It reads a few keys of each."""
    await db.set_many({(name, number): 1 for name in "abc" for number in range(500)})
    assert names(await page.ask("keys")) == ["a", "b", "c"]
    assert sum(request[-1] for request in requests) <= 16
    assert await page.code("clear") == "invalid"


@pytest.mark.slow
async def test_large_keys_and_values(page, db) -> None:
    """Answers stay small: a page lists all its keys, but reads no more than 8 MiB of their values."""
    long, deep = "k" * 10_000, tuple(range(1, 200))
    for name in "abc":
        await db.set(name, "v" * (4 * 1024 * 1024 - 2))
    await db.set_many({long: 1, deep: 2}, ttl=100)
    rows = (await page.ask("keys"))["rows"]
    assert [row.get("size") for row in rows] == [4 * 1024 * 1024] * 2 + [None] * 3
    assert len(rows[3]["path"][0]["name"]) == tree.NAME_CHARACTERS_MAX + 1
    value = (await page.ask("key", key=key("a")))["value"]
    assert (value["cut"], len(value["forms"]["text"])) == (True, 128 * 1024)
    path = (await page.ask("key", key=key(*deep)))["path"]
    assert (len(path), path[-1]["key"]) == (tree.STEPS_MAX + 1, key(*deep))
    assert (await page.ask("keys", folder=folder(*deep[:50])))["path"][-1]["folder"] == folder(*deep[:50])
    await page.ask("delete", key=key("a"), tag=value["tag"])
    version = (await page.ask("history", key=key("a")))["values"][1]["version"]
    await page.ask("put-back", key=key("a"), version=version)
    assert len(await db.get("a")) == 4 * 1024 * 1024 - 2


async def test_search_is_bounded_and_goes_on(page, db, monkeypatch) -> None:
    """Names that begin with the text are found at once, wherever they stand."""
    monkeypatch.setattr(search, "SEARCHED_KEYS", 20)
    await db.set_many({("s", "a", number): 1 for number in range(45)} | {("s", "b", "My Zoo"): 1, ("s", "zoo", 1): 1})
    await db.set_many({("s", 7): 1, ("t", "zoo"): 1})
    found, start = [], ""
    while start is not None:
        answer = await page.ask("search", folder=folder("s"), text="zoo", **{"from": start})
        found.append((answer["searched"], names(answer)))
        start = answer["next"]
    assert found == [(20, ["zoo"]), (20, []), (8, ["b/My Zoo", "zoo/1"])]
    assert names(await page.ask("search", folder=folder("s"), text="7")) == ["7", "a/7", "a/17"]
    for text, expected in (("('a', 44)", ["a/44"]), ("('s', 'zoo')", ["zoo/1"]), ("('t', 'zoo')", []), ("('a', [", [])):
        assert names(await page.ask("search", folder=folder("s"), text=text)) == expected


async def test_search_finds_a_key_by_the_name_that_is_shown(page, db) -> None:
    """With its quotes or without, with spaces around, and with the open subspace before it."""
    await db.set_many({("shop", "42", "end "): 1, ("shop", "a/", "b"): 1, ("shop", "it's"): 1})
    await db.client.set(b"raw/dir/", b"1")
    for text in ("\"42\"/'end '", "42/end ", "shop/42/end", " 42 / end", "[42]/end", " ('42', 'end ') "):
        assert names(await page.ask("search", folder=folder("shop"), text=text)) == ["42/'end '"], text
    for text, expected in (("a//b", ["a//b"]), ("IT'S ", ["it's"]), ('"', []), ("shop", []), ("shop/", [])):
        assert names(await page.ask("search", folder=folder("shop"), text=text)) == expected, text
    await db.set_many({("town", "İzmir"): 1, ("town", "Ni\u0302mes"): 1, ("town", "Köln"): 1})
    for text, expected in (("izmir", "İzmir"), ("Nîmes", "Ni\u0302mes"), ("KO\u0308LN", "Köln")):
        assert names(await page.ask("search", folder=folder("town"), text=text)) == [expected], text
    for place in ("", "r" + b"raw/".hex()):
        found = await page.ask("search", folder=place, text="raw/dir/")
        assert found["rows"][-1]["path"][-1]["key"] == b"raw/dir/".hex()


async def test_count_stops_at_its_limit(page, db, monkeypatch) -> None:
    """And says so only if there are more."""
    monkeypatch.setattr(keys, "COUNTED_KEYS", 10)
    await db.set_many({(name, number): 1 for name, many in (("a", 10), ("b", 11)) for number in range(many)})
    found = [await page.ask("count", folder=folder(name)) for name in "ab"]
    assert [(each["count"], each["more"]) for each in found] == [(10, False), (10, True)]


async def test_size_of_a_subspace_is_read_in_steps(page, db, monkeypatch) -> None:
    """It counts keys and values, and nothing of a neighbour."""
    monkeypatch.setattr("kvorum.console.keys.STEP_KEYS", 4)
    await db.set_many({(name, number): "x" * 98 for name in "ab" for number in range(1, 11)})
    steps = [await page.ask("size", folder=folder("a"))]
    while steps[-1]["next"]:
        steps.append(await page.ask("size", folder=folder("a"), **{"from": steps[-1]["next"]}))
    assert [step["bytes"] for step in steps] == [4 * 105, 4 * 105, 2 * 105]
