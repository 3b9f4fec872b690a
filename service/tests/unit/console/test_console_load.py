"""How ``kvorum top`` and the console name keys, and add up the nodes."""

import random
from uuid import UUID

import pytest

from kvorum.console import load
from kvorum.thrift.load.subjects import Subject, key_subject, range_subject
from kvorum.thrift.load.tables import Figures
from kvorum_client import UnavailableError
from kvorum_client.subspace import Subspace
from kvorum_client.tuples import pack

SHOP = Subspace(("shop",))
COOKIE = "c" * 32


def label(subject, home=b""):
    return load.label([each.hex() if isinstance(each, bytes) else each for each in subject], home)


@pytest.mark.parametrize(
    ("subject", "alone", "in_shop"),
    [
        (key_subject(SHOP.pack("cart")), "('shop', 'cart')", "cart"),
        (key_subject(SHOP.pack((42, b"\xff"))), r"('shop', 42, b'\xff')", r"(42, b'\xff')"),
        (key_subject(SHOP.pack("\x1b[2J")), r"('shop', '\x1b[2J')", r"('\x1b[2J',)"),
        (key_subject(SHOP.pack("a"), b"\x1bold"), r"('shop', 'a') (family \x1bold)", r"a (family \x1bold)"),
        (range_subject(*SHOP.range(), b""), "('shop', ...)", "(all keys)"),
        (range_subject(*SHOP.range(("tenant", 42)), b""), "('shop', 'tenant', 42, ...)", "('tenant', 42, ...)"),
        (range_subject(*SHOP.range("t", begin=("t", 5), end=("t", 9)), b""), "('shop', 't', ...)", "('t', ...)"),
        (range_subject(*SHOP.range(prefix="user:"), b""), "('shop', 'user:'*)", "('user:'*)"),
        (range_subject(SHOP.pack("a"), SHOP.pack("a") + b"\0", b""), "('shop', 'a')", "a"),
    ],
)
def test_keys_look_as_programs_write_them(subject, alone, in_shop):
    """Below the path of a URL, they are relative to it."""
    assert (label(subject), label(subject, SHOP.prefix)) == (alone, in_shop)


def test_any_bytes_give_printable_text():
    """Keys, prefixes, families and the entries of caches."""
    chance = random.Random(1)
    pieces = [
        b"\x1b",
        b"\x9b",
        b"\x02",
        b"\0",
        b"\x05",
        b"\x15",
        b"\xff",
        "\u202e\x9b".encode(),
        pack((UUID(int=1), "a")),
    ]
    for _ in range(500):
        key, other = (b"".join(chance.choices(pieces, k=chance.randrange(6))) for _ in range(2))
        subjects = key_subject(key, other), Subject("prefix", key), Subject("cache", key, entry=other)
        assert all(label(subject).isprintable() for subject in subjects), key


@pytest.mark.parametrize(
    "subject",
    [
        key_subject(SHOP.pack(("django-sessions", "", "value", COOKIE))),
        key_subject(SHOP.pack(("flask-cache", "", "value", f"session:{COOKIE}"))),
        Subject("cache", SHOP.pack("django-cache"), entry=f":1:django.contrib.sessions.cached_db{COOKIE}".encode()),
    ],
)
def test_cookies_are_hidden(subject):
    """The name of a session would log anybody in who sees the screen."""
    assert ("(hidden)" in label(subject), "cccc" in label(subject)) == (True, False)


def report(node, seconds, calls, connections=0):
    client = ["shop", b"\x1b[2Ja\xff".hex(), "", "10.0.0.7"]
    row = Figures(calls=calls, connections=connections)
    empty = {"keys": [], "pairs": [], "applying_s": 0, "has_more_clients": False, "columns": Figures._fields}
    return load.Report("", node, empty | {"seconds": seconds, "total": row, "clients": [[client, row]]})


def test_each_node_counts_for_its_own_time():
    """Rates add up over the nodes, and connections are those of the latest reports. Names stay text."""
    sums = load.Sums()
    sums.add([report(0, 1.0, 10, 5), report(1, 4.0, 8, 5)])
    sums.add([report(0, 1.0, 30, 2), load.Report("", 1, UnavailableError("no\x1b answer"))])

    (row,) = sums.shown()["clients"]
    assert (row["program"], row["calls_per_s"], row["connections"]) == (r"\x1b[2Ja\xff", 21, 2)
    assert [node["problem"] for node in sums.shown()["nodes"]] == [None, r"no\x1b answer"]


def test_client_that_moves_counts_once_and_the_gap_is_named():
    """It makes 100 calls a second. Its first node is down for one request, and then back."""
    sums = load.Sums()
    sums.add([report(0, 2.0, 200), report(1, 2.0, 0)])
    sums.add([load.Report("", 0, UnavailableError("down")), report(1, 2.0, 200)])
    sums.add([report(0, 0.0, 0), report(1, 2.0, 200)])

    found = sums.shown()

    assert (found["seconds"], found["clients"][0]["calls_per_s"]) == (6, 100)
    assert [node["problem"] for node in found["nodes"]] == ["down", None]


@pytest.mark.parametrize(("others_s", "is_named"), [(2.0, True), (0.0, False)])
def test_node_that_has_not_measured_is_named_unless_the_look_begins(others_s, is_named):
    """It may have restarted between two requests."""
    sums = load.Sums()
    sums.add([report(0, 0.0, 0), report(1, others_s, 0)])

    assert [bool(node["problem"]) for node in sums.shown()["nodes"]] == [is_named, False]
