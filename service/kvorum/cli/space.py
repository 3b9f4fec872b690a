"""``kvorum space`` says what takes the space of a store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import typer

from kvorum.cli._selectors import selector
from kvorum.cli.declare import command
from kvorum.cli.output import fail, note, print_json, write_bytes
from kvorum.cli.program_keys import ProgramKeys
from kvorum.cli.progress import progress
from kvorum.cli.queues import WRONG_PATH
from kvorum.cli.subspaces import SUBSPACE_HELP, path_of
from kvorum.cli.target import ENDPOINTS, OUTPUT, Target, target_from, url_option
from kvorum.console import usage
from kvorum.console.tree import Folder
from kvorum_client import PermissionDeniedError
from kvorum_client._api.inspection import Inspector
from kvorum_client.subspace import Subspace

if TYPE_CHECKING:
    from kvorum_client import KvorumClient

_URL: Final = url_option("Count the keys below the path of this URL. Default: all keys of the nodes in --endpoints.")


@command("space", target_from(_URL, ENDPOINTS, OUTPUT))
async def space(
    target: Target,
    subspace: Annotated[str, typer.Option("--subspace", help=f"Count only this subspace. {SUBSPACE_HELP}")] = "",
) -> None:
    """
    Show what takes the space: results, queues, dead letters, sessions, caches, messages, locks and other keys.

    A node reads all keys and values for this, but sends only the keys. The command needs the right to read them.
    """
    target.must_exist()
    url_space = Subspace(target.address.path) if target.address else None
    home = Folder(Subspace(path_of(subspace), url_space.prefix if url_space else b"").prefix)
    async with ProgramKeys(target).open() if target.address else target.client() as client:
        try:
            rows = await _measure(client, home)
        except PermissionDeniedError as problem:
            fail(f"{problem}\nTo count only the keys that you may read, give their path: --url kvorum://HOST/PATH")
        figures, _ = await Inspector(client).figures()
    stored, quota = figures.get("bytes"), figures.get("quota_bytes") or None
    if target.json:
        print_json({"parts": [row.shown() for row in rows], "store_bytes": stored, "quota_bytes": quota})
        return
    _print_table(rows, url_space)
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
            rows = usage.added(rows + more, begin)
            advance(sum(row.bytes for row in more))
    if home.prefix and not rows:
        note(f"there is no key at this URL; {WRONG_PATH}")
    return [row for row in rows if row.keys > 0]


def _print_table(rows: list[usage.Row], url_space: Subspace | None) -> None:
    """No line is fitted to the terminal: the first half of a folded option would select other keys."""
    from rich.cells import cell_len, set_cell_size

    total = sum(row.bytes for row in rows)
    lines = [("part", "where", "keys", "bytes", "share", "select with")]
    for row in rows:
        figures = f"{row.keys:,}", f"{row.bytes:,}", f"{row.bytes / total:.0%}"
        lines.append((row.part, row.where, *figures, selector(row, rows, url_space)))
    widths = [max(map(cell_len, column)) for column in zip(*lines, strict=True)]
    for part, where, *numbers, option in lines:
        left = map(set_cell_size, (part, where), widths)
        right = map(str.rjust, numbers, widths[2:])
        write_bytes("  ".join((*left, *right, option)).rstrip().encode() + b"\n")
