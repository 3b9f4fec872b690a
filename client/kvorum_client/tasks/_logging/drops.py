"""Logs the jobs that a worker ends without an attempt."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from kvorum_client.tasks._stored.joins import EXPIRED

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum_client.tasks._stored.records import Record

log: Final = logging.getLogger("kvorum")


def log_drops(records: Iterable[Record]) -> None:
    """Log the jobs of one commit. The expired jobs of a task share a line, since a whole backlog may expire."""
    expired: dict[str, list[str]] = {}
    for record in records:
        error = record["error"].encode(errors="replace").decode()  # a handler loses a line with a lone surrogate
        if record["state"] == "dead":
            log.error("job %s of %s is now a dead letter: %s", record["id"], record["task"], error)
        elif error == EXPIRED:
            expired.setdefault(record["task"], []).append(record["id"])
        else:
            log.warning("job %s of %s was cancelled: %s", record["id"], record["task"], error)
    for task, ids in expired.items():
        if len(ids) == 1:
            log.warning("job %s of %s was cancelled: %s", ids[0], task, EXPIRED)
        else:
            log.warning("%d jobs of %s expired before they began; the first is %s", len(ids), task, ids[0])
