"""The ordered map under the engine in memory."""

from __future__ import annotations

import random
import tracemalloc

import pytest

from kvorum.storage import sorted_rows
from kvorum.storage.sorted_rows import Change, SortedRows


def draw_key(drawn: random.Random) -> bytes:
    return bytes(drawn.choices(b"\0abcd\xff", k=drawn.randrange(5)))


def draw_change(drawn: random.Random, model: dict[bytes, bytes]) -> Change:
    key, choice = draw_key(drawn), drawn.random()
    if choice < 0.7:
        model[key] = drawn.randbytes(drawn.randrange(3))
        return key, model[key], None
    end = None if choice < 0.99 else draw_key(drawn)
    for gone in [key] if end is None else [each for each in model if key <= each < end]:
        model.pop(gone, None)
    return key, None, end


@pytest.mark.parametrize("seed", range(3))
def test_every_earlier_map_keeps_its_rows(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """With tiny nodes the tree is deep. Each map equals the dictionary of its moment, also after the tree was empty."""
    monkeypatch.setattr(sorted_rows, "NODE_KEYS_MAX", 4)
    drawn, rows, model, moments = random.Random(seed), SortedRows(), {}, []
    for step in range(200):
        if step == 150:
            rows, model = rows.after([(b"", None, b"\xff" * 9)]), {}
        rows = rows.after([draw_change(drawn, model) for _ in range(drawn.randrange(12))])
        moments.append((rows, dict(model)))

    for rows, model in moments:
        begin, end, keys = draw_key(drawn), draw_key(drawn), [*model, draw_key(drawn)]
        expected = sorted(pair for pair in model.items() if begin <= pair[0] < end)
        assert list(rows.iterate(begin, end)) == expected
        assert list(rows.iterate(begin, end, reverse=True)) == expected[::-1]
        assert rows.multi_get(keys) == [model.get(key) for key in keys]
        assert (rows.count, rows.size_bytes) == (len(model), len(b"".join([*model, *model.values()])))


def test_write_beside_a_snapshot_copies_a_few_nodes() -> None:
    """A copy of the whole map would take 160 KB for its references alone."""
    before = SortedRows().after((b"%05d" % number, b"", None) for number in range(10_000))
    tracemalloc.start()
    try:
        after = before.after([(b"05000", b"new", None)])
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert (before.get(b"05000"), after.get(b"05000")) == (b"", b"new")
    assert peak_bytes < 10_000
