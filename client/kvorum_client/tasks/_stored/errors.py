"""The errors of a job's earlier attempts, and the reasons of its interruptions."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._jobs.tracebacks import shortened
from kvorum_client.tasks._stored.records import failed_attempts

if TYPE_CHECKING:
    from kvorum_client.tasks._stored.records import Record

EARLIER_MAX: Final = 4
"""Beside the latest error, a job keeps its first one and those before the latest."""
EARLIER_CHARACTERS: Final = 800
EARLIER_BYTES_MAX: Final = 1000
"""As JSON, so that a page of failed jobs fits into one commit."""
REASON_BYTES_MAX: Final = 200


def before_next(record: Record, now: float) -> Record:
    """The fields that keep a job's errors when another attempt fails."""
    fields: Record = {"failed": (record.get("failures", 0) + 1, now)}
    kept: list[Any] = [
        each._replace(error=fitted(each.error, EARLIER_CHARACTERS, EARLIER_BYTES_MAX))
        for each in failed_attempts(record)
    ]
    if kept:
        fields["earlier"] = kept[:1] + kept[1:][1 - EARLIER_MAX :]
    return fields


def interrupted(record: Record, reason: str, now: float) -> Record:
    """The field that notes one more start which has used no attempt."""
    kept = record.get("interrupted", [])
    latest = kept[-1][0] + 1 if kept else 1, now, fitted(reason, REASON_BYTES_MAX, REASON_BYTES_MAX)
    return {"interrupted": [*kept[:1], *kept[1:][1 - EARLIER_MAX :], latest]}


def dropped(record: Record, why: str) -> Record:
    """The fields of a job that kvorum cancels. The reason is its error, but no failed attempt."""
    fields: Record = {"error": why, "error_type": None, "dropped": record.get("failures", 0)}
    if earlier := before_next(record, 0).get("earlier"):
        fields["earlier"] = earlier
    return fields


def fitted(error: str, characters: int, size: int) -> str:
    """The head and the tail of an error, in so many characters, and so many bytes of JSON."""
    error = shortened(error, characters)
    while len(json.dumps(error)) > size:
        error = shortened(error, len(error) * 7 // 8)
    return error
