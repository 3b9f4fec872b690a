"""The entries of the memory cache: order of eviction, budgets, shares, and work in steps."""

from __future__ import annotations

from collections import OrderedDict
from random import Random
from uuid import UUID

import pytest

from kvorum.cache import cache, caches, frames, outcomes
from kvorum.cache.caches import CACHES_MAX, EVICTIONS_MAX, IDLE_MS, Caches
from kvorum.cache.outcomes import Outcomes
from kvorum.cache.requests import Kind, Reply, Request
from kvorum.cache.table import ENTRY_BYTES, size_of
from kvorum.core.errors import Refusal, RemoteError
from kvorum_client.tuples import pack

NOW = 1_000_000.0


def write(node, kind, name, keys, now=NOW, **fields):
    outcome = node.write(Request(kind, name, keys, **fields), now)
    while not node.make_room(name, now)[0]:
        pass
    return outcome


def fill(node, name, count, size=1000, now=NOW, **fields):
    for number in range(count):
        write(node, Kind.SET, name, [b"%06d" % number], now, values=[bytes(size - ENTRY_BYTES - 6)], **fields)


def get(node, name, *keys, now=NOW):
    return node.read(Request(Kind.GET, name, keys), now).values


def sizes(node):
    return {name: each.table.bytes for name, each in node.by_name.items()}


@pytest.mark.parametrize("seed", range(3))
def test_evicts_exactly_the_least_recently_used(seed):
    """Random calls leave the same entries as in one ordered dict."""
    chance, node, model = Random(seed), Caches(10**9), OrderedDict()
    for _ in range(2000):
        key, action = b"%d" % chance.randrange(120), chance.random()
        if action < 0.5:
            assert get(node, b"c", key) == [model.get(key)]
            if key in model:
                model.move_to_end(key)
        elif action < 0.6:
            assert write(node, Kind.DELETE, b"c", [key]).changed == (model.pop(key, None) is not None)
        else:
            model[key] = chance.randbytes(chance.choice([0, 10, 2000]))
            model.move_to_end(key)
            write(node, Kind.SET, b"c", [key], values=[model[key]], max_bytes=30_000, max_entries=40)
            while len(model) > 40 or sum(map(size_of, model, model.values())) > 30_000:
                model.popitem(last=False)
            assert node.size == sum(map(size_of, model, model.values()))


def test_entry_ends_with_its_ttl_and_an_increment_keeps_it():
    """An expired key is missing for an increment too."""
    node = Caches(10**6)
    write(node, Kind.SET, b"c", [b"n"], values=[b"7"], ttl_ms=100)
    assert write(node, Kind.INCREMENT, b"c", [b"n"], NOW + 60, delta=-9).numbers == [-2]

    assert node.read(Request(Kind.PEEK, b"c", [b"n", b"other"]), NOW + 60) == Reply([b"", None], [40, 0])
    assert get(node, b"c", b"n", now=NOW + 99) == [b"-2"]
    assert write(node, Kind.INCREMENT, b"c", [b"n"], NOW + 100, delta=1) == Reply()
    assert write(node, Kind.DELETE, b"c", [b"n"], NOW + 100).changed == 0
    assert node.size == 0


@pytest.mark.parametrize(
    ("value", "code"), [(b"1.5", "NOT_A_COUNTER"), (b"1\n", "NOT_A_COUNTER"), (b"%d" % (2**63 - 1), "OVERFLOW")]
)
def test_refused_increment_leaves_the_value(value, code):
    """Only decimal digits within 64 bits are a number."""
    node = Caches(10**6)
    write(node, Kind.SET, b"c", [b"n"], values=[value])

    assert write(node, Kind.INCREMENT, b"c", [b"n"], delta=1).code == code
    assert get(node, b"c", b"n") == [value]


def test_value_beyond_the_budget_is_a_miss_and_evicts_nothing():
    """The former value of its key is gone."""
    node = Caches(10**6)
    write(node, Kind.SET, b"c", [b"a", b"b"], values=[b"old", b"kept"], max_bytes=2000)

    assert write(node, Kind.SET, b"c", [b"c", b"a"], values=[b"new", bytes(2000)], max_bytes=2000).numbers == [1]
    assert get(node, b"c", b"a", b"b", b"c") == [None, b"kept", b"new"]


def test_flood_of_one_cache_leaves_the_others_their_share():
    """What a small cache does not need is shared by the others."""
    node = Caches(90_000)
    fill(node, b"small", 10)
    fill(node, b"large", 80)
    fill(node, b"flood", 300)

    assert sizes(node) == {b"small": 10_000, b"large": 40_000, b"flood": 40_000}


def test_idle_cache_has_no_share():
    """A site may change its prefix with each deploy."""
    node = Caches(90_000)
    fill(node, b"last deploy", 40)
    fill(node, b"this deploy", 90, now=NOW + IDLE_MS + 1)

    assert sizes(node) == {b"last deploy": 0, b"this deploy": 90_000}


def test_one_cache_too_many_stores_nothing_until_another_is_empty():
    """A new cache takes no place from one that is in use."""
    node = Caches(10**6)
    for number in range(CACHES_MAX):
        fill(node, b"%d" % number, 1)

    assert write(node, Kind.SET, b"new", [b"k"], values=[b"v"]).numbers == [0]
    write(node, Kind.DELETE, b"7", [b"000000"])
    assert write(node, Kind.SET, b"new", [b"k"], values=[b"v"]).changed == 1
    assert len(node.by_name) == CACHES_MAX


NEIGHBOURS = {
    "prefixes": (("shop",), lambda host: ("blog", "flask-cache", f"host{host}")),
    "subspaces": (("shop",), lambda host: ("blog", host, "flask-cache", "")),
    "nested": (("sites", "shop"), lambda host: ("sites", "blog", "flask-cache", f"host{host}")),
    "root": ((), lambda host: ("flask-cache", f"host{host}")),
    "numbers": ((-300, 1), lambda host: (-300, 2, "flask-cache", host)),
    "bytes": ((b"\0", UUID(int=1)), lambda host: (b"\0", UUID(int=10), "flask-cache", host)),
}


@pytest.mark.parametrize(("shop", "blog"), NEIGHBOURS.values(), ids=NEIGHBOURS)
def test_site_with_many_caches_has_one_share_of_the_bytes(shop, blog):
    """Each of the blog's caches is smaller than the shop's."""
    node, name = Caches(80_000), pack((*shop, "django-cache", ""))
    fill(node, name, 70)
    for host in range(20):
        fill(node, pack(blog(host)), 5)

    assert sizes(node)[name] == 40_000


@pytest.mark.parametrize(("shop", "blog"), NEIGHBOURS.values(), ids=NEIGHBOURS)
def test_site_with_many_caches_has_one_share_of_the_places(monkeypatch, shop, blog):
    """The blog loses the caches that it used longest ago. The odd place does not change hands."""
    monkeypatch.setattr(caches, "CACHES_MAX", 7)
    node = Caches(10**6)
    blogs = [pack(blog(host)) for host in range(9)]
    shops = [pack((*shop, "django-cache", str(number))) for number in range(9)]
    for turn, name in enumerate([*blogs, blogs[0], *shops, *blogs, *shops]):
        fill(node, name, 1, now=NOW + turn)

    assert {*node.by_name} == {blogs[0], *blogs[4:7], *shops[:3]}
    assert (node.refused_writes, node.last_refused) == (2 + 6 + 5 + 6, shops[-1])


def test_clear_empties_a_subspace_and_not_a_name_that_only_begins_alike():
    """Names are tuples."""
    node = Caches(10**6)
    names = [pack(("shop",)), pack(("shop", "a")), pack(("shop\0", "a")), pack(("shops", "a"))]
    for name in names:
        fill(node, name, 1)
    write(node, Kind.CLEAR, pack(("shop",)), [])

    assert [*sizes(node).values()] == [0, 0, 1000, 1000]


def test_cleared_entries_count_until_they_are_freed_and_go_before_live_ones():
    """So clearing and filling in turn stays within the limit."""
    node = Caches(500_000)
    fill(node, b"a", 400)
    fill(node, b"b", 100)
    node.write(Request(Kind.CLEAR, b"a", []), NOW)
    assert node.size == 500_000

    fill(node, b"c", 400)
    assert sizes(node) == {b"a": 0, b"b": 100_000, b"c": 400_000}
    assert node.size == 500_000


def test_large_value_makes_its_room_in_steps():
    """Evicting hundreds of entries at once would stall the loop."""
    node = Caches(300_000)
    fill(node, b"c", 1000, size=300)
    node.write(Request(Kind.SET, b"c", [b"large"], values=[bytes(200_000)]), NOW)

    assert node.make_room(b"c", NOW) == (False, EVICTIONS_MAX)


def test_sweep_deletes_expired_entries_a_few_at_a_time(monkeypatch):
    """They count as no evictions."""
    monkeypatch.setattr(caches, "SWEPT_KEYS", 100)
    node = Caches(10**6)
    fill(node, b"ends", 250, ttl_ms=10)
    fill(node, b"stays", 50)
    left = []
    for _ in range(4):
        node.sweep(NOW + 10)
        left.append(node.size)

    assert left == [300_000, 200_000, 100_000, 50_000]
    assert node.by_name[b"ends"].evictions == 0


def test_cache_of_a_test_with_a_frozen_clock_is_not_swept_by_the_leaders_date():
    """Its entries end by the date in its requests."""
    node = Caches(10**6)
    write(node, Kind.SET, b"c", [b"k"], values=[b"v"], ttl_ms=10, now_ms=500)
    get(node, b"c", b"k")
    for _ in range(2):
        node.sweep(NOW)

    assert [node.read(Request(Kind.GET, b"c", [b"k"], now_ms=at), NOW).values for at in (509, 510)] == [[b"v"], [None]]


@pytest.mark.parametrize(
    "asked",
    [
        Request(Kind.GET, b"c", [b"k"]),
        Request(Kind.PEEK, b"c", [b"k"]),
        Request(Kind.KEYS, b"c", [b"", b""]),
        Request(Kind.TOUCH, b"c", [b"k"]),
        Request(Kind.INCREMENT, b"c", [b"k"]),
        Request(Kind.SET, b"c", [b"other"], values=[b"v"]),
    ],
    ids=["get", "peek", "keys", "touch", "increment", "set"],
)
def test_clock_that_is_ahead_ends_no_entry_for_others(asked):
    """The test itself finds the entry expired."""
    node = Caches(10**6)
    write(node, Kind.SET, b"c", [b"k"], values=[b"1"], ttl_ms=10)
    serve = node.read if asked.kind < Kind.SET else node.write
    assert {*serve(asked._replace(now_ms=int(NOW) + 10), NOW).values} <= {None}
    for _ in range(2):
        node.sweep(NOW)

    assert get(node, b"c", b"k") == [b"1"]


def test_delete_under_a_clock_that_is_ahead_deletes_for_everybody():
    """Although the entry has expired for the test."""
    node = Caches(10**6)
    write(node, Kind.SET, b"c", [b"k"], values=[b"v"], ttl_ms=10)

    assert write(node, Kind.DELETE, b"c", [b"k"], now_ms=int(NOW) + 10).changed == 0
    assert get(node, b"c", b"k") == [None]


def test_pages_list_each_live_key_once(monkeypatch):
    """A page ends with the bucket that fills it."""
    monkeypatch.setattr(cache, "LISTED_BYTES", 60)
    monkeypatch.setattr(cache, "SEARCHED_KEYS", 50)
    node = Caches(10**7)
    fill(node, b"c", 1500)
    write(node, Kind.TOUCH, b"c", [b"000123"], ttl_ms=1)
    listed, cursor = [], b""
    while True:
        page = node.read(Request(Kind.KEYS, b"c", [b"000", cursor]), NOW + 1)
        assert len(page.values) <= 30
        listed += page.values
        if not (cursor := page.cursor):
            break

    assert sorted(listed) == [b"%06d" % number for number in range(1000) if number != 123]


def test_reply_ends_at_a_megabyte():
    """The client asks again for the other keys."""
    node = Caches(10**7)
    fill(node, b"c", 3, size=400_000)

    assert [bool(each) for each in get(node, b"c", b"000000", b"none", b"000001", b"000002")] == [True, False, True]


# --- outcomes ---


def identified(client, number, epoch, abandoned=b""):
    identity = bytes([client]) * 16 + number.to_bytes(8)
    return Request(Kind.SET, b"c", [], epoch=epoch, identity=identity, abandoned=abandoned)


def test_repeated_write_gets_its_outcome_and_an_earlier_one_is_refused():
    """So is a write that a later one has named as given up."""
    known = Outcomes(lambda: 5)
    assert known.known(identified(1, 3, epoch=0)) == Reply(new_epoch=5)
    assert known.known(identified(1, 3, epoch=5)) is None
    known.note(identified(1, 3, epoch=5, abandoned=identified(2, 9, 0).identity), Reply(changed=1))

    assert known.known(identified(1, 3, epoch=5)) == Reply(changed=1)
    assert [type(known.known(identified(*each, epoch=5))) for each in [(1, 2), (2, 9), (2, 8)]] == [Refusal] * 3
    assert known.known(identified(2, 10, epoch=5)) is None


def test_write_is_not_done_again_once_its_outcome_is_forgotten(monkeypatch):
    """Its epoch ends together with the memory of it."""
    monkeypatch.setattr(outcomes, "CLIENTS_MAX", 2)
    known, answers = Outcomes(iter(range(1, 9)).__next__), []
    for client in range(6):
        known.note(identified(client, 0, epoch=1), Reply(changed=1))
        answers.append(known.known(identified(0, 0, epoch=1)))

    assert answers == [Reply(changed=1)] * 4 + [Reply(new_epoch=3)] * 2


# --- frames ---

REQUEST = Request(Kind.REPLACE, b"c", [b""], True, [b"new", b""], 5, -6, 7, 8, 9, bytes(24), b"a" * 48, 10)
REPLY = Reply([b"v", None, b""], (-1, 2), 3, 4, b"cursor", 5)


def test_frames_give_back_what_they_were_given():
    """Empty and missing values stay apart."""
    assert frames.decode_request(b"".join(frames.encode_request(1, REQUEST))) == (1, REQUEST)
    assert frames.decode_reply(b"".join(frames.encode_reply(2, REPLY))) == (2, REPLY)
    assert frames.decode_reply(b"".join(frames.encode_refusal(3, Refusal("A", "é")))) == (3, Refusal("A", "é"))


@pytest.mark.parametrize(
    ("parts", "decode"),
    [(frames.encode_request(1, REQUEST), frames.decode_request), (frames.encode_reply(1, REPLY), frames.decode_reply)],
    ids=["request", "reply"],
)
def test_frame_that_is_cut_short_is_refused(parts, decode):
    """At every length."""
    payload = b"".join(parts)
    for length in range(len(payload)):
        with pytest.raises(RemoteError):
            decode(payload[:length])
