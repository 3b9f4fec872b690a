"""The index of watched ranges, against a list of them."""

from __future__ import annotations

import random
from itertools import islice

import pytest

from kvorum.thrift.adapter import range_tree
from kvorum.thrift.adapter.range_tree import RangeTree


def key(number):
    return b"%06d" % number


def overlapping(low, high):
    return lambda begin, end: begin < high and low < end


@pytest.mark.parametrize("seed", range(4))
def test_search_finds_what_a_list_has_while_the_tree_changes(monkeypatch, seed):
    """A range that is there throughout a search is found once, and no range is found that is not reached."""
    monkeypatch.setattr(range_tree, "CHILDREN_MAX", 4)
    draw, tree, spans, ever = random.Random(seed), RangeTree(), {}, []

    def change(adding):
        if spans and draw.random() > adding:
            tree.remove(spans.pop(draw.choice([*spans])))
        else:
            begin = draw.randrange(100)
            ever.append((key(begin), key(begin + draw.choice([1, 1, 3, 60]))))
            spans[len(ever) - 1] = tree.add(*ever[-1], len(ever) - 1)

    for adding in [0.9] * 8 + [0.1] * 12 + [0.7] * 8:
        low = draw.randrange(100)
        reaches = overlapping(key(low), key(low + draw.choice([1, 20])))
        before = {owner for owner in spans if reaches(*ever[owner])}
        assert sorted(owner for owner in tree.search(reaches) if owner is not None) == sorted(before)
        search, found = tree.search(reaches), []
        for _ in range(30):
            found += islice(search, 2)
            change(adding)
        found = [owner for owner in [*found, *search] if owner is not None]
        assert sorted(owner for owner in found if owner in before and owner in spans) == sorted(before & {*spans})
        assert all(reaches(*ever[owner]) for owner in found)


@pytest.mark.slow
def test_work_hardly_grows_with_the_ranges(monkeypatch):
    """Among twenty times the ranges, adding, finding and removing one looks at less than twice as many."""
    looked, bounds = [], range_tree._bounds
    monkeypatch.setattr(range_tree, "_bounds", lambda children: looked.extend(children) or bounds(children))

    def work(count):
        tree = RangeTree()
        tree.add(key(0), key(2 * count), "all")
        for number in range(count):
            tree.add(key(2 * number), key(2 * number + 1), number)
        looked.clear()
        for number in range(1, 2 * count, count // 10):
            span, reaches = tree.add(key(number), key(number + 1), "new"), overlapping(key(number), key(number + 1))
            found = tree.search(lambda *each, reaches=reaches: looked.append(each) or reaches(*each))
            assert [*filter(None, found)] == ["all", "new"]
            tree.remove(span)
        return len(looked)

    assert work(20_000) < 2 * work(1000)
