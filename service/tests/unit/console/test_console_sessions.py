"""The console names no session, and shows what a cache holds without unpickling it."""

import json
import math
import pickle
import sys
import time

import pytest

from kvorum.console import values
from kvorum_client.backends.values import CHUNK_BYTES, Values
from kvorum_client.tuples import pack
from tests.process.console_page import folder, key, names

COOKIES = [f"{letter}{number:03}" + "q7" * 14 for letter in "0dz" for number in range(20)]
PLACES = {
    "kvorum": (("django-sessions", "shop"), ""),
    "cache": (("django-cache",), ":1:django.contrib.sessions.cache"),
    "cached_db": (("django-cache",), "shop:1:django.contrib.sessions.cached_db"),
    "flask": (("flask-cache", "flask_cache_"), "session:"),
}


async def browse(page, place=""):
    """Every answer that the links below a folder lead to."""
    found = [await page.ask(name, folder=place) for name in ("size", "count", "keys")]
    for row in found[-1]["rows"]:
        step = row["path"][-1]
        if "folder" in step:
            found += await browse(page, step["folder"])
        else:
            found += [await page.answer(name, key=step["key"]) for name in ("key", "history")]
    return found


@pytest.mark.slow
@pytest.mark.parametrize("engine", PLACES)
async def test_no_answer_has_a_cookie(db, page, engine):
    """Neither as text nor as hex, in names, cursors or values. The keys behind the sessions are still listed."""
    space, stem = PLACES[engine]
    store = Values(db / ("shop", *space))
    await store.set_many({(stem + cookie,): b"data" for cookie in COOKIES[3:]} | {("über",): b"page"})
    before = (await page.ask("keys"))["version"]
    await store.set_many({(stem + COOKIES[0],): b"data", (stem + COOKIES[1],): bytes(CHUNK_BYTES + 1)})
    await store.remove_many([(stem + COOKIES[3],)])
    await db.with_codec("bytes").set("note", pack((stem + COOKIES[2], 7)) if stem else b"")

    answers = [await page.ask("changes", after=before), await page.ask("search", text="e"), *await browse(page)]

    text = json.dumps(answers)
    assert ("q7q7" in text, b"q7q7".hex() in text) == (False, False)
    assert len(answers[0]["events"]) >= 4
    listed = names(await page.ask("keys", folder=folder("shop", *space, "value")))
    assert sorted(name.endswith("(sessions are hidden)") for name in listed) == [False, True]
    assert (await page.ask("count", folder=folder("shop", *space, "value")))["count"] == len(COOKIES) - 1


@pytest.mark.parametrize("engine", PLACES)
async def test_a_right_guess_gets_the_same_answer_as_a_wrong_one(db, page, engine):
    """So neither a search nor the start of a page spells out a cookie."""
    space, stem = PLACES[engine]
    await db.set((*space, "value", stem + "m" * 32), 1)
    place = folder(*space, "value")

    async def answers(guess):
        start = key(*space, "value", stem + guess)
        asked = [("search", {"text": stem + guess}), ("keys", {"from": start}), ("size", {"from": start})]
        return [await page.ask(name, folder=place, **more) | {"version": 0} for name, more in asked]

    assert await answers("aa") == await answers("mm") == await answers("zz")


class Trap:
    def __reduce__(self):
        return sys.exit, ("unpickled",)


@pytest.mark.parametrize("until", [math.inf, time.time() + 1e6], ids=["for ever", "for a while"])
async def test_cached_values_are_legible(db, page, until):
    """Numbers and texts are read from the pickle's bytes."""
    cached = {"42": 42, "'Köln'": "Köln", "'tea' 1.5 True None": {"tea": [1.5, True, None]}}
    cached["'sys' 'exit' 'unpickled'"] = Trap()
    stored = {(text,): pickle.dumps(value, 5) for text, value in cached.items()}
    await Values(db).set_many(stored | {("[1]",): b"[1]"}, until)

    rows = (await page.ask("keys", folder=folder("value")))["rows"]

    assert [row["preview"] for row in rows] == [row["path"][0]["name"] for row in rows]
    value = (await page.ask("key", key=key("value", "42")))["value"]
    assert value["forms"][value["form"]] == "42"


@pytest.mark.parametrize(
    "body", [b"\x80", b"\x80\x05\x8e" + b"\x7f" * 8, b"\x80\x05\x8b\0\x10\0\0" + b"\1" * 4096, b"\xff"], ids=len
)
def test_a_broken_pickle_is_hex(body):
    """Cut off, with a false length, with an endless number, or none at all."""
    assert values.shown(b"\0" * 7 + b"\xf0\x7f" + body)["form"] == "hex"
