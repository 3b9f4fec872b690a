"""What a run must show. Every fact comes from the browser, the crawler or files, and none from kvorum's answers."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

FILLS: Final = 10


@dataclass
class Record:
    """What was seen."""

    budget_bytes: int
    is_in_memory: bool = False
    crawled_bytes: int = 0
    stored_bytes: int = 0
    """The files of the largest store after the crawl."""
    errors: list[str] = field(default_factory=list)
    """Requests that failed."""
    late: list[str] = field(default_factory=list)
    """Requests that ran out of time."""
    was_cached: bool = False
    """Whether the second replica served the first article as the first replica had rendered it."""
    was_evicted: bool = False
    """Whether an article that was cached after the leader's death was rendered again at the end."""
    was_emptied: bool = False
    """Whether a page that was cached just before the leader's death was rendered again just after it."""
    jobs_at_kill: int | None = None
    logins: dict[str, list[str]] = field(default_factory=dict)
    """For each name, whom each replica took its cookie for at the end."""
    orders: dict[str, str] = field(default_factory=dict)
    """Each order that a page placed, with the result of its task."""
    shipped: list[str] = field(default_factory=list)
    news: list[list[str]] = field(default_factory=list)
    """The messages that each page shows."""
    clocks: list[str] = field(default_factory=list)
    """The time that beat's task has last told each page."""


def faults(record: Record) -> list[str]:
    """What a slow machine does not explain."""
    found = {
        "failed requests": record.errors,
        "lost logins": [name for name, seen in record.logins.items() if seen != [name, name]],
        "lost results": [number for number, result in record.orders.items() if result != number],
        **_differences("jobs", [*record.orders], record.shipped),
    }
    sent = [f"{verb} {number}" for number in record.orders for verb in ("ordered", "shipped")]
    for page, news in enumerate(record.news):
        found |= _differences(f"messages of page {page}", sent, news)
        found[f"messages of page {page} out of order"] = [*_overtaken(news)]
    losses = [f"{len(each)} {what}: {each[:3]}" for what, each in found.items() if each]
    return losses + _not_in_memory(record) + _not_tried(record)


def missed_times(record: Record) -> list[str]:
    """What a slow machine alone can cause."""
    missed = [f"{len(record.late)} requests ran out of time: {record.late[:3]}"] if record.late else []
    if record.crawled_bytes < FILLS * record.budget_bytes:
        missed.append(f"the crawler did not fill the cache {FILLS} times")
    return missed


def conclude(record: Record, *, report_times: bool) -> bool:
    """Print the verdict; returns whether the run passes."""
    found, missed = faults(record), missed_times(record)
    for each in missed:
        print(f"MISSED  {each}")
    print(*(f"FAILED: {fault}" for fault in found) if found else ["nothing was lost"], sep="\n")
    return not found and (report_times or not missed)


def _differences(what: str, wanted: list[str], seen: list[str]) -> dict[str, list[str]]:
    missing, extra = Counter(wanted) - Counter(seen), Counter(seen) - Counter(wanted)
    return {f"lost {what}": [*missing], f"repeated {what}": [*extra]}


def _overtaken(news: list[str]) -> Iterator[str]:
    """A page places an order only when its last one is answered."""
    latest: dict[str, int] = {}
    for text in news:
        sender, _, count = text.rpartition("-")
        if text.startswith("ordered") and int(count) < latest.get(sender, 0):
            yield text
        latest[sender] = int(count)


def _not_in_memory(record: Record) -> list[str]:
    """The durable cache promises neither: its crawlers may evict any page while the leader changes."""
    needs = {
        "the memory cache outlived its leader": record.was_emptied,
        "the memory cache reached the disk": record.stored_bytes < record.budget_bytes,
    }
    return [lack for lack, holds in needs.items() if record.is_in_memory and not holds]


def _not_tried(record: Record) -> list[str]:
    needs = {
        "the replicas shared no cached article": record.was_cached,
        "the cache evicted nothing": record.was_evicted,
        "the leader was not killed between two jobs": 0 < (record.jobs_at_kill or 0) < len(record.shipped),
        "nobody logged in or listened": record.logins and record.news,
        "beat's task did not reach every page": record.clocks and all(record.clocks),
    }
    return [lack for lack, holds in needs.items() if not holds]
