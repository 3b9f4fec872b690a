"""Adds the ends of attempts to the totals of their tasks. Totals never fall."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from kvorum_client.tasks._stored import schema

if TYPE_CHECKING:
    from kvorum_client import Transaction
    from kvorum_client.database import Subspace
    from kvorum_client.tasks._stored.records import Record

NAME_CHARACTERS: Final = 500
"""Of a task's name, in the keys of its totals."""
LONG_MS: Final = 100
"""A shorter run is not noted as the longest, which spares quick jobs a write."""


def name_of(task: str) -> str:
    """As much of a task's name as a key can hold."""
    return task[:NAME_CHARACTERS].encode(errors="replace").decode()


def add(space: Subspace, tr: Transaction, ends: list[tuple[Record, Record]]) -> None:
    """Count these moves, with one write for each total that they change."""
    tasks: defaultdict[tuple[str, str], list[tuple[Record, Record]]] = defaultdict(list)
    for move in ends:
        tasks[move[1]["queue"], move[1]["task"]] += (move,)
    for (queue, task), moves in tasks.items():
        runs = [new["run_us"] for _, new in moves if "run_us" in new]
        amounts = {"done": len(runs), "run_ms": round(sum(runs) / 1000)}
        if len(runs) < len(moves):
            amounts["cancelled"] = sum(new["state"] == "cancelled" for _, new in moves)
            amounts["failures"] = sum(new.get("failures", 0) - old.get("failures", 0) for old, new in moves)
        short_name = name_of(task)
        for name, amount in amounts.items():
            if amount:
                tr.add(schema.TOTAL.key(space, queue, short_name, name), amount)
        if (longest_ms := round(max(runs, default=0) / 1000)) >= LONG_MS:
            tr.max(schema.TOTAL.key(space, queue, short_name, "longest_ms"), longest_ms)
