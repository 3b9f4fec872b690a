"""``kvorum space`` says what takes the space of a store."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final

import typer

from kvorum.cli.declare import Shared, command
from kvorum.cli.notation import show_key
from kvorum.cli.output import console, fail, note, print_json
from kvorum.cli.program_keys import ProgramKeys
from kvorum.cli.progress import progress
from kvorum.cli.queues import WRONG_PATH
from kvorum.cli.target import ENDPOINTS, OUTPUT, Target, url_option
from kvorum.console import usage
from kvorum.console.tree import Folder
from kvorum_client import PermissionDeniedError
from kvorum_client._api.inspection import Inspector
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from kvorum_client import KvorumClient

PREFIXES_KEPT: Final = 1000
"""While the count goes on, since a small prefix may still grow."""
_URL: Final = url_option("Count the keys below the path of this URL. Default: all keys of the nodes in --endpoints.")


def _target(context: typer.Context, url: str | None, **options: object) -> Target:
    """Celery's settings name a directory with a prefix."""
    return Target.of(context, url and url.removeprefix("kvorum+"), **options)


@command("space", Shared(_target, (_URL, ENDPOINTS, OUTPUT)))
async def space(target: Target) -> None:
    """
    Show what takes the space: results, queues, dead letters, sessions, caches, messages, locks and other keys.

    A node reads all keys and values for this, but sends only the keys. The command needs the right to read them.
    """
    target.must_exist()
    home = Folder(pack(tuple(target.address.path)) if target.address else b"")
    async with ProgramKeys(target).open() if target.address else target.client() as client:
        try:
            rows = await _measure(client, home)
        except PermissionDeniedError as problem:
            fail(f"{problem}\nTo count only the keys that you may read, give their path: --url kvorum://HOST/PATH")
        figures, _ = await Inspector(client).figures()
    stored, quota = figures.get("bytes"), figures.get("quota_bytes") or None
    if target.json:
        print_json({"parts": [row._asdict() for row in rows], "store_bytes": stored, "quota_bytes": quota})
        return
    _print_table(rows, usage.path_of(home.prefix))
    if stored is not None:
        limit = f"{stored / quota:.0%} of the quota of {quota:,}" if quota else "and there is no quota"
        print(f"The store's files have {stored:,} bytes, {limit}. They are compressed, and also hold the history.")


async def _measure(client: KvorumClient, home: Folder) -> list[usage.Row]:
    inspector, rows = Inspector(client), list[usage.Row]()
    begin: bytes | None
    begin, end = home.span
    with progress("measuring") as advance:
        while begin is not None:
            more, begin = await usage.step(inspector, home.prefix, begin, end)
            rows = usage.added(rows + more, PREFIXES_KEPT)
            advance(sum(row.bytes for row in more))
    if home.prefix and not rows:
        note(f"there is no key at this URL; {WRONG_PATH}")
    return [row for row in usage.added(rows) if row.keys > 0]


def _selector(row: usage.Row, rows: list[usage.Row], path: str) -> str:
    """The column "select with". It offers no option that would select another part too."""
    if row.part != usage.OTHER or row.where == usage.REST:
        return ""
    named = [other.where for other in rows if other.part != usage.OTHER]
    if any(where.startswith(row.where.removesuffix("*")) for where in named):
        return "(holds other parts too)"
    return _option(row.where, path)


def _option(where: str, path: str) -> str:
    """The option of ``range`` and ``delete`` for a prefix below the URL's path; none for kvorum's own keys."""
    name = where.removeprefix(f"{path}/") if path else where
    has_escapes = "\\" in name
    if has_escapes or name.startswith("kvorum."):
        return ""
    if name.endswith(usage.RAW):
        return "" if path else f"--prefix {shlex.quote(name.removesuffix('*' + usage.RAW))} (without --url)"
    option = "--text-prefix" if name.endswith("*") else "--prefix"
    return f"{option} {shlex.quote(show_key(name[:-1]))}"


def _print_table(rows: list[usage.Row], path: str) -> None:
    from rich.table import Column, Table
    from rich.text import Text

    numbers = [Column(title, justify="right") for title in ("keys", "bytes", "share")]
    table = Table("part", "where", *numbers, Column("select with", overflow="fold"), box=None, pad_edge=False)
    total = sum(row.bytes for row in rows)
    for row in rows:
        figures = f"{row.keys:,}", f"{row.bytes:,}", f"{row.bytes / total:.0%}"
        table.add_row(row.part, Text(row.where), *figures, Text(_selector(row, rows, path)))
    console().print(table)
