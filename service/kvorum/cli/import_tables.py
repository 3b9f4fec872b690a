"""Keeps an import out of the tables that its target has: their indexes would not fit a mix of old and new records."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from kvorum.cli.subspaces import show_path
from kvorum.export.lines import LineError
from kvorum_client import PermissionDeniedError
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
        self._brought: set[bytes] = set()
        """The definitions of the tables that the import itself brings."""

    def concerns(self, batch: Batch) -> bool:
        """Whether the batch may write into a table."""
        return any(self._definitions(batch))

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
        lines: dict[bytes, int] = {}
        for definition, number in self._definitions(batch):
            lines.setdefault(definition, number)
        found = await asyncio.gather(*(_is_defined(db, definition) for definition in lines))
        for (definition, number), is_defined in zip(lines.items(), found, strict=True):
            if is_defined:
                msg = (
                    f"line {number}: its key belongs to the table {show_path(unpack(definition)[:-1])}, which exists "
                    "already. Its indexes would not fit a mix of old and new records. Import the whole table with "
                    "--replace or into another subspace, or delete it first"
                )
                raise LineError(msg)
        self._brought.update(self._prefix + key for _, key, value, *_ in batch.lines if is_definition(value))

    def _definitions(self, batch: Batch) -> Iterator[tuple[bytes, int]]:
        """Where a table would be defined, and the line that asks."""
        for number, key, _, _, family, _, has_changes in batch.lines:
            # The changes since an export leave a table whole, and only the default family has tables.
            if has_changes or (self._family or family or DEFAULT_FAMILY) != DEFAULT_FAMILY:
                continue
            for definition in possible_definitions(self._prefix + key):
                is_replaced = self._replace and definition.startswith(self._prefix)
                if not is_replaced and definition not in self._brought:
                    yield definition, number


async def _is_defined(db: AsyncDatabase, definition: bytes) -> bool:
    """As far as the user may read."""
    try:
        return is_definition(await db.client.get(definition))
    except PermissionDeniedError:
        return False
