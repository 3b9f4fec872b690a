"""Finds the jobs of a list's entries, and the entry of a job, also where the two disagree."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from kvorum_client.tasks._stored import damage, schema
from kvorum_client.tasks._stored.records import FINISHED, Misfiled, Record

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum_client import Transaction

SEARCHED: Final = 20_000
"""Entries of each list among which `search` looks."""


def copy_in(store: schema.Keys, key: bytes, value: bytes) -> Record | None:
    """The job that a waiting entry holds; None if it is damaged, or belongs under another key."""
    record = damage.load(value)
    return record if "damaged" not in record and store.entry(record) == key else None


def _id_of(store: schema.Keys, key: bytes, value: bytes) -> str:
    """The key of a running job does not have its id."""
    if damage.is_name(in_key := store.parse(key).get("id")):
        return cast("str", in_key)
    in_value = (damage.parsed(value, dict) or {}).get("id")
    return cast("str", in_value) if damage.is_name(in_value) else ""


def _filed_under(store: schema.Keys, key: bytes, job_id: str, stored: bytes) -> Record:
    queue, state = store.list_of(key)
    record = Misfiled(damage.load(stored, id=job_id, queue=queue, state=state))
    record.entry = key
    return cast("Record", record)


async def jobs_of(store: schema.Keys, tr: Transaction, entries: Sequence[tuple[bytes, bytes]]) -> list[Record | None]:
    """The job of each entry; None if the entry is left over, because its job is gone or has another entry."""
    ids = [_id_of(store, *each) for each in entries]
    found = await tr.get_many(schema.JOB.key(store.space, each) for each in ids)
    return [await _job_of(store, tr, *each) for each in zip(entries, ids, found, strict=True)]


async def _job_of(
    store: schema.Keys, tr: Transaction, entry: tuple[bytes, bytes], job_id: str, stored: bytes | None
) -> Record | None:
    key, copy = entry
    if stored is None:
        is_copy = job_id and store.parse(key).kind is schema.WAITING
        return _filed_under(store, key, job_id, copy) if is_copy else None
    record = damage.load(stored, id=job_id)
    if store.entry(record) == key:
        return record
    if "damaged" not in record and record["state"] in FINISHED and store.list_of(key)[1] not in FINISHED:
        return None
    return None if await is_filed(store, tr, record) else _filed_under(store, key, job_id, stored)


async def is_filed(store: schema.Keys, tr: Transaction, record: Record) -> bool:
    """Whether a job has the entry that its fields name."""
    value = await tr.snapshot.get(key := store.entry(record))
    return value is not None and _id_of(store, key, value) in {record["id"], ""}


async def search(store: schema.Keys, tr: Transaction, job_id: str, spans: list[tuple[bytes, bytes]]) -> Record | None:
    """A job whose record does not lead to its entry, if that is in one of these lists."""
    for span in spans:
        for key, value in await tr.snapshot.get_range(*span, limit=SEARCHED):
            if _id_of(store, key, value) == job_id:
                return (await jobs_of(store, tr, [(key, value)]))[0]
    return None
