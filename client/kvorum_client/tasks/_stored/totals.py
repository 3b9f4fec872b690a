"""
What is known of each task of a queue.

Ends of attempts are added to totals that never fall, so a job that another release has moved cannot spoil them.
Unfinished jobs and dead letters are counted by reading their lists, so that no job pays for an index.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.tasks._stored import damage, schema
from kvorum_client.tasks._stored.tally import name_of

if TYPE_CHECKING:
    from kvorum_client import Transaction
    from kvorum_client.tasks._stored.store import Store

SCANNED: Final = 1000
"""Jobs that one transaction counts or searches."""
FORGOTTEN: Final = 5000
"""Totals that one transaction deletes."""


async def read(store: Store, tr: Transaction, queue: str) -> dict[str, dict[str, Any]]:
    """The totals of each task that has some."""
    await store.check_format(tr)
    found: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for key, value in await tr.snapshot.get_range(*schema.TOTAL.range(store.space, queue)):
        if not (total := store.parse(key)).surplus:
            found[total.task][total.name] = int.from_bytes(value, "little")
    return {task: figures(stored) for task, stored in found.items()}


def figures(stored: Counter[str]) -> dict[str, Any]:
    """The totals of one task, as they are shown."""
    return {name: stored[name] for name in ("done", "cancelled", "failures")} | {
        "mean_s": round(stored["run_ms"] / stored["done"] / 1000, 3) if stored["done"] else None,
        "longest_s": stored["longest_ms"] / 1000 or None,
    }


async def count(
    store: Store, tr: Transaction, queue: str, state: str, after: bytes = b"", limit: int = SCANNED
) -> tuple[Counter[str], bytes | None]:
    """How many of the next jobs of a list each task has; and the ``after`` of the rest, if there is a rest."""
    (begin, end), stem = store.listed(queue, state), schema.ENTRY.key(store.space, queue, state)
    begin = min(max(begin, stem + after + b"\x00"), end)
    found = await tr.snapshot.get_range(begin, end, limit=limit + 1)
    entries = found[:limit]
    if state == "waiting":
        records = [damage.load(value) for _, value in entries]
    else:
        records = await store.records(tr, entries, tidy=False)
    rest = entries[-1].key.removeprefix(stem) if len(found) > limit else None
    return Counter(name_of(each["task"]) for each in records), rest


async def forget(store: Store, tr: Transaction, queue: str) -> bool:
    """Delete totals of an empty queue, those of one task together; True if there are more."""
    await store.must_be_empty(tr, queue)
    keys = await tr.get_keys(*schema.TOTAL.range(store.space, queue), limit=FORGOTTEN)
    spared = store.parse(keys[-1]).task if len(keys) == FORGOTTEN else None
    for key in keys:
        if store.parse(key).task != spared:
            tr.delete(key)
    return spared is not None
