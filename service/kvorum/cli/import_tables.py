"""Keeps an import out of the tables that its target has: their indexes would not fit a mix of old and new records."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from kvorum.admin.table_guard import alone, table_cut_by
from kvorum.cli.subspaces import show_path
from kvorum.export.lines import LineError
from kvorum_client._transactions.overlay import DEFAULT_FAMILY
from kvorum_client.tables._stored import is_definition, possible_definitions
from kvorum_client.tuples import unpack

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.export.batches import Batch
    from kvorum_client.database import AsyncDatabase


class TableGuard:
    """Judges the batches of one import, in their order."""

    def __init__(self, prefix: bytes, family: str | None, *, replace: bool) -> None:
        """``prefix`` is that of the target, and ``family`` overrides those of the lines."""
        self._prefix, self._family, self._replace = prefix, family, replace
        self._around = possible_definitions(prefix)
        """The definitions of the tables that the target would lie within."""
        self._brought: dict[bytes, int] = {}
        """The definitions of the tables that the import itself brings, with their lines."""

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
            if (self._family or family) not in {None, "", DEFAULT_FAMILY}:
                continue
            key = self._prefix + rest
            for definition in possible_definitions(key):
                # --replace, and the changes since an export, leave a table whole if the target holds all of it.
                is_whole = (self._replace or has_changes) and definition not in self._around
                if not is_whole and self._brought.get(definition, number) >= number:
                    lines.setdefault(definition, (number, key))
            if is_definition(value):
                self._bring(key, number, is_change=has_changes)
        return [*lines.values()]

    def _bring(self, definition: bytes, number: int, *, is_change: bool) -> None:
        if not is_change and (first := self._brought.setdefault(definition, number)) != number:
            msg = f"line {number} brings the same table as line {first}: import only one export of it"
            raise LineError(msg)
