"""The feed of a table's records."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.interrupts import pass_on
from kvorum_client._base.outage import Outage
from kvorum_client.database import AsyncCommits, Change, KvorumError
from kvorum_client.tables._stored import key_of

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from kvorum_client import KvorumClient
    from kvorum_client.database import AsyncDatabase, Commit
    from kvorum_client.database.watches.commit_reader import CommitReader
    from kvorum_client.tables._reading import Reading
    from kvorum_client.tables._stored import Place

_WAY_OUT: Final = "The feed keeps this version: afterwards pass after=None, or else skip_unreadable=True"
_log: Final = logging.getLogger("kvorum")


class RecordCommits[R](AsyncCommits[R | None]):
    """A feed whose keys are those of records, and whose values are records."""

    def __init__(self, db: AsyncDatabase, place: Place, reading: Reading[R], after: str | None, *, skips: bool) -> None:
        super().__init__(db, (place.name, "record"), None, after)
        self._client, self._place, self._records, self._skips = db.client, place, reading, skips
        self._is_declared = False

    def _read_steps(self) -> Coroutine[Any, Any, None]:
        return self._reader.read() if self._is_declared else _read_declared(self._client, self._place, self._reader)

    def _take(self) -> Commit[R | None]:
        self._is_declared = True
        return super()._take()

    def _change(self, event: Any) -> Change[R | None]:
        key, record = event.key[len(self._place.records) :], None
        try:
            record = None if event.value is None else self._records.record(key, event.value)
        except ValueError as error:
            pass_on(error)
            if not self._skips:
                problem = self._place.unreadable(key, error)
                problem.args = (f"{problem}. {_WAY_OUT}",)
                raise problem from None
            _log.warning("a feed deletes a record from its copy: %s", self._place.unreadable(key, error))
        return Change(key_of(key), record, bool(event.expired))


async def _read_declared(client: KvorumClient, place: Place, reader: CommitReader) -> None:
    """The first read. The feed of a table that is not there would tell the program to empty its copy."""
    outage, defined = Outage(client, "the feed of the table %r waits: %s", place.name), None
    while defined is None:
        try:
            defined = place.defined(await client.get(place.definition, consistency="read_index"))
        except KvorumError as problem:
            if not outage.waits_out(problem):
                raise
            await asyncio.sleep(outage.pause_s(problem))
    await reader.read()
