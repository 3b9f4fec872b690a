"""What operators see of the caches: their names as text, their metrics, and their figures for the console."""

from __future__ import annotations

import hashlib
import math
import re
from collections import Counter
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from kvorum.cache.caches import CACHES_MAX
from kvorum.cache.subspaces import NUMBER_BYTES_MAX, ZERO
from kvorum.observe.metrics import Metric, counter, gauge

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from kvorum.cache.cache import Cache
    from kvorum.cache.caches import Caches
    from kvorum.observe.metrics import Sample

NAME_CHARACTERS: Final = 100
"""A longer name is cut, and ends with a digest."""
DIGEST_CHARACTERS: Final = 12
HEAD_BYTES: Final = 256
"""Only so much of a name is turned into text, or sent to a console."""

OTHERS: Final = "#other"
"""The label for the sum of the caches that have no series of their own."""
_SUMMED: Final = ("bytes", "entries", "hits", "misses", "evictions")

_STRING: Final = re.compile(rb"\x02((?:[^\0]|\0\xff)*+)(?:\0|\Z)")
"""A string in a packed tuple; the last one may be cut."""


def _percent_encoded(character: str) -> str:
    return "%" + character.encode(errors="surrogateescape").hex("%").upper()


def _escaped(data: bytes, reserved: str) -> str:
    """Text with percent signs for the reserved characters, for invisible ones, and for bytes that are no UTF-8."""
    return "".join(
        each if each.isprintable() and each not in reserved else _percent_encoded(each)
        for each in data.decode(errors="surrogateescape")
    )


def _parts(name: bytes) -> Iterator[str]:
    """The strings and the natural numbers with which a packed tuple begins; then all other bytes as one part."""
    while name:
        string = _STRING.match(name)
        number_bytes = name[0] - ZERO
        if string is not None:
            yield _escaped(string[1].replace(b"\0\xff", b"\0"), reserved="%#/")
            name = name[string.end() :]
        elif 0 <= number_bytes <= NUMBER_BYTES_MAX and number_bytes < len(name):
            yield f"[{int.from_bytes(name[1 : 1 + number_bytes])}]"
            name = name[1 + number_bytes :]
        else:
            yield _escaped(name, reserved="%#")
            return


def _digest(data: bytes) -> str:
    return "#" + hashlib.sha256(data).hexdigest()[:DIGEST_CHARACTERS]


@lru_cache(maxsize=2 * CACHES_MAX)
def text_of(name: bytes) -> str:
    """A name like the path of a URL. It is never empty: Prometheus drops an empty label."""
    text = "/".join(_parts(name[:HEAD_BYTES])).rstrip("/") or "/"
    if len(text) <= NAME_CHARACTERS and len(name) <= HEAD_BYTES:
        return text
    digest = _digest(name)
    return text[: NAME_CHARACTERS - len(digest)] + digest


def _labels(names: Iterable[bytes], *, named: bool) -> dict[bytes, str]:
    """A label of its own for each name. Of names that read alike, the later ones get a number."""
    labels = {}
    seen: Counter[str] = Counter()
    for name in names:
        label = text_of(name) if named else _digest(text_of(name).encode())
        seen[label] += 1
        labels[name] = label if seen[label] == 1 else f"{label}#{seen[label]}"
    return labels


def _figures(cache: Cache) -> dict[str, int]:
    return {
        "bytes": cache.table.bytes,
        "max_bytes": cache.max_bytes,
        "entries": cache.table.entries,
        "max_entries": 0 if cache.max_entries == math.inf else int(cache.max_entries),
        "hits": cache.hits,
        "misses": cache.misses,
        "evictions": cache.evictions,
    }


def _rows(caches: Caches, *, named: bool) -> dict[str, dict[str, int]]:
    """The figures by label."""
    series = caches.series
    labels = _labels([name for name in caches.by_name if name in series.names], named=named)
    rows = {label: _figures(caches.by_name[name]) for name, label in labels.items()}
    sums = series.closed_counts.copy()
    for name in caches.by_name.keys() - series.names:
        sums.update(_figures(caches.by_name[name]))
    if sums:
        rows[OTHERS] = {figure: sums[figure] for figure in _SUMMED}
    return rows


def cache_metrics(caches: Caches, *, named: bool) -> Iterable[Metric]:
    """The caches of this node. Unless ``named``, a digest stands for each name."""
    rows = _rows(caches, named=named)

    def by_cache(figure: str) -> list[Sample]:
        return [({"cache": label}, figures[figure]) for label, figures in rows.items() if figure in figures]

    yield gauge("kvorum_cache_limit_bytes", "The setting `cache.max_bytes`: the limit of all caches.", caches.max_bytes)
    text = "Bytes of all caches on this node, including cleared entries that are not freed yet."
    yield gauge("kvorum_cache_used_bytes", text, caches.size)
    text = "Writes that stored nothing, because all places for caches were taken. The leader's log names the cache."
    yield counter("kvorum_cache_refused_writes_total", text, caches.refused_writes)
    yield Metric("kvorum_cache_size_bytes", "gauge", "Bytes of a cache's entries.", by_cache("bytes"))
    text = "A cache's budget: what its program has asked for, and at most the node's limit."
    yield Metric("kvorum_cache_budget_bytes", "gauge", text, by_cache("max_bytes"))
    text = "Entries of a cache, including expired entries that are not deleted yet."
    yield Metric("kvorum_cache_entries", "gauge", text, by_cache("entries"))
    text = "The most entries that a cache may have. 0 without such a budget."
    yield Metric("kvorum_cache_budget_entries", "gauge", text, by_cache("max_entries"))
    yield Metric("kvorum_cache_hits_total", "counter", "Keys that were read and found.", by_cache("hits"))
    yield Metric("kvorum_cache_misses_total", "counter", "Keys that were read and not found.", by_cache("misses"))
    text = "Entries that were deleted before their expiry, to keep a budget or the node's limit."
    yield Metric("kvorum_cache_evictions_total", "counter", text, by_cache("evictions"))


def cache_overview(caches: Caches, may_read: Callable[[bytes], bool]) -> dict[str, Any]:
    """For a console: the sums of all caches, and a row for each cache that the asker may read."""
    rows = [
        {"name": label, "head": name[:HEAD_BYTES].hex(), **_figures(caches.by_name[name])}
        for name, label in _labels(filter(may_read, caches.by_name), named=True).items()
    ]
    return {"bytes": caches.size, "max_bytes": caches.max_bytes, "count": len(caches.by_name), "rows": rows}
