"""
Keeps tables whole during an import.

An import stays out of the tables that its target has: their indexes would not fit a mix of old and new records. Until
it has ended, the definitions of the tables that it writes name another key field, so that all clients refuse them.
"""

from __future__ import annotations

import asyncio
from itertools import batched
from typing import TYPE_CHECKING, Final

from kvorum.admin.table_guard import alone, table_cut_by
from kvorum.cli.subspaces import show_path
from kvorum.export.lines import LineError
from kvorum_client._transactions.overlay import DEFAULT_FAMILY
from kvorum_client.tables._stored import is_definition, possible_definitions
from kvorum_client.tuples import unpack

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.export.batches import Batch, Line
    from kvorum_client.database import AsyncDatabase

_KEY: Final = b'"key": "'
_BRINGING: Final = _KEY + b"(an import has not ended: delete the table and import it again) "
_CHANGING: Final = _KEY + b"(an import of changes has not ended: repeat it) "
_COMMIT_DEFINITIONS: Final = 100


class TableGuard:
    """Judges the batches of one import, in their order."""

    def __init__(self, prefix: bytes, family: str | None, *, replace: bool) -> None:
        """``prefix`` is that of the target, and ``family`` overrides those of the lines."""
        self._prefix, self._family, self._replace = prefix, family, replace
        self._around = possible_definitions(prefix)
        """The definitions of the tables that the target would lie within."""
        self._brought: dict[bytes, int] = {}
        """The definitions of the tables that the import itself brings, with their lines."""
        self._changed: set[bytes] = set()
        """The possible definitions of tables that get changes, until `marked` has looked them up."""
        self._final: dict[bytes, bytes | None] = {}
        """What `finish` makes of the marked definitions. None where there is no table."""

    def concerns(self, batch: Batch) -> bool:
        """Whether the batch may write into a table."""
        return bool(self._lines_to_ask(batch))

    def check_all(self, runner: asyncio.Runner, db: AsyncDatabase, batches: Iterator[Batch]) -> None:
        """Raise LineError if a batch of a file writes into a table of the target."""
        for batch in batches:
            runner.run(self._check(db, batch))

    def checked(self, runner: asyncio.Runner, db: AsyncDatabase, batches: Iterator[Batch]) -> Iterator[Batch]:
        """The batches of a pipe, each after the same check."""
        for batch in batches:
            runner.run(self._check(db, batch))
            yield batch

    def marked(self, runner: asyncio.Runner, db: AsyncDatabase, batches: Iterator[Batch]) -> Iterator[Batch]:
        """Checked batches, whose tables are marked. For a file, only the first batch needs the ``runner``."""
        for batch in batches:
            if self._changed:
                runner.run(self._mark_changed(db))
            yield batch._replace(lines=[*map(self._marked, batch.lines)])

    async def finish(self, db: AsyncDatabase) -> None:
        """Let programs use the tables."""
        await _store(db, {key: value for key, value in self._final.items() if value})

    def _marked(self, line: Line) -> Line:
        key, value = self._prefix + line[1], line[2]
        if (
            (key in self._final or is_definition(value))
            and self._is_default(line[4])
            and key in possible_definitions(key)
        ):
            self._final[key] = value if is_definition(value) else None
            if self._final[key]:
                return line[0], line[1], value.replace(_KEY, _CHANGING if line[6] else _BRINGING, 1), *line[3:]
        return line

    async def _mark_changed(self, db: AsyncDatabase) -> None:
        keys, self._changed = [*self._changed - self._final.keys()], set()
        for key, stored in zip(keys, await db.client.run(lambda tr: tr.snapshot.get_many(keys)), strict=True):
            self._final[key] = stored.replace(_CHANGING, _KEY, 1) if stored and is_definition(stored) else None
        await _store(db, {key: value.replace(_KEY, _CHANGING, 1) for key in keys if (value := self._final[key])})

    def _is_default(self, family: str | None) -> bool:
        return (self._family or family) in {None, "", DEFAULT_FAMILY}

    async def _check(self, db: AsyncDatabase, batch: Batch) -> None:
        lines = self._lines_to_ask(batch)
        found = await asyncio.gather(*(table_cut_by(db.client, alone(key)) for _, key in lines))
        for (number, _), table in zip(lines, found, strict=True):
            if table:
                msg = (
                    f"line {number}: its key belongs to the table {show_path(unpack(table))}, which exists "
                    "already. Its indexes would not fit a mix of old and new records. Import the whole table with "
                    "--replace or into another subspace, or delete it first"
                )
                raise LineError(msg)

    def _lines_to_ask(self, batch: Batch) -> list[tuple[int, bytes]]:
        """The number and the key of one line for each table that the target may have."""
        lines: dict[bytes, tuple[int, bytes]] = {}
        for number, rest, value, _, family, _, has_changes in batch.lines:
            if not self._is_default(family):
                continue
            key = self._prefix + rest
            for definition in possible_definitions(key):
                # --replace, and the changes since an export, leave a table whole if the target holds all of it.
                is_whole = (self._replace or has_changes) and definition not in self._around
                if not is_whole and self._brought.get(definition, number) >= number:
                    lines.setdefault(definition, (number, key))
                elif has_changes:
                    self._changed.add(definition)
            if is_definition(value):
                self._bring(key, number, is_change=has_changes)
        return [*lines.values()]

    def _bring(self, definition: bytes, number: int, *, is_change: bool) -> None:
        if not is_change and (first := self._brought.setdefault(definition, number)) != number:
            msg = f"line {number} brings the same table as line {first}: import only one export of it"
            raise LineError(msg)


async def _store(db: AsyncDatabase, definitions: dict[bytes, bytes]) -> None:
    for some in batched(definitions.items(), _COMMIT_DEFINITIONS, strict=False):
        await asyncio.gather(*(db.client.set(key, value) for key, value in some))
