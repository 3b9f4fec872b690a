"""``kvorum import``: writes the keys of an export, in commits of bounded size."""

from __future__ import annotations

import asyncio
import contextlib
import math
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple, cast

import typer

from kvorum.cli.declare import command
from kvorum.cli.import_tables import TableGuard
from kvorum.cli.output import fail, note, usage_error
from kvorum.cli.progress import progress
from kvorum.cli.subspaces import HERE, SUBSPACE_HELP, path_of, show_path
from kvorum.cli.target import OUTPUT, Target, target_from, url_option
from kvorum.cli.transfers import PIPE, URL_HELP, opened, span_of
from kvorum.config.text import is_unexpanded
from kvorum.export.batches import Batch, Spool, batches_of
from kvorum.export.lines import TTL_S_MAX, LineError, Reader
from kvorum_client import InvalidRequestError, TooLargeError, UnavailableError
from kvorum_client._api.inspection import Inspector
from kvorum_client._api.past import UNKNOWN
from kvorum_client._sharing.relative_paths import holds_database
from kvorum_client.database.values.codecs import codec_named
from kvorum_client.subspace import Subspace

if TYPE_CHECKING:
    import io
    from collections.abc import Callable, Coroutine, Iterator

    from kvorum_client.database import AsyncDatabase

TTL_S_MIN: Final = 0.1
LATE_S: Final = 1.0
"""A TTL starts when its commit arrives. A commit that has taken longer is repeated, with the time that is left."""


@command("import", target_from(url_option(URL_HELP, required=True), OUTPUT))
def import_keys(
    target: Target,
    file: Annotated[str, typer.Argument(help="The export to read, or - for standard input.")],
    subspace: Annotated[
        str,
        typer.Option(
            "--subspace",
            help=f"Import into this subspace. {SUBSPACE_HELP} {HERE} is that path itself.",
        ),
    ] = "",
    family: Annotated[
        str | None, typer.Option("--family", "-f", help="The column family. Default: the family of the export.")
    ] = None,
    replace: Annotated[bool, typer.Option("--replace", help="First delete all keys of the subspace.")] = False,
    keep_expired: Annotated[
        bool,
        typer.Option(
            "--keep-expired",
            help=(
                "Give each key the TTL that it had left at the export. By default, the time since the "
                "export is subtracted."
            ),
        ),
    ] = False,
    persist: Annotated[bool, typer.Option("--persist", help="Write all keys without a TTL.")] = False,
) -> None:
    """
    Write the keys of an export into a subspace.

    The import checks the whole file before it writes, also against the target's limits. An error names the bad line.
    Standard input and pipes are written as they are read, and can't have --replace.

    The import refuses a target above the subspace that was exported, and values that the URL's codec cannot read. With
    --replace, it also refuses a file without keys, and data that would exceed the target's quota. Without it, the
    import refuses to write into a table that the target has already, also when you repeat an interrupted import.
    """
    if subspace not in {"", HERE}:
        _must_be_names(subspace)
    Import(target, file, subspace, family, keep_expired=keep_expired, persist=persist).run(replace=replace)


def _must_be_names(subspace: str) -> None:
    """The keys would land in a subspace such as ``$APP`` or ``..``, which a URL refuses too."""
    if not path_of(subspace):
        usage_error(f"--subspace {subspace} has no name. Write one, or leave the option out")
    for name in path_of(subspace):
        if isinstance(name, str) and (name in {".", ".."} or is_unexpanded(name)):
            usage_error(
                f"--subspace would make a subspace named {name!r}. Write names such as shop/eu, or {HERE} alone for "
                "the path of the URL. If you mean this name, write it with escapes in the path of a cluster's URL"
            )


class _Write(NamedTuple):
    line: int
    key: bytes
    """Without the prefix of the target."""
    value: bytes
    ttl_s: float | None
    """0 deletes the key."""
    family: str | None
    made_s: float
    """The time from which ``ttl_s`` counts."""

    def left_s(self) -> float | None:
        """The TTL for a commit that is sent now."""
        return self.ttl_s and max(self.ttl_s - max(0, time.time() - self.made_s), TTL_S_MIN)


def _size(write: _Write) -> int:
    return len(write.key) + len(write.value)


_MEASURES: Final[tuple[Callable[[_Write], float], ...]] = (
    lambda write: len(write.key),
    lambda write: -len(write.key),
    lambda write: len(write.value),
    _size,
    lambda write: write.ttl_s or 0,
    lambda write: -(write.ttl_s or math.inf),
)
"""What a cluster limits of one write."""


class _Demands:
    """What a file asks of its target: one that takes the extreme writes and the largest commit takes all."""

    def __init__(self) -> None:
        self.extremes: dict[str | None, list[_Write]] = {}
        """By family, the greatest by each of `_MEASURES`."""
        self.largest: list[_Write] = []
        self._largest_bytes = self.bytes = 0
        self.may_write_tables = False

    def add(self, commit: list[_Write]) -> None:
        for family in {write.family for write in commit}:
            writes = [*self.extremes.get(family, ()), *(write for write in commit if write.family == family)]
            self.extremes[family] = [max(writes, key=measure) for measure in _MEASURES]
        size = sum(map(_size, commit))
        self.bytes += size
        if size > self._largest_bytes:
            self.largest, self._largest_bytes = commit, size


def _must_not_be_above(target: str, origins: set[str], *, replace: bool) -> None:
    """Whoever forgets the subspace in the URL would overwrite or delete the keys of other applications."""
    for origin in sorted(origins - {target}):
        if not target or origin.startswith(f"{target}/"):
            place = target or "the database"
            harm = f"--replace would delete all of {place}" if replace else f"its keys would land at the top of {place}"
            or_else = "leave --replace out" if replace else f"write --subspace {HERE} to put them there"
            usage_error(
                f"this is an export of {origin}, and {harm}: name the subspace in the URL or with --subspace, "
                f"or {or_else}"
            )


async def _must_have_room(db: AsyncDatabase, size: int) -> None:
    """Deleted keys keep their space for as long as history has them, so a full store would stay without either."""
    for endpoint in db.client.endpoints:
        with contextlib.suppress(UnavailableError):
            _, overview = await Inspector(db.client).overview(endpoint)
            if (quota := overview.get("quota_bytes")) and overview["bytes"] + size > quota:
                fail(
                    f"the store has {overview['bytes']:,} bytes, and {size:,} more may not fit into its quota of "
                    f"{quota:,}; nothing was deleted. Raise the quota, or leave --replace out"
                )


@contextlib.contextmanager
def _meanwhile(runner: asyncio.Runner, commit: Coroutine[object, None, None]) -> Iterator[None]:
    """
    Run a commit during a block, and wait for it. Only an interrupt cancels it.

    The loop moves to a thread, because the block does not yield to it.
    """
    loop = runner.get_loop()
    task = loop.create_task(commit)
    runner.run(asyncio.sleep(0))  # sends the request: beside a busy block, the thread would wait for the GIL first
    with ThreadPoolExecutor(1) as thread:
        try:
            done = thread.submit(loop.run_until_complete, task)
            try:
                yield
            except Exception, SystemExit:
                done.result()
                raise
            done.result()
        finally:
            loop.call_soon_threadsafe(task.cancel)


class Import:
    """One import, with the counts of what it has done."""

    def __init__(
        self, target: Target, file: str, subspace: str, family: str | None, *, keep_expired: bool, persist: bool
    ) -> None:
        assert target.address is not None
        self._target, self._values = target, target.address.values
        try:
            codec_named(self._values)
        except (ValueError, ImportError) as problem:
            usage_error(str(problem))
        self._file = file
        self._name = "standard input" if file == PIPE else file
        self._subspace = subspace
        path = (*target.address.path, *path_of(subspace))
        self._path, self._prefix = show_path(path), Subspace(path).prefix
        is_new = not target.address.endpoints and not holds_database(target.address.directory)
        self._may_move_up = subspace == HERE or is_new
        """A new directory has no other application, and its URL has no place for a subspace."""
        self._family = family
        self._keep_expired = keep_expired
        self._persist = persist
        self._written = self._expired = self._unknown = 0
        self._starts: dict[float | None, float] = {}
        """By the time of an export, the one moment from which all its TTLs count."""
        self._to_clear: set[str | None] = set()
        """Families that are cleared in the first commit: a cluster that takes no writes keeps its keys."""
        self._cleared = ""

    def run(self, *, replace: bool) -> None:
        """Check a file whole, then write it; a pipe is checked as it comes."""
        if self._file == PIPE and sys.stdin.isatty():
            usage_error("standard input is a terminal; pipe an export into it, or name a file")
        is_file = self._file != PIPE and (Path(self._file).is_file() or not Path(self._file).exists())
        if replace and not is_file:
            usage_error("--replace needs a file, which is checked before anything is deleted")
        try:
            with contextlib.closing(Spool()) as spool:
                self._check_and_write(spool if is_file else None, replace=replace)
        except LineError as problem:
            fail(f"{self._name}: {problem}; {self._cleared}{self._written:,} keys were imported")
        except SystemExit:
            if self._written or self._cleared:
                note(f"{self._cleared}{self._written:,} keys were imported; repeat that, for tables with --replace")
            raise
        if self._unknown:
            note(f'{self._unknown:,} keys with "ttl":null stay for ever; they may have had a lease or a time to live')
        ran_out = f"; {self._expired:,} had run out (see --keep-expired and --persist)" if self._expired else ""
        counts = {"imported": self._written, "expired": self._expired}
        self._target.print(f"imported {self._written:,} keys{ran_out}", counts)

    def _check_and_write(self, spool: Spool | None, *, replace: bool) -> None:
        """A pipe has no ``spool``."""
        demands, tables = _Demands(), TableGuard(self._prefix, self._family, replace=replace)
        size, families, origins = (
            self._check(demands, spool, tables, replace=replace) if spool else (None, set(), set())
        )
        if replace and not families:
            fail(f"{self._name} holds no keys, so --replace would only delete; check the subspace of the export")
        with opened(self._target, self._subspace) as (runner, db, _):
            self._check_origins(origins, replace=replace)
            if replace:
                self._to_clear = families
                runner.run(_must_have_room(db, demands.bytes))
            runner.run(self._rehearse(db, demands))
            if demands.may_write_tables:
                tables.check_all(runner, db, self._batches(spool, replace=replace))
            batches = self._batches(spool, replace=replace)
            batches = batches if spool else tables.checked(runner, db, batches)
            self._write(runner, db, tables.marked(runner, db, batches), size)
            runner.run(tables.finish(db))

    def _batches(self, spool: Spool | None, *, replace: bool) -> Iterator[Batch]:
        return (spool.batches() if spool else None) or self._parsed(replace=replace)

    def _check_origins(self, origins: set[str], *, replace: bool) -> None:
        if replace or not self._may_move_up:
            _must_not_be_above(self._path, origins, replace=replace)

    def _open(self) -> io.BufferedReader:
        return cast("io.BufferedReader", sys.stdin.buffer) if self._file == PIPE else Path(self._file).open("rb")

    def _check(
        self, demands: _Demands, spool: Spool, tables: TableGuard, *, replace: bool
    ) -> tuple[int, set[str | None], set[str]]:
        """Characters of the file, the families that it writes to, and the subspaces that it was taken from."""
        families: set[str | None] = set()
        with self._open() as file, progress("checking", Path(self._file).stat().st_size) as advanced:
            reader = Reader(file, self._values, self._path)
            for batch in batches_of(reader):
                families.update(self._family or family for _, _, _, _, family, _, _ in batch.lines)
                demands.add(self._writes(batch))
                demands.may_write_tables |= tables.concerns(batch)
                spool.add(batch)
                advanced(batch.characters)
        if replace and reader.has_changes:
            usage_error(f"{self._name} holds changes to an earlier export, whose keys --replace would delete")
        return reader.characters, families, reader.subspaces

    def _parsed(self, *, replace: bool) -> Iterator[Batch]:
        """The batches of a pipe, or of a file that did not fit into the spool."""
        with self._open() as file:
            reader = Reader(file, self._values, self._path)
            for batch in batches_of(reader):
                self._check_origins(reader.subspaces, replace=replace)
                yield batch

    def _write(self, runner: asyncio.Runner, db: AsyncDatabase, batches: Iterator[Batch], size: int | None) -> None:
        """One commit at a time, so the last line of a key wins. A file's next batch is prepared meanwhile."""
        self._expired = self._unknown = 0
        self._starts.clear()
        commits = ((self._writes(batch), batch.characters) for batch in batches)
        with progress("importing", size) as advanced:
            following = next(commits, None)
            while following is not None:
                writes, characters = following
                if size is None:  # without an export's first line, a pipe's TTLs are as old as their lines
                    self._starts.pop(None, None)
                with contextlib.ExitStack() as under_way:
                    if writes and size is None:  # a pipe may stall, and a failed commit must end the import at once
                        runner.run(self._commit_in_time(db, writes))
                    elif writes:
                        under_way.enter_context(_meanwhile(runner, self._commit_in_time(db, writes)))
                    following = next(commits, None)
                advanced(characters, self._written)
        if self._to_clear:
            runner.run(self._commit(db, []))

    def _writes(self, batch: Batch) -> list[_Write]:
        """What a batch writes at this moment, with what is left of its times to live."""
        writes: list[_Write] = []
        now_s = time.time()
        for number, key, value, ttl_s, family, time_s, has_changes in batch.lines:
            left_s: float | None = None
            if ttl_s is None:
                left_s = 0
            elif self._persist or ttl_s in (math.inf, UNKNOWN):
                self._unknown += ttl_s == UNKNOWN and not self._persist
            elif (left_s := self._left_of(ttl_s, time_s, now_s)) < TTL_S_MIN:
                self._expired += 1
                if not has_changes:
                    continue
                left_s = 0  # or the value of the earlier export would stay
            writes.append(_Write(number, key, value, left_s, self._family or family, now_s))
        return writes

    def _left_of(self, ttl_s: float, time_s: float | None, now_s: float) -> float:
        start_s = now_s if self._keep_expired or time_s is None else min(time_s, now_s)
        return min(ttl_s - (now_s - self._starts.setdefault(time_s, start_s)), TTL_S_MAX)

    async def _commit_in_time(self, db: AsyncDatabase, writes: list[_Write]) -> None:
        """So keys that had one end keep it, also across a failover between their commits."""
        began_s = time.time()
        await self._commit(db, writes)
        if time.time() - began_s > LATE_S and any(write.ttl_s for write in writes):
            written = self._written
            await self._commit(db, writes)
            self._written = written

    async def _rehearse(self, db: AsyncDatabase, demands: _Demands) -> None:
        """Have a node judge what is most likely to be above its limits, without writing it."""
        for write in sorted({write for writes in demands.extremes.values() for write in writes}):
            await self._commit(db, [write], dry=True)
        if demands.largest:
            await self._commit(db, demands.largest, dry=True)

    async def _commit(self, db: AsyncDatabase, writes: list[_Write], *, dry: bool = False) -> None:
        """What the cluster refuses for its size or content is halved, until it passes or one line is left."""
        try:
            transaction = db.client.transaction()
            for family in () if dry else self._to_clear:
                transaction.clear_range(*span_of(db.space), family=family)
            for write in writes:
                if write.ttl_s == 0:
                    transaction.delete(db.space.prefix + write.key, family=write.family)
                else:
                    transaction.set(db.space.prefix + write.key, write.value, ttl_s=write.left_s(), family=write.family)
            await (Inspector(db.client).judge(transaction) if dry else transaction.commit())
        except (InvalidRequestError, TooLargeError) as problem:
            if not writes:
                raise
            if len(writes) == 1:
                msg = f"line {writes[0].line}: {problem}"
                raise LineError(msg) from None
        else:
            if self._to_clear and not dry:
                self._to_clear, self._cleared = set(), "the old keys are deleted, and "
            self._written += 0 if dry else len(writes)
            return
        await self._commit(db, writes[: len(writes) // 2], dry=dry)
        await self._commit(db, writes[len(writes) // 2 :], dry=dry)
