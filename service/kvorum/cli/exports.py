"""``kvorum export``: the keys of a subspace from a cluster, a directory, history or a backup."""

from __future__ import annotations

import asyncio
import contextlib
import math
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from kvorum.backup.folders import Directory
from kvorum.cli.declare import command
from kvorum.cli.notation import show_key
from kvorum.cli.output import fail, note, usage_error, write_bytes
from kvorum.cli.progress import progress
from kvorum.cli.snapshot_output import one_line_if_it_fails
from kvorum.cli.snapshot_save import CloudCredentials, must_be_writable
from kvorum.cli.snapshots import At, AtVersion, Identities, NoArchive, found, moment_of, reading
from kvorum.cli.subspaces import SUBSPACE_HELP, path_of, show_path
from kvorum.cli.target import Target, target_from, url_option
from kvorum.cli.transfers import PIPE, URL_HELP, opened, span_of
from kvorum.config.moment import show_time
from kvorum.export.lines import LineError, Reader, first_line, last_line, line_of
from kvorum_client import TransactionTooOldError
from kvorum_client._api.past import Past, Row
from kvorum_client.subspace import Subspace

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Iterator

    from kvorum.backup.source import Backup
    from kvorum_client.database import AsyncDatabase


FromBackup = Annotated[
    str | None,
    typer.Option(
        "--backup",
        metavar="SOURCE",
        help="Export from this backup instead of --url. Name the backup as for snapshot restore.",
    ),
]
OnlySubspace = Annotated[str, typer.Option("--subspace", help=f"Export only this subspace. {SUBSPACE_HELP}")]
AsOf = Annotated[
    int | None,
    typer.Option(
        "--version",
        min=0,
        help="Export the keys as they were at this version. The version must still be in the history.",
    ),
]
ChangesSince = Annotated[
    Path | None,
    typer.Option("--changes-since", help="Export only what has changed since the export in this file."),
]


@command("export", target_from(url_option(URL_HELP)))
def export(
    target: Target,
    file: Annotated[str, typer.Argument(help="The file to write, or - for standard output.")] = "-",
    backup: FromBackup = None,
    subspace: OnlySubspace = "",
    version: AsOf = None,
    list_versions: Annotated[
        bool,
        typer.Option(
            "--list-versions", help="List the commits to these keys that are still in the history, and export nothing."
        ),
    ] = False,
    changes_since: ChangesSince = None,
    family: Annotated[
        str | None, typer.Option("--family", "-f", help="The column family. Default: the default family.")
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Overwrite the file if it exists.")] = False,
    scratch: Annotated[
        Path | None,
        typer.Option(
            "--scratch", help="The directory in which a backup is unpacked. Default: the temporary directory."
        ),
    ] = None,
    identity: Identities = None,
    cloud_credentials: CloudCredentials = False,
    at: At = None,
    at_version: AtVersion = None,
    no_archive: NoArchive = False,
) -> None:
    """Write the keys of a subspace as JSON Lines, with their TTLs. All keys are read at the same version."""
    if (target.address is None) == (backup is None):
        usage_error("give either --url or --backup")
    moment = moment_of(at, at_version, no_archive)
    if backup is None and (moment is not None or no_archive):
        usage_error("--at, --at-version and --no-archive need --backup")
    work = Export(file, subspace, family, force=force)
    target.must_exist()
    if backup is not None:
        if version is not None or list_versions or changes_since:
            usage_error(
                "--version, --list-versions and --changes-since need --url; a backup takes --at or --at-version"
            )
        work.from_backup(
            found(backup, identity, cloud=cloud_credentials, moment=moment, replay=not no_archive), scratch
        )
    elif list_versions:
        work.list_versions(target)
    else:
        work.from_url(target, version, changes_since)


def _steps[T](runner: asyncio.Runner, items: AsyncIterator[T]) -> Iterator[T]:
    async def following() -> T | None:
        return await anext(items, None)

    while (item := runner.run(following())) is not None:
        yield item


def _name_of(key: bytes, space: Subspace) -> str:
    try:
        return show_key(space.unpack(key))
    except ValueError:
        return repr(key)


class Export:
    """One export, to a file or to standard output."""

    def __init__(self, file: str, subspace: str, family: str | None, *, force: bool) -> None:
        self._file = file
        self._subspace = subspace
        self._family = family
        self._force = force
        if file != PIPE:
            must_be_writable(Path(file), force=force, or_else="")

    def from_url(self, target: Target, version: int | None, earlier: Path | None) -> None:
        """At a version, or the newest; all keys, or those that differ from an earlier export."""
        with opened(target, self._subspace) as (runner, db, subspace):
            newest = runner.run(db.client.get_read_version(consistency="read_index"))
            if version is not None and version > newest:
                fail(f"there is no version {version} yet: the newest is {newest}")
            version = newest if version is None else version
            past, begun = Past(db.client, *span_of(db.space), self._family, version), time.time()
            since, keys = (None, []) if earlier is None else self._changed(runner, db, subspace, earlier, version)
            rows = _steps(runner, past.pages() if since is None else past.rows(keys))
            assert target.address is not None
            first = first_line(subspace, self._family, version, begun, since, target.address.values)
            try:
                pages = ((page, time.time() - begun) for page in rows)
                self._write(first, db.space, pages, version, deletes=since is not None)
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

    def _changed(
        self, runner: asyncio.Runner, db: AsyncDatabase, subspace: str, earlier: Path, version: int
    ) -> tuple[int, list[bytes]]:
        """The version of an earlier export, and the keys that may be otherwise now."""
        try:
            with earlier.open("rb") as file:
                reader = Reader(file)
                # History does not tell of a time to live that was given, extended or removed, nor of a lease left.
                keys, lasting, absent = set[bytes](), set[int](), set[bytes]()
                for row in reader:
                    key = db.space.prefix + row.key
                    if row.ttl_s == math.inf:
                        lasting.add(hash(key))  # of 64 bits, to spare memory
                    else:
                        (absent if row.ttl_s is None else keys).add(key)
        except LineError as problem:
            fail(f"{earlier}: {problem}")
        since = reader.version
        if (reader.subspaces, reader.family) != ({subspace}, self._family) or type(since) is not int or since > version:
            usage_error(f"{earlier} is no earlier export of these keys from this cluster")
        instead = "export all keys, and import them with --replace"

        async def follow(after: int) -> None:
            async for event in Past(db.client, *span_of(db.space), self._family, after).events(version):
                if event.type == "clear":
                    fail(f"a range of keys was cleared since {earlier}; {instead}")
                keys.add(event.key)
            async for key, ttl_s in Past(db.client, *span_of(db.space), self._family, version).lifetimes():
                # A key of a lease is written as deleted, so that the next export of changes knows that it is lacking.
                if ttl_s != math.inf or (key in absent if reader.has_changes else hash(key) not in lasting):
                    keys.add(key)

        try:
            runner.run(follow(since))
        except TransactionTooOldError:
            fail(f"history does not reach back to {earlier} any more; raise mvcc.retention_seconds, or {instead}")
        return since, sorted(keys)

    def from_backup(self, backup: Backup, scratch: Path | None) -> None:
        """As it was saved, or at the end of its tail."""
        from kvorum.restore.backup_rows import unpacked

        path = path_of(self._subspace)
        space = Subspace(path)
        with (
            one_line_if_it_fails(),
            tempfile.TemporaryDirectory(prefix="kvorum-export-", dir=scratch) as directory,
            contextlib.ExitStack() as stack,
        ):
            with reading("unpacking", backup) as (chunks, tail):
                store = stack.enter_context(unpacked(chunks, Path(directory), tail))
            saved = store.manifest
            first = first_line(show_path(path), self._family, saved.index, store.time_ms / 1000, values=None)
            family = b"" if self._family in {None, "default"} else str(self._family).encode()
            pages = (([Row(*row) for row in page], 0.0) for page in store.pages(family, *span_of(space)))
            self._write(first, space, pages, saved.index)
            for key in store.skipped:
                note(f"skipped {_name_of(key, space)}: the backup lacks the row with its value")
            if tail is not None:
                note(f"that is the state of {show_time(store.time_ms)}, in cluster {tail.backup.cluster_id}")

    def _write(
        self,
        first: bytes,
        space: Subspace,
        pages: Iterable[tuple[list[Row], float]],
        version: int,
        *,
        deletes: bool = False,
    ) -> None:
        """``pages``: each with the seconds between the time in the first line and that of its times to live."""
        keys = leased = 0

        def pieces() -> Iterator[bytes]:
            nonlocal keys, leased
            with progress("exporting") as advanced:
                yield first
                for page, late_s in pages:
                    lines = [
                        line_of(key[len(space.prefix) :], value, ttl_s + late_s if ttl_s and ttl_s > 0 else ttl_s)
                        for key, value, ttl_s in page
                        if deletes or ttl_s is not None
                    ]
                    keys, leased = keys + len(lines), leased + len(page) - len(lines)
                    yield (piece := b"".join(lines))
                    advanced(len(piece), keys)
                yield last_line(keys)

        if self._file == PIPE:
            for piece in pieces():
                write_bytes(piece)
        else:
            with one_line_if_it_fails():
                Directory(Path(self._file).parent).write(Path(self._file).name, pieces(), replace=self._force)
        left_out = f"; {leased:,} that belong to leases were left out" if leased else ""
        note(f"exported {keys:,} keys of version {version}{left_out}")
        if not keys and any(part.isdigit() for part in self._subspace.split("/")):
            note("digits in --subspace name a string; for a number, write them in brackets: tenant/[42]")

    def list_versions(self, target: Target) -> None:
        """Print a line for each commit, oldest first, with the version that has the keys as they were before it."""
        with opened(target, self._subspace) as (runner, db, _):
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
