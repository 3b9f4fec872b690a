"""``kvorum export``: the keys of a subspace from a cluster, a directory, history or a backup."""

from __future__ import annotations

import asyncio
import contextlib
import math
import sys
import tempfile
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from kvorum.backup.folders import Directory
from kvorum.cli.encryption import tls, using
from kvorum.cli.export_lines import first_line, last_line, line_of
from kvorum.cli.notation import show_key
from kvorum.cli.output import client_errors, fail, note, say_waiting, usage_error
from kvorum.cli.progress import progress
from kvorum.cli.snapshot_output import one_line_if_it_fails
from kvorum.cli.snapshot_save import must_be_writable
from kvorum.core.limits import KEY_BYTES_MAX
from kvorum_client import TransactionTooOldError
from kvorum_client.database.aio import open_database
from kvorum_client.database.url import parse
from kvorum_client.past import Past, Row
from kvorum_client.subspace import BEHIND_ALL, Subspace

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Iterator

    from kvorum.backup.source import Backup
    from kvorum_client.database import AsyncDatabase

T = TypeVar("T")

PIPE: Final = "-"


def path_of(subspace: str) -> tuple[str, ...]:
    """The parts of ``shop/eu``."""
    return tuple(part for part in subspace.split("/") if part)


def span_of(space: Subspace) -> tuple[bytes, bytes]:
    """All keys of a subspace; without a prefix also those that are no tuples."""
    return space.prefix, space.prefix + BEHIND_ALL if space.prefix else b"\xff" * KEY_BYTES_MAX


@contextlib.contextmanager
def opened(url: str, subspace: str, *, must_exist: bool) -> Iterator[tuple[asyncio.Runner, AsyncDatabase, str]]:
    """The database of a URL, what runs its calls, and its whole subspace; a client's error ends the command."""
    try:
        address = parse(url)
    except ValueError as problem:
        usage_error(str(problem))
    if must_exist and address.directory is not None and not (Path(address.directory) / "node_0").is_dir():
        fail(f"there is no database in {address.directory}")
    with using(address):
        address = replace(address, tls=tls(), values="bytes", own=False, path=(*address.path, *path_of(subspace)))
    with client_errors(), asyncio.Runner() as runner:
        db = open_database(address, on_wait=say_waiting)
        try:
            yield runner, db, "/".join(map(str, address.path))
        finally:
            runner.run(db.close())


def _steps(runner: asyncio.Runner, items: AsyncIterator[T]) -> Iterator[T]:
    async def following() -> T | None:
        return await anext(items, None)

    while (item := runner.run(following())) is not None:
        yield item


class Export:
    """See the module text."""

    def __init__(self, file: str, subspace: str, family: str | None, *, force: bool) -> None:
        self._file = file
        self._subspace = subspace
        self._family = family
        self._force = force
        if file != PIPE:
            must_be_writable(Path(file), force=force, or_else="")

    def from_url(self, url: str, version: int | None) -> None:
        """At a version, or the newest."""
        with opened(url, self._subspace, must_exist=True) as (runner, db, subspace):
            newest = runner.run(db.client.get_read_version(consistency="read_index"))
            if version is not None and version > newest:
                fail(f"there is no version {version} yet: the newest is {newest}")
            version = newest if version is None else version
            past, begun = Past(db.client, *span_of(db.space), self._family, version), time.time()
            pages = ((page, time.time() - begun) for page in _steps(runner, past.pages()))
            try:
                self._write(first_line(subspace, self._family, version, begun), db.space, pages, version)
            except TransactionTooOldError:
                fail(
                    f"history does not reach back to version {version} any more. Export from a backup: "
                    "kvorum export FILE --backup SOURCE --subspace NAME"
                )
        if past.unknown:
            note(
                f"{past.unknown:,} of them have been deleted since, and the node cannot tell whether they had a lease "
                'or a time to live. Their lines end with "ttl":null, and an import keeps them for ever: take out those '
                "that must not stay, or export from a backup"
            )

    def from_backup(self, backup: Backup, scratch: Path | None) -> None:
        """As it was saved."""
        from kvorum.app.backup_rows import unpacked

        space = Subspace(path_of(self._subspace))
        with (
            one_line_if_it_fails(),
            tempfile.TemporaryDirectory(prefix="kvorum-export-", dir=scratch) as directory,
            contextlib.ExitStack() as stack,
        ):
            with progress("unpacking", backup.size) as advanced, contextlib.closing(backup.chunks(advanced)) as chunks:
                store = stack.enter_context(unpacked(chunks, Path(directory)))
            saved = store.manifest
            first = first_line("/".join(path_of(self._subspace)), self._family, saved.index, saved.time_ms / 1000)
            family = b"" if self._family in {None, "default"} else str(self._family).encode()
            pages = (([Row(*row) for row in page], 0.0) for page in store.pages(family, *span_of(space)))
            self._write(first, space, pages, saved.index)

    def _write(self, first: bytes, space: Subspace, pages: Iterable[tuple[list[Row], float]], version: int) -> None:
        """``pages``: each with the seconds between the time in the first line and that of its times to live."""
        keys = leased = 0

        def pieces() -> Iterator[bytes]:
            nonlocal keys, leased
            with progress("exporting") as advanced:
                yield first
                for page, late_s in pages:
                    lines = [
                        line_of(key[len(space.prefix) :], value, ttl_s + late_s if ttl_s > 0 else ttl_s)
                        for key, value, ttl_s in page
                        if ttl_s is not None
                    ]
                    keys, leased = keys + len(lines), leased + len(page) - len(lines)
                    yield (piece := b"".join(lines))
                    advanced(len(piece), keys)
                yield last_line(keys)

        if self._file == PIPE:
            sys.stdout.buffer.writelines(pieces())
        else:
            with one_line_if_it_fails():
                Directory(Path(self._file).parent).write(Path(self._file).name, pieces(), replace=self._force)
        left_out = f"; {leased:,} that belong to leases were left out" if leased else ""
        note(f"exported {keys:,} keys of version {version}{left_out}")

    def list_versions(self, url: str) -> None:
        """Print a line for each commit, oldest first, with the version that has the keys as they were before it."""
        with opened(url, self._subspace, must_exist=True) as (runner, db, _):
            runner.run(self._list(db))

    async def _list(self, db: AsyncDatabase) -> None:
        newest = await db.client.get_read_version(consistency="read_index")
        oldest = (await db.client.status()).low_watermark
        version, first, counts = math.inf, b"", Counter[str]()

        def show() -> None:
            try:
                key = show_key(db.space.unpack(first))
            except ValueError:
                key = "" if first.startswith(db.space.prefix + b"\x00") or "clear" in counts else repr(first)
            if counts:
                did = ", ".join(f"{n} {kind}" for kind, n in counts.items())
                print(f"--version {version - 1}\tbefore a commit with {did}" + (f"; first key: {key}" if key else ""))

        async for event in Past(db.client, *span_of(db.space), self._family, oldest).events(newest):
            if event.version != version:
                show()
                version, first, counts = event.version, event.key, Counter()
            counts["expired" if event.expired else event.type] += 1
        show()
        print(f"--version {newest}\tnow")
