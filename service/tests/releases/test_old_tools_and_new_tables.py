"""The previous release refuses a table with several key fields. Other tables keep the formats that it knows."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess

import pytest

import kvorum
from kvorum.testing import Process, wait_for
from tests.process.console_page import NEW, Page, folder, key
from tests.releases.released import PREVIOUS, TODAY, output
from tests.releases.tenants import Event
from tests.support.harness import Cluster, shared

events = kvorum.Table("event", Event, key=("customer", "id"))
events.index("number", unique=True), events.index("id")
EVENTS = [Event("ana", 1, "A-1", []), Event("ana", 2, "A-2", []), Event("bo", 1, "A-3", [])]
UPGRADE = "the table 'event' has format 3, and this kvorum knows 2: upgrade it"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with shared(Cluster(tmp_path_factory.mktemp("node"), 1).alone()) as cluster:
        yield f"kvorum://{cluster.nodes[0].endpoint}"


@pytest.fixture
def url(server):
    return f"{server}?timeout=120"


@pytest.fixture
def db(url):
    """The test fails if it changes a byte of the table."""
    with kvorum.connect(url) as db:
        db.clear()
        events.prepare(db)
        events.put_many(db, EVENTS)
        before = dict(db.with_codec("bytes").items("event"))
        yield db
        assert dict(db.with_codec("bytes").items("event")) == before


def old_refusal(*words):
    done = subprocess.run([*PREVIOUS.program, *map(str, words)], capture_output=True, text=True, check=False)
    assert done.returncode == 1, done
    return " ".join(done.stderr.split())


@pytest.mark.parametrize(
    ("fields", "index", "expected"),
    [("id", "number", 1), (("id",), "number", 1), ("id", "tags[]", 2), (("customer", "id"), "tags[]", 3)],
    ids=str,
)
def test_only_several_key_fields_need_format_3(fields, index, expected) -> None:
    """A tuple of one field is the same as that field."""
    table = kvorum.Table("event", Event, key=fields)
    table.index(index)
    with kvorum.connect("memory:") as db:
        table.prepare(db)
        assert db.get(("event", "definition"))["format"] == expected


@pytest.mark.slow
def test_old_client_refuses_every_call(url, db) -> None:
    """Whichever of the fields it takes for the key."""
    outcomes = json.loads(output(PREVIOUS.script("tenants.py", url)))
    assert len(outcomes) == 34
    assert outcomes == dict.fromkeys(outcomes, UPGRADE)


@pytest.mark.extended
def test_old_command_changes_no_part_of_the_table(server, url, db, tmp_path) -> None:
    """It can copy the whole table, for which it needs no format."""
    record, export = "('event', 'record', 'ana', 1)", tmp_path / "export"
    output([*TODAY.program, "export", str(export), "--url", url])

    assert UPGRADE in old_refusal("delete", record, "--url", url)
    for words in (
        ("set", record, "{}"),
        ("delete", "('event', 'unique', 'number', 'A-1')"),
        ("delete", "--prefix", "('event', 'record', 'ana')"),
    ):
        assert "a part of the table 'event'" in old_refusal(*words, "--url", url)
    assert "belongs to the table event" in old_refusal("import", export, "--url", url)

    output([*PREVIOUS.program, "import", str(export), "--url", f"{server}/copy?timeout=120"])
    assert (events.page(db / "copy").items, events.check(db / "copy")) == (EVENTS, [])


async def try_console(page):
    assert UPGRADE in (await page.answer("table", folder=folder("event")))["error"]["text"]
    for each in (key("event", "record", "ana", 1), key("event", "unique", "number", "A-1")):
        shown = await page.ask("key", key=each)
        for name in ("save", "put-back", "expire", "delete"):
            answer = await page.answer(name, key=each, tag=shown["value"]["tag"], version=shown["version"], **NEW)
            assert "belongs to a table" in answer["error"]["text"]
    for name in ("create", "clear"):
        answer = await page.answer(name, folder=folder("event", "record", "ana"), **NEW)
        assert "belongs to a table" in answer["error"]["text"]


@pytest.mark.slow
def test_old_console_neither_lists_nor_edits_the_table(url, db, tmp_path) -> None:
    """It still shows the stored keys."""
    console = Process(PREVIOUS.program, ["console", url, "--port", "0"], tmp_path / "console.out")
    console.start()
    try:
        address = wait_for(lambda: re.search(r"(http://\S+) until", console.text), "address", [console])[1]
        asyncio.run(try_console(Page(address)))
    finally:
        console.stop(60)
