"""The judge of the shop: what its customers were told, against its books."""

from __future__ import annotations

from typing import Any


def told(log: str, kind: str) -> list[str]:
    """The rest of each line of ``e2e/cluster/pods/customers.py`` that begins with this word."""
    return [line.removeprefix(f"{kind} ") for line in log.splitlines() if line.startswith(f"{kind} ")]


def violations(log: str, books: dict[str, Any], jobs_done: int) -> list[str]:
    """What is wrong once the customers have left and the queue is empty. Each order is for one tea."""
    accepted = set(told(log, "accepted"))
    shipped = {name for name, order in books["orders"].items() if order["state"] == "shipped"}
    sold = sum(day.get("tea", 0) for day in (books["today"], *books["reports"].values()))
    found = [f"answered {answer}" for answer in told(log, "wrong")]
    found += [f"{name} was accepted and not shipped" for name in sorted(accepted - shipped)]
    found += [f"{name} was never accepted" for name in sorted(books["orders"].keys() - accepted)]
    for what, count in (("teas sold", sold), ("jobs done", jobs_done)):
        if count != len(accepted):
            found.append(f"{count} {what} for {len(accepted)} orders")
    return found
