"""What a node measures for ``kvorum top``: every kind of call, in bounded memory, only while somebody looks."""

from __future__ import annotations

import json
import random

import pytest

import kvorum_idl
from kvorum.console import load
from kvorum.security.access import proof_of_token
from kvorum.security.accounts import Account, Grant, hash_of
from kvorum.thrift.adapter import ranges
from kvorum.thrift.adapter.call import CALL_TYPES
from kvorum.thrift.load import meter, tables
from kvorum.thrift.load.subjects import key_subject
from kvorum.thrift.protocol import codec
from kvorum_client.subspace import Subspace
from kvorum_client.tuples import pack
from tests.support.edge_calls import CacheWithoutQuorum, close, commit, rise
from tests.unit.thrift.conftest import message, raw_message

IDL = kvorum_idl.load()
SHOP = Subspace(("shop",))


class Looker:
    """Sees what the command would show, with one second for each look."""

    def __init__(self, edge, look_id=1, prefix=b""):
        self._edge, self._line, self._fields = edge, edge.line(), {"look_id": look_id, "prefix": prefix}

    async def fetch(self, **fields):
        return await self._line.call("getLoad", **self._fields, **fields)

    async def sees(self, table):
        sums = load.Sums()
        sums.add([load.Report("node", 0, json.loads((await self.fetch()).load) | {"seconds": 1.0})])
        self.shown = sums.shown()
        return {row.get("key") or row["program"]: row for row in self.shown[table]}


@pytest.fixture
async def looker(edge):
    made = Looker(edge)
    assert (await made.fetch()).success
    return made


async def named(edge, program):
    line = edge.line()
    await line.call("getStatus", program=program, host="web-1")
    return line


def put(key, value=b"v"):
    return IDL.Operation("set", key, value)


def slow_down(edge, monkeypatch, owner, name, seconds):
    """Let each call of a function take so long on the edge's clock."""
    function = getattr(owner, name)

    def slow(*arguments):
        edge.now += seconds
        return function(*arguments)

    monkeypatch.setattr(owner, name, slow)


def is_measuring(edge):
    return any(route.call_type is not CALL_TYPES[name.decode()] for name, route in edge.server.routes.by_name.items())


async def test_each_of_four_programs_is_first_in_its_column(edge, monkeypatch):
    """A hot key, a scan, huge values and a transaction that always conflicts; each is shown with its key."""
    hot, scan, big, clash = [await named(edge, name) for name in ("hot", "scan", "big", "clash")]
    await commit(scan, *(put(SHOP.pack(("row", n))) for n in range(200)))
    await clash.call("setKey", key=SHOP.pack("stock"), value=b"1")
    slow_down(edge, monkeypatch, edge.executor, "scan", 0.01)
    await (looker := Looker(edge)).fetch()
    begin, end = SHOP.range("row")

    for _ in range(30):
        await hot.call("get", key=SHOP.pack("banner"))
    for page in (begin, SHOP.pack(("row", 100))):
        await scan.call("getRange", begin_key=page, end_key=end, limit=100)
    await big.call("setKey", key=SHOP.pack("film"), value=bytes(100_000))
    for _ in range(3):
        reads = [SHOP.pack(name) for name in ("price", "stock", "terms")]
        await clash.call("atomicCommit", read_version=1, operations=[put(SHOP.pack("sold"))], read_conflict_keys=reads)

    clients = (await looker.sees("clients")).values()
    columns = ("calls_per_s", "time_share", "bytes_out_per_s", "bytes_in_per_s", "writes_per_s", "conflicts_per_s")
    firsts = [max(clients, key=lambda row: row[column]) for column in columns]
    assert [(row["program"], row["keys"][0]) for row in firsts] == [
        ("hot", "('shop', 'banner')"),
        ("scan", "('shop', 'row', ...)"),
        ("scan", "('shop', 'row', ...)"),
        ("big", "('shop', 'film')"),
        ("clash", "('shop', 'stock')"),
        ("clash", "('shop', 'stock')"),
    ]
    assert [(row["key"], row["conflicts_per_s"]) for row in looker.shown["conflicts"]] == [("('shop', 'stock')", 3)]


async def test_lone_pipelined_and_waiting_calls_count_once(edge, line, looker):
    """So do the calls of a client that speaks in frames."""
    get = message("get", key=b"k")
    await line.call("ping")
    await line.call("get", key=b"k")
    line.send(get * 3)
    edge.routing.hold_reads = True
    line.send(get)
    edge.routing.release_reads()
    await line.replies(4)
    edge.routing.hold_reads = False
    edge.line().send(len(get).to_bytes(4) + get)

    assert (await looker.sees("keys"))["k (raw)"]["calls_per_s"] == 6


async def test_range_has_the_time_of_all_its_slices_once(edge, line, monkeypatch):
    """Its first slice runs within its beginning, and is not counted twice."""
    await commit(line, *(put(b"r/%04d" % n) for n in range(2000)))
    await (looker := Looker(edge)).fetch()
    slow_down(edge, monkeypatch, ranges, "encode_pairs", 0.25)

    await line.call("getRange", begin_key=b"r/", end_key=b"r0", limit=2000)

    found = json.loads((await looker.fetch()).load)
    ((subject, figures),) = found["keys"]
    assert load.label(subject, b"") == "r/* (raw)"
    assert tables.Figures(*figures).seconds == pytest.approx(found["seconds"]) == pytest.approx(1.0)


@pytest.mark.parametrize("watch_id", [None, 7])
async def test_events_of_a_watch_count_for_its_range(edge, line, looker, watch_id):
    """Also where the watch has left the order of its connection."""
    line.send(message("watch", ranges=[IDL.WatchRange(*SHOP.range("flag"))], from_version=0, watch_id=watch_id))
    await edge.line().call("setKey", key=SHOP.pack(("flag", 1)), value=bytes(5000))
    await line.replies(1)

    row = (await looker.sees("keys"))["('shop', 'flag', ...)"]
    assert (row["calls_per_s"], row["bytes_out_per_s"] // 1000) == (1, 5)


async def test_memory_cache_counts_by_entry(edge, line, looker):
    """Also the reads that are answered at once."""
    edge.server.edge.cache, cache = CacheWithoutQuorum(), pack(("shop", "pages"))
    await line.call("cacheWrite", cache=cache, type="SET", keys=[b"home"], values=[bytes(3000)])
    await line.call("cacheGet", cache=cache, keys=[b"home"])

    row = (await looker.sees("keys"))["home (cache shop/pages)"]
    assert (row["calls_per_s"], row["bytes_in_per_s"] // 1000, row["bytes_out_per_s"] // 1000) == (2, 3, 3)


@pytest.mark.parametrize("count", [40, 600])
async def test_large_commit_counts_under_its_prefix(line, looker, count):
    """Whether its list is decoded at once or in steps."""
    await commit(line, *(put(SHOP.pack(("row", n)), bytes(1000)) for n in range(count)))

    ((key, row),) = (await looker.sees("keys")).items()
    assert (key, row["calls_per_s"]) == ("('shop', 'row', ...)", 1)
    assert row["bytes_in_per_s"] == pytest.approx(count * 1000, rel=0.06)


async def test_conflict_of_a_range_counts_under_its_prefix(line, looker):
    """No single key is known there."""
    await line.call("setKey", key=SHOP.pack(("job", 1)), value=b"")
    reads = {"read_conflict_keys": [b"calm"], "read_conflict_ranges": [IDL.ConflictRange(*SHOP.range("job"))]}

    reply = await line.call("atomicCommit", read_version=0, operations=[put(b"taken")], **reads)

    assert (reply.error_code, reply.conflict_key) == ("CONFLICT", None)
    assert list(await looker.sees("conflicts")) == ["('shop', 'job', ...)"]


@pytest.mark.parametrize(("appended", "named"), [({"deadline_ms": 1000}, b"\xffhot".hex()), ({}, None)])
async def test_conflict_names_its_key_to_clients_that_know_added_fields(line, appended, named):
    """The predecessor's clients get the reply that they know. The text, which may be logged, has no key."""
    await line.call("setKey", key=b"\xffhot", value=b"")
    fields = {"read_version": 0, "operations": [put(b"k")], "read_conflict_keys": [b"calm", b"\xffhot"]}

    reply = await line.call("atomicCommit", **fields, **appended)

    assert (reply.error_code, reply.conflict_key, "hot" in reply.error) == ("CONFLICT", named, False)


async def test_writers_share_the_time_of_applying_by_their_work(edge):
    """A reader gets none of it."""
    small, large, reader = [await named(edge, name) for name in ("small", "large", "reader")]
    await (looker := Looker(edge)).fetch()
    await small.call("setKey", key=b"a", value=b"")
    await large.call("setKey", key=b"b", value=bytes(1200))
    await reader.call("get", key=b"a")
    edge.server.edge.meter.applying_s = lambda: 0.5

    shares = {name: row["time_share"] for name, row in (await looker.sees("clients")).items() if name}

    assert shares == {"small": 0.25, "large": 0.75, "reader": 0}


async def test_busy_client_is_sampled_and_its_rare_large_write_is_not(edge, monkeypatch):
    """The estimate is near, few calls are booked, and a quiet client's figures are exact."""
    busy, quiet, booked = await named(edge, "busy"), await named(edge, "quiet"), []
    the_meter, book = edge.server.edge.meter, meter.Meter.book
    monkeypatch.setattr(meter, "EXACT_CALLS", 100)
    monkeypatch.setattr(the_meter, "_draw", random.Random(1).random)
    monkeypatch.setattr(the_meter, "book", lambda *event: booked.append(book(the_meter, *event)))
    await (looker := Looker(edge)).fetch()

    get = message("get", key=b"hot")
    for _ in range(3000):
        busy.send(get)
    busy.transport.sent = b""
    await busy.call("setKey", key=b"film", value=bytes(100_000))
    for _ in range(3):
        await quiet.call("get", key=b"calm")

    keys = await looker.sees("keys")
    assert keys["hot (raw)"]["calls_per_s"] == pytest.approx(3000, rel=0.2)
    assert (keys["film (raw)"]["bytes_in_per_s"], keys["calm (raw)"]["calls_per_s"]) == (100_004, 3)
    assert len(booked) < 1200  # of 6,000 events


async def test_many_clients_share_one_sample(edge, monkeypatch):
    """Each of them is quiet, but booking all their calls would slow the node down."""
    lines, the_meter, booked = [await named(edge, f"pod {n}") for n in range(60)], edge.server.edge.meter, []
    monkeypatch.setattr(meter, "EXACT_CALLS", 50)
    monkeypatch.setattr(the_meter, "_draw", random.Random(1).random)
    monkeypatch.setattr(the_meter, "book", lambda *event: booked.append(meter.Meter.book(the_meter, *event)))
    await (looker := Looker(edge)).fetch()

    get = message("get", key=b"hot")
    for line in lines * 30:
        line.send(get)

    assert (await looker.sees("keys"))["hot (raw)"]["calls_per_s"] == pytest.approx(1800, rel=0.25)
    assert len(booked) < 900  # of 3,600 events


def test_many_different_keys_hide_neither_the_hot_nor_the_large_one():
    """The hot key comes late, and has one call in two hundred. The table stays small."""
    table, most = tables.Table(tables.KEYS_KEPT), 0
    table.add("large", tables.Figures(1, 10**6))
    for number in range(20_000):
        table.add("hot" if number > 10_000 and number % 200 == 0 else number, tables.Figures(1, 10))
        most = max(most, len(table.rows))

    rows = table.cut()

    assert (rows["hot"][0], rows["large"][1], most < 1500, len(rows) <= 100) == (49, 10**6, True, True)


async def test_long_keys_and_names_are_cut(edge, looker):
    """The first name of a connection stays."""
    line = await named(edge, "p" * 1000)
    await line.call("getStatus", program="other")
    await line.call("get", key=SHOP.pack("k" * 9000))

    assert (await looker.sees("clients"))["p" * 64]["keys"] == [f"('shop', '{'k' * 249}'*)"]
    assert key_subject(b"k", b"default") == key_subject(b"k")


async def test_idle_connections_are_listed(edge):
    """Those of one client share a row."""
    lines = [await named(edge, "idle") for _ in range(3)]
    lines[0].connection.connection_lost(None)

    row = (await Looker(edge).sees("clients"))["idle"]

    assert (row["connections"], row["calls_per_s"], row["host"], row["address"]) == (2, 0, "web-1", "192.0.2.1")


async def test_greeting_and_login_count_for_the_client_that_they_introduce(edge):
    """They come before the node knows its name and its user, and must not look like a stranger's calls."""
    close(edge, ops=Account(grants=(Grant("admin"),), tokens=(hash_of("ops"),)))

    async def ask():
        line = edge.line()
        await line.call("getStatus")
        await line.call("getStatus", program="kvorum")
        await line.call("authenticate", token="ops")
        return json.loads((await line.call("getLoad", look_id=1)).load)["clients"]

    await ask()

    calls = [(client[:2], tables.Figures(*figures).calls) for client, figures in await ask()]
    assert calls == [(["ops", b"kvorum".hex()], 3)]


async def test_measuring_ends_with_the_last_looker(edge, line):
    """One says that it is done, and the other falls silent. Each has had its own sums."""
    first, second = Looker(edge, 1), Looker(edge, 2, SHOP.prefix)
    assert not is_measuring(edge)
    await first.fetch()
    await second.fetch()
    await line.call("get", key=SHOP.pack("a"))
    await line.call("get", key=b"other")

    assert set(await first.sees("keys")) == {"('shop', 'a')", "other (raw)"}
    assert set(await first.sees("keys")) == set()
    assert set(await second.sees("keys")) == {"('shop', 'a')"}
    await first.fetch(is_last=True)
    assert (is_measuring(edge), [delay_s for delay_s, _ in edge.later]) == (True, [meter.LOOK_S])
    edge.fire()
    assert not is_measuring(edge)


async def test_lookers_are_limited(edge):
    """Those who already look go on."""
    lookers = [Looker(edge, number) for number in range(meter.LOOKS_MAX + 1)]

    codes = [(await each.fetch()).error_code for each in (*lookers, lookers[0])]

    assert codes == [None] * meter.LOOKS_MAX + ["OVERLOADED", None]


async def test_only_administrators_look(edge, line):
    """Not even a user who may read everything. The rows name users."""
    rights = {"ops": Grant("admin"), "reader": Grant("read")}
    close(edge, **{name: Account(grants=(grant,), tokens=(hash_of(name),)) for name, grant in rights.items()})
    assert (await line.call("getLoad", look_id=1)).error_code == "UNAUTHENTICATED"
    line.connection.prove(proof_of_token("reader"))
    assert (await line.call("getLoad", look_id=1)).error_code == "PERMISSION_DENIED"
    assert not is_measuring(edge)

    await (ops := edge.line()).call("authenticate", token="ops")

    clients = json.loads((await ops.call("getLoad", look_id=1)).load)["clients"]
    assert {client[0] for client, _ in clients} == {"ops", "reader"}


async def test_requests_without_their_fields_are_answered_as_ever(edge):
    """Of every method; and lists that are too long, or whose elements are empty."""
    edge.server.edge.cache = CacheWithoutQuorum()
    rise(edge)
    empty = [raw_message(name, b"\x0c\x00\x01\x00\x00") for name in codec.METHODS if name != "getLoad"]
    odd = [
        message("getMany", keys=[b"k"] * 1001),
        message("cacheWrite", cache=b"", type="SET", keys=[b""], values=[b""] * 251),
        message("watch", ranges=[IDL.WatchRange()], from_version=-1),
        *(message("atomicCommit", operations=[IDL.Operation()] * n, read_conflict_keys=[]) for n in (1, 300)),
        message("atomicCommit", operations=[], read_conflict_ranges=[IDL.ConflictRange()] * 300),
    ]

    async def codes():
        line = edge.line()
        line.send(b"".join(empty + odd))
        return [reply.response.error_code for reply in await line.replies(len(empty + odd))]

    before = await codes()
    await Looker(edge).fetch()

    assert (await codes(), edge.defects) == (before, [])
