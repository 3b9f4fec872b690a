"""What takes the space, in the console and in ``kvorum space``."""

import asyncio
import json
import re
import shlex
import time
import uuid
from collections import Counter

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum.cli.notation import show_key
from kvorum.console import usage
from kvorum.testing import LocalCluster
from kvorum_client import KvorumClient
from kvorum_client.backends.values import Values
from kvorum_client.celery import _replies
from kvorum_client.tuples import pack
from tests.support.stored_celery import broker, stamp
from tests.unit.console.conftest import console

pytestmark = pytest.mark.slow

LARGE = 100_000
PLACES = {
    "kvorum": (("django-sessions", "shop"), ""),
    "cached_db": (("django-cache",), "shop:1:django.contrib.sessions.cached_db"),
    "flask": (("flask-cache", "flask_cache_"), "session:"),
}


@pytest.fixture
def node(tmp_path):
    with LocalCluster(tmp_path / "node", size=1) as cluster:
        cluster.start()
        cluster.leader()
        yield cluster


async def steps(page):
    found = [await page.ask("space")]
    while found[-1]["next"]:
        found.append(await page.ask("space", **{"from": found[-1]["next"]}))
    return found


async def sums(page, field="bytes"):
    total = Counter()
    for step in await steps(page):
        for row in step["rows"]:
            total[row["part"], row["where"]] += row[field]
    return total


def command(*arguments):
    done = CliRunner().invoke(app, ["space", *arguments])
    assert done.exit_code == 0, done.output
    return done.stdout


async def test_each_part_of_a_site_is_counted_once(db, page, url, monkeypatch):
    """The body of a dead letter counts for the dead letters. The sums are exact, wherever a step ends."""
    monkeypatch.setattr(usage, "STEP_PAGES", 1)
    shop = db.with_codec("bytes") / "shop"
    await shop.set_many(broker("mail", time.time()))
    sized = {
        ("kvorum.celery", "result", "celery-task-meta-1"): 30,
        ("kvorum.celery", "body", "b5"): 2,  # of a dead letter
        ("kvorum.celery", "body", "b1"): 3,
        ("django-sessions", "", "value", "cookie"): 4,
        ("django-cache", "value", ":1:django.contrib.sessions.cachecookie"): 5,
        ("django-cache", "value", ":1:page"): 6,
        ("flask-cache", "", "value", "session:cookie"): 7,
        ("channels", "asgi", "topic", "group", "all", 0): 8,
        ("channels", "news", "title"): 9,
        ("django-locks", ":1:report"): 10,
    }
    for key, size in sized.items():
        await shop.set(key, bytes(size * LARGE))
    await db.with_codec("bytes").set_many({"user:1": bytes(LARGE), "user:2": bytes(LARGE), "alone": bytes(LARGE)})

    found = await sums(page)

    assert {place: size // LARGE for place, size in found.items()} == {
        ("results", "shop/kvorum.celery"): 30,
        ("dead letters", "shop/kvorum.celery"): 2,
        ("queues", "shop/kvorum.celery"): 3,
        ("sessions", "shop/django-sessions"): 4,
        ("sessions", "shop/django-cache"): 5,
        ("caches", "shop/django-cache"): 6,
        ("sessions", "shop/flask-cache"): 7,
        ("messages", "shop/channels"): 8,
        ("locks", "shop/django-locks"): 10,
        ("other keys", "shop/"): 9,
        ("other keys", "user:*"): 2,
        ("other keys", "(the rest)"): 1,
    }
    assert found.total() == sum(len(key) + len(value) for key, value in await db.client.get_range())
    printed = json.loads(await asyncio.to_thread(command, "--url", url, "-o", "json"))
    assert {(row["part"], row["where"]): row["bytes"] for row in printed["parts"]} == found
    lines = (await asyncio.to_thread(command, "--url", url)).splitlines()
    assert lines[1].split()[:3] == ["results", "shop/kvorum.celery", "1"]
    assert lines[3].split(maxsplit=6)[2::4] == ["shop/", "(holds other parts too)"]
    async with console(url, "shop") as confined:
        assert [where for part, where in await sums(confined) if part == "other keys"] == ["shop/channels/"]


def test_other_keys_are_listed_and_deleted_with_the_option_of_their_row(node):
    """Each option selects the keys of its row alone. A prefix or a path without keys gets a hint."""

    def run(*arguments, path="shop"):
        return CliRunner().invoke(app, [*arguments, "--url", f"{node.url}/{path}"], catch_exceptions=False)

    keys = {"shop/cart/": ("cart", 1), "shop/user:*": "user:1", "shop/(it's)/*": "(it's)/1"}
    with kvorum.connect(node.url) as db:
        (db / "shop").set_many(dict.fromkeys([*keys.values(), "users"], 1))
        rows = [line.split(maxsplit=6) for line in run("space").stdout.splitlines()]
        options = {row[2]: shlex.split(row[6]) for row in rows if row[2] in keys}

        for where, key in keys.items():
            assert run("range", "--keys-only", *options[where]).stdout == show_key(key) + "\n"
            first, again = run("delete", *options[where]), run("delete", *options[where])
            assert (first.stdout, first.stderr) == ("OK\n", "")
            assert (again.exit_code, again.stdout) == (0, "OK\n")
            assert "no key had this prefix" in again.stderr
        assert run("delete", "--text-prefix", "").exit_code == 2
        assert list((db / "shop").keys()) == ["users"]
        assert "its path" in run("space", path="shpo").stderr


def test_raw_keys_are_deleted_without_a_url(node):
    """The hint about an empty prefix comes there too."""

    def run(*arguments):
        return CliRunner().invoke(app, [*arguments, "-e", node.endpoints[0]], catch_exceptions=False)

    run("set", "config/a", "1")

    assert "--prefix config/ (without --url)" in run("space").stdout
    assert run("delete", "--prefix", "config/").stderr == ""
    assert "no key had this prefix" in run("delete", "--prefix", "config/").stderr


def test_narrow_rights_get_a_hint_from_space_and_still_delete(node, monkeypatch):
    """The hint about an empty prefix needs no right to read."""

    def run(*arguments):
        return CliRunner().invoke(app, [*arguments, "--url", node.url], catch_exceptions=False)

    token = run("user", "add", "ana").stdout.strip()
    run("grant", "ana", "write", "cart")
    assert run("access", "close").exit_code == 0
    monkeypatch.setenv("KVORUM_TOKEN", token)

    refused, deleted = run("space"), run("delete", "--prefix", "cart")

    assert refused.exit_code == 1
    assert "--url kvorum://HOST/PATH" in refused.stderr
    assert (deleted.exit_code, deleted.output) == (0, "OK\n")


async def test_finished_jobs_count_with_their_arguments(db, page, url):
    """Those of tasks, and the dead letters of a plain queue."""

    def fill():
        with kvorum.connect(url) as blocking:
            tasks = kvorum.Tasks(blocking)
            task = tasks.task(name="echo")(lambda _: None)
            task.enqueue("w" * LARGE)
            task.enqueue("c" * 2 * LARGE).cancel()
            queue = kvorum.Queue(blocking, "mail", attempts=1)
            queue.put("d" * 3 * LARGE)
            queue.put("w" * 4 * LARGE)
            queue.work(lambda _, job: 1 / (job.value[0] != "d") and queue.put(job.value, delay=600), idle=0)

    await asyncio.to_thread(fill)

    assert {place: size // LARGE for place, size in (await sums(page)).items()} == {
        ("queues", "kvorum.tasks"): 1,
        ("results", "kvorum.tasks"): 2,
        ("dead letters", "kvorum.queues"): 3,
        ("queues", "kvorum.queues"): 4,
    }


async def test_small_prefixes_share_a_row(db, page):
    """So an answer stays small, whatever the keys are."""
    await db.set_many({(f"table{number:03}", 1): "x" * number for number in range(100)})

    found = await sums(page, "keys")

    assert found == {("other keys", f"table{number:03}/"): 1 for number in range(80, 100)} | {
        ("other keys", "(the rest)"): 80
    }


@pytest.mark.parametrize("engine", PLACES)
async def test_a_step_that_ends_among_sessions_names_no_cookie(db, page, engine, monkeypatch):
    """Nor can a guessed start spell one out."""
    monkeypatch.setattr(usage, "STEP_PAGES", 1)
    space, stem = PLACES[engine]
    cookies = [f"{number:02}mmmm" + "q7" * 13 for number in range(30)]
    await Values(db / space).set_many({(stem + cookie,): bytes(LARGE) for cookie in cookies})

    answers = await steps(page)

    assert len(answers) > 2
    assert b"q7".hex() not in json.dumps(answers)
    assert (await sums(page, "keys")).total() == len(cookies)
    starts = [pack((*space, "value", stem + "15mmmm" + guess)).hex() for guess in ("a", "z")]
    assert await page.ask("space", **{"from": starts[0]}) == await page.ask("space", **{"from": starts[1]})


async def test_every_offered_option_deletes_as_much_as_its_row_counts(node, monkeypatch):
    """With odd keys, with a URL and without."""
    monkeypatch.setattr(usage, "PREFIXES_MAX", 100)
    names = ["cart", "-x", "--help", "a b ", "it's $HOME", "(1,)", "a\nb", "a\\nb", "a*", "茶", "[b]x", "x" * 90]
    tuples = [*((name, 1) for name in names), ("cart",), ("cart\0", 1), ("user:1",), ("a\\b:1",)]
    sessions = [(*path, "django-sessions", "", "value", "c") for path in (("a/b",), ("a", "b"), (" s",), (7,))]
    mixed = [(" s", 1), ("django-cache", "value", "django.contrib.sessions.cachec"), ("django-cache", "value", "page")]
    raw = [b"cartridge/1", b"user:1", b"-r/1", b"\xfe/1", b"\\xfe/1"]
    keys = [*map(pack, tuples + sessions + mixed), *raw, b"\x02\xfe:1"]
    offers = {("-e", node.endpoints[0]): 5, ("--url", node.url): 18, ("--url", f"{node.url}/a"): 1}

    async with KvorumClient(node.endpoints) as client:
        for target, expected in offers.items():
            await asyncio.gather(*(client.set(key, b"1") for key in keys))
            table = await asyncio.to_thread(command, *target)
            rows = re.findall(r"(\d+) +(\d+) +\d+%  (--.*)", table.replace(" (without --url)", ""))
            assert len(rows) == expected, table
            for count, size, option in rows:
                before = dict(await client.get_range())
                await asyncio.to_thread(CliRunner().invoke, app, ["delete", *target, *shlex.split(option)])
                gone = before.keys() - dict(await client.get_range())
                assert (len(gone), sum(len(key) + 1 for key in gone)) == (int(count), int(size)), option


async def test_string_in_brackets_does_not_look_like_a_number(db, url):
    """Neither as a prefix of other keys, nor in a path."""
    await db.set_many(
        {(name, *rest): 1 for name in ("[42]", 42) for rest in ((1,), ("django-sessions", "", "value", "c"))}
    )

    printed = json.loads(await asyncio.to_thread(command, "--url", url, "-o", "json"))

    names = {row["where"] for row in printed["parts"]}
    assert names == {"[42]/", "['[42]']/", "[42]/django-sessions", "['[42]']/django-sessions"}


async def test_a_prefix_that_several_steps_count_has_all_its_keys(db, page, url, monkeypatch):
    """Its first and last keys are small beside the other prefixes of their steps."""
    monkeypatch.setattr(usage, "STEP_PAGES", 1)
    monkeypatch.setattr(usage, "PREFIXES_MAX", 1)
    for name, count in ("a", 8), ("m", 17), ("z", 8):
        await db.with_codec("bytes").set_many({(name, number): bytes(LARGE) for number in range(count)})

    printed = json.loads(await asyncio.to_thread(command, "--url", url, "-o", "json"))

    assert {row["where"]: row["keys"] for row in printed["parts"]} == {"m/": 17, "(the rest)": 16}
    assert (await sums(page, "keys"))["other keys", "m/"] == 17


async def test_unread_results_of_rpc_are_counted_and_purged(db, page, url, monkeypatch):
    """Tasks stay, also in a queue with a caller's kind of name. So do the messages of other temporary queues."""
    monkeypatch.setattr(_replies, "PAGE", 2)
    caller, now = str(uuid.uuid3(uuid.NAMESPACE_OID, "caller")), time.time()

    def message(number, queue=caller, at=1, size=1, ttl=600, task=""):
        entry = json.dumps([f"r{number}", at, size, ttl, 0, task, "id", 0, False, ""]).encode()
        return {
            ("kvorum.celery", "queue", queue, 1, 0, stamp(number)): entry,
            ("kvorum.celery", "body", f"r{number}"): b"x",
        }

    async def purge(*arguments):
        done = await asyncio.to_thread(CliRunner().invoke, app, ["purge-results", "--url", url, *arguments])
        return done.stdout

    others = broker("0", now) | message(1, task="shop.add") | message(2, ttl=None) | message(3, queue="own")
    in_two_parts = message(4, size=5 << 20) | {("kvorum.celery", "body", "r4", 1): b"x"}
    results = in_two_parts | message(5) | message(6, at=now)
    await db.with_codec("bytes").set_many(others | results)
    await (db.with_codec("bytes") / "eu").set_many(message(7))

    assert (await sums(page, "keys"))["results", "kvorum.celery"] == len(results)
    assert (await purge("--older-than", "1h")).startswith("2 deleted; kept 1 newer")
    assert await purge("--all", "--global-keyprefix", "eu") == "1 deleted\n"
    assert await purge("--all") == "1 deleted\n"
    assert {key for key, _ in await db.client.get_range()} == {*map(pack, others)}
