"""The metrics of the memory cache, as Prometheus reads them."""

from __future__ import annotations

import hashlib
from random import Random

import pytest
from prometheus_client.parser import text_string_to_metric_families

from kvorum.cache import caches, series
from kvorum.cache.caches import CACHES_MAX, Caches
from kvorum.cache.metrics import NAME_CHARACTERS, cache_metrics, text_of
from kvorum.cache.requests import Kind, Request
from kvorum.cache.table import ENTRY_BYTES
from kvorum.observe.metrics import render_only
from kvorum_client.tuples import pack

SHOP = pack(("shop", "django-cache", ""))


def fill(node, name, count, **budget):
    """With the keys 0, 1 and so on. Each entry counts 1,000 bytes."""
    keys = [b"%d" % number for number in range(count)]
    node.write(Request(Kind.SET, name, keys, values=[bytes(999 - ENTRY_BYTES)] * count, **budget), now=0)
    while not node.make_room(name, now=0)[0]:
        pass


def scrape(node, *, named=True):
    families = text_string_to_metric_families(render_only(list(cache_metrics(node, named=named))).decode())
    samples = [each for family in families for each in family.samples]
    found = {(each.name.removeprefix("kvorum_cache_"), each.labels.get("cache")): each.value for each in samples}
    assert len(found) == len(samples), "two series are the same"
    return found


def labels(node, **options):
    return [label for name, label in scrape(node, **options) if name == "entries"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (SHOP, "shop/django-cache"),
        (pack(("tenant", 0, 300, "läden:v1")), "tenant/[0]/[300]/läden:v1"),
        (pack(("a/b", "", "5% #2\0\n\u202e")), "a%2Fb//5%25 %232%00%0A%E2%80%AE"),
        (pack(("a", None, "b")), "a/%00%02b%00"),
        (b'pages/"v2"\xff', 'pages/"v2"%FF'),
        (b"\x16\x01", "%16%01"),
        (b"", "/"),
    ],
)
def test_name_is_readable_text(name, text):
    """Of a tuple, and of any other bytes."""
    assert text_of(name) == text


def test_figures_are_those_of_the_present_leadership():
    """The series of a cache end with the leadership."""
    node = Caches(10**6)
    fill(node, SHOP, 5, max_bytes=3000, max_entries=7)
    node.read(Request(Kind.GET, SHOP, [b"4", b"0", b"1", b"1"]), now=0)
    own = {"size_bytes": 3000, "budget_bytes": 3000, "entries": 3, "budget_entries": 7}
    own |= {"hits_total": 1, "misses_total": 3, "evictions_total": 2}
    of_the_node = {("limit_bytes", None): 10**6, ("used_bytes", None): 3000, ("refused_writes_total", None): 0}

    assert scrape(node) == of_the_node | {(name, "shop/django-cache"): value for name, value in own.items()}
    node.forget()
    assert scrape(node) == of_the_node


def test_names_that_read_alike_keep_their_series_apart():
    """Prometheus would refuse a series that comes twice."""
    node = Caches(10**6)
    for name in (SHOP, pack(("shop", "django-cache")), b"shop/django-cache", b"shop/django-cache#2"):
        fill(node, name, 1)
    digest = "#" + hashlib.sha256(b"shop/django-cache").hexdigest()[:12]

    assert labels(node) == ["shop/django-cache" + end for end in ("", "#2", "#3", "%232")]
    assert labels(node, named=False)[:3] == [digest, digest + "#2", digest + "#3"]


def test_short_lived_names_make_few_series_and_leave_some_to_other_sites(monkeypatch):
    """The later names are summed up, and their counts outlive them."""
    monkeypatch.setattr(caches, "CACHES_MAX", 4)
    for limit, value in {"FIRST_NAMES": 4, "SIBLINGS_MAX": 2, "NAMES_MAX": 6}.items():
        monkeypatch.setattr(series, limit, value)
    node, seen = Caches(10**6), set()
    prefixes = [pack(("blog", str(number))) for number in range(10)]
    subspaces = [pack((f"run{number}", "cache")) for number in range(10)]
    for name in [*prefixes, SHOP, *subspaces, SHOP]:
        fill(node, name, 1)
        node.get(name, [b"0"], now=0)
        seen.update(labels(node))
        node.write(Request(Kind.CLEAR, name, []), now=0)

    assert seen == {"blog/0", "blog/1", "blog/2", "blog/3", "shop/django-cache", "run0/cache", "#other"}
    assert scrape(node)["hits_total", "#other"] == 6 + 9
    assert scrape(node)["hits_total", "shop/django-cache"] == 1


@pytest.mark.slow
def test_any_names_give_a_bounded_number_of_short_labels():
    """Also long names that differ only at their ends."""
    chance, node = Random(0), Caches(10**7)
    for _ in range(2 * CACHES_MAX):
        start = chance.choice([b"", b"\x02" + b"x" * 4000, b"\x02\0" * 200, b"\xff" * 90])
        fill(node, start + bytes(chance.choices(b'\0\x02\x15\xff\xc3/#%"\\\na', k=chance.randrange(5))), 1)

    found = labels(node)

    assert len(found) <= len(node.by_name) == CACHES_MAX
    assert all(label.isprintable() and 0 < len(label) <= NAME_CHARACTERS for label in found)
