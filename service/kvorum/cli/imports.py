"""``kvorum import``: writes the keys of an export, in commits of bounded size."""

from __future__ import annotations

import math
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from kvorum.cli.export_lines import TTL_S_MAX, LineError, Reader
from kvorum.cli.exports import PIPE, opened, span_of
from kvorum.cli.output import OutputFormat, fail, note, print_json, usage_error
from kvorum.cli.progress import progress
from kvorum_client import InvalidRequestError, TooLargeError

if TYPE_CHECKING:
    import io
    from collections.abc import Iterator

    from kvorum_client.database import AsyncDatabase

COMMIT_KEYS: Final = 1000
COMMIT_BYTES: Final = 512 * 1024
"""Small enough that the calls of programs hardly wait for one."""

TTL_S_MIN: Final = 0.1

_Write = tuple[int, bytes, bytes, float | None, str | None]
"""Line, key, value, time to live, family."""


def _must_not_be_above(target: str, origins: set[str]) -> None:
    """Whoever forgets the subspace in the URL would delete the keys of all other applications."""
    for origin in sorted(origins - {target}):
        if not target or origin.startswith(f"{target}/"):
            usage_error(
                f"this is an export of {origin}, and --replace would delete all of {target or 'the database'}: "
                "name the subspace in the URL or with --subspace, or leave --replace out"
            )


class Import:
    """See the module text."""

    def __init__(
        self, file: str, url: str, subspace: str, family: str | None, *, keep_expired: bool, persist: bool
    ) -> None:
        self._file = file
        self._name = "standard input" if file == PIPE else file
        self._url = url
        self._subspace = subspace
        self._family = family
        self._keep_expired = keep_expired
        self._persist = persist
        self._written = self._expired = 0
        self._to_clear: set[str | None] = set()
        """Families that are cleared in the first commit: a cluster that takes no writes keeps its keys."""
        self._cleared = ""

    def run(self, output: OutputFormat, *, replace: bool) -> None:
        """Check a file whole, then write it; a pipe is checked as it comes."""
        if self._file == PIPE and sys.stdin.isatty():
            usage_error("standard input is a terminal; pipe an export into it, or name a file")
        is_file = self._file != PIPE and (Path(self._file).is_file() or not Path(self._file).exists())
        if replace and not is_file:
            usage_error("--replace needs a file, which is checked before anything is deleted")
        try:
            size, families, origins = self._check() if is_file else (None, set(), set())
            if replace and not families:
                fail(f"{self._name} holds no keys, so --replace would only delete; check the subspace of the export")
            with opened(self._url, self._subspace, must_exist=False) as (runner, db, target):
                if replace:
                    _must_not_be_above(target, origins)
                    self._to_clear = families
                with self._open() as file, progress("importing", size) as advanced:
                    reader, done = Reader(file), 0
                    for writes in self._commits(reader, db.space.prefix):
                        runner.run(self._commit(db, writes))
                        advanced(reader.characters - done, self._written)
                        done = reader.characters
                if self._to_clear:
                    runner.run(self._commit(db, []))
        except LineError as problem:
            fail(f"{self._name}: {problem}; {self._cleared}{self._written:,} keys were imported")
        except SystemExit:
            if self._written or self._cleared:
                note(f"{self._cleared}{self._written:,} keys were imported; the import can be repeated")
            raise
        if output is OutputFormat.JSON:
            print_json({"imported": self._written, "expired": self._expired})
        else:
            ran_out = f"; {self._expired:,} had run out (see --keep-expired and --persist)" if self._expired else ""
            print(f"imported {self._written:,} keys{ran_out}")

    def _open(self) -> io.BufferedReader:
        return cast("io.BufferedReader", sys.stdin.buffer) if self._file == PIPE else Path(self._file).open("rb")

    def _check(self) -> tuple[int, set[str | None], set[str]]:
        """Characters of the file, the families that it writes to, and the subspaces that it was taken from."""
        families: set[str | None] = set()
        with self._open() as file, progress("checking", Path(self._file).stat().st_size) as advanced:
            reader, done = Reader(file), 0
            for number, _ in enumerate(reader):
                families.add(self._family or reader.family)
                if not number % COMMIT_KEYS:
                    advanced(reader.characters - done)
                    done = reader.characters
        return reader.characters, families, reader.subspaces

    def _commits(self, reader: Reader, prefix: bytes) -> Iterator[list[_Write]]:
        writes: list[_Write] = []
        size = 0
        for key, value, ttl_s in reader:
            if self._persist or ttl_s == math.inf:
                left_s = None
            else:
                passed_s = 0.0 if self._keep_expired or reader.time_s is None else max(0, time.time() - reader.time_s)
                left_s = min(cast("float", ttl_s) - passed_s, TTL_S_MAX)
                if left_s < TTL_S_MIN:
                    self._expired += 1
                    continue
            writes.append((reader.number, prefix + key, value, left_s, self._family or reader.family))
            size += len(prefix) + len(key) + len(value)
            if len(writes) == COMMIT_KEYS or size >= COMMIT_BYTES:
                yield writes
                writes, size = [], 0
        if writes:
            yield writes

    async def _commit(self, db: AsyncDatabase, writes: list[_Write]) -> None:
        """What the cluster refuses for its size or content is halved, until it passes or one line is left."""
        try:
            async with db.client.transaction() as transaction:
                for family in self._to_clear:
                    transaction.clear_range(*span_of(db.space), family=family)
                for _, key, value, ttl_s, family in writes:
                    transaction.set(key, value, ttl_s=ttl_s, family=family)
        except (InvalidRequestError, TooLargeError) as problem:
            if not writes:
                raise
            if len(writes) == 1:
                msg = f"line {writes[0][0]}: {problem}"
                raise LineError(msg) from None
        else:
            if self._to_clear:
                self._to_clear, self._cleared = set(), "the old keys are deleted, and "
            self._written += len(writes)
            return
        await self._commit(db, writes[: len(writes) // 2])
        await self._commit(db, writes[len(writes) // 2 :])
