"""The errors of a job's earlier attempts."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client.recipes.tracebacks import shortened

if TYPE_CHECKING:
    from kvorum_client.tasks.records import Record

EARLIER_MAX: Final = 4
"""Beside the latest error, a job keeps its first one and those before the latest."""
EARLIER_CHARACTERS: Final = 800
EARLIER_BYTES_MAX: Final = 1000
"""As JSON, so that a page of failed jobs fits into one commit."""


class FailedAttempt(NamedTuple):
    """An attempt of a job that has failed."""

    number: int
    """1 for the job's first failure. The numbers go on after a retry by hand."""
    at: float | None
    """When it failed; None if a worker of 0.4.0 has stored it."""
    error: str


def of(record: Record) -> list[FailedAttempt]:
    """The failures that a job has kept, oldest first."""
    found = [FailedAttempt(*each[:3]) for each in record.get("earlier", ())]
    if "error" in record and (number := record.get("failures")):
        noted, at = record.get("failed", (0, None))
        found.append(FailedAttempt(number, at if noted == number else None, record["error"]))
    return found


def before_next(record: Record, now: float) -> Record:
    """The fields that keep a job's errors when another attempt fails."""
    fields: Record = {"failed": (record.get("failures", 0) + 1, now)}
    kept: list[Any] = [
        each._replace(error=fitted(each.error, EARLIER_CHARACTERS, EARLIER_BYTES_MAX)) for each in of(record)
    ]
    if kept:
        fields["earlier"] = kept[:1] + kept[1:][1 - EARLIER_MAX :]
    return fields


def fitted(error: str, characters: int, size: int) -> str:
    """The head and the tail of an error, in so many characters, and so many bytes of JSON."""
    error = shortened(error, characters)
    while len(json.dumps(error)) > size:
        error = shortened(error, len(error) * 7 // 8)
    return error
