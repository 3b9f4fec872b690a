"""``kvorum top`` says who loads the cluster, and with which keys."""

from __future__ import annotations

import asyncio
import contextlib
import math
import secrets
import sys
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from kvorum.cli._times import as_time
from kvorum.cli.declare import command
from kvorum.cli.output import console, note, print_json, read_endpoints, usage_error, write_bytes
from kvorum.cli.subspaces import SUBSPACE_HELP, path_of
from kvorum.cli.target import ENDPOINTS, OUTPUT, Target, target_from, url_option
from kvorum.console import load, usage
from kvorum.core.exit_codes import ExitCode
from kvorum_client import KvorumError, PermissionDeniedError
from kvorum_client.subspace import Subspace

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    Ask = Callable[..., Awaitable[list[load.Report]]]


class By(StrEnum):
    """What a row stands for."""

    CLIENT = "client"
    KEY = "key"
    CONFLICT = "conflict"


class Sort(StrEnum):
    """The columns of figures."""

    CALLS = "calls"
    WRITES = "writes"
    IN = "in"
    OUT = "out"
    CONFLICTS = "conflicts"
    TIME = "time"


_FIELDS: Final = {
    Sort.CALLS: "calls_per_s",
    Sort.WRITES: "writes_per_s",
    Sort.IN: "bytes_in_per_s",
    Sort.OUT: "bytes_out_per_s",
    Sort.CONFLICTS: "conflicts_per_s",
    Sort.TIME: "time_share",
}
_TITLES: Final = ("calls/s", "writes/s", "in B/s", "out B/s", "conflicts/s", "time")
_KEY_CELLS_MAX: Final = 60
"""A longer key pushes only its own line to the right."""
_KEY_CELLS_MIN: Final = 24
_SPARED: Final = ("conns", "writes/s", "in B/s", "out B/s", "conflicts/s", "address", "calls/s")
"""A narrow terminal loses these columns, in this order, until the last column has `_KEY_CELLS_MIN` cells."""
_MEASURING: Final = "measuring..."
_URL: Final = url_option("Show only the calls for keys below the path of this URL. Default: all calls.")


@command("top", target_from(_URL, ENDPOINTS, OUTPUT))
async def top(
    target: Target,
    by: Annotated[By, typer.Option("--by", help="What each row stands for.")] = By.CLIENT,
    sort: Annotated[
        Sort | None, typer.Option("--sort", help="The column that orders the rows. Default: time, or conflicts.")
    ] = None,
    seconds: Annotated[
        float | None,
        typer.Option("--seconds", help="Measure for so long, and print one table.", **as_time(least=0.1, most=600)),
    ] = None,
    subspace: Annotated[str, typer.Option("--subspace", help=f"Show only this subspace. {SUBSPACE_HELP}")] = "",
) -> int:
    """
    Show who loads the cluster, and with which keys. Only administrators may look.

    In a terminal, the table is renewed every two seconds until Ctrl-C. Otherwise the command measures for two seconds,
    and prints one table. The column "time" is the share of the time that all nodes spend on calls.
    """
    home = _home_of(target)
    prefix = Subspace(path_of(subspace), home).prefix
    view = _View(by, sort or (Sort.CONFLICTS if by is By.CONFLICT else Sort.TIME), prefix)
    async with _looking(target, prefix) as ask:
        if seconds is None and not target.json and sys.stdout.isatty():
            await _show_live(ask, home, view)
        found = await _measure(ask, home, seconds or load.PAUSE_S)
    return _print(target, view, found)


def _home_of(target: Target) -> bytes:
    if target.address is None:
        return b""
    if not target.address.endpoints:
        usage_error("only the nodes of a cluster measure their load, and the URL names a database without a server")
    return Subspace(target.address.path).prefix


def _print(target: Target, view: _View, found: dict[str, Any]) -> ExitCode:
    for line in _warnings(found, view.by):
        note(line)
    if target.json:
        print_json({"seconds": found["seconds"], "nodes": found["nodes"], f"{view.by}s": view.rows(found)})
    else:
        write_bytes("".join(f"{line}\n" for line in view.lines(found)).encode())
    return ExitCode.INCOMPLETE if any(node["problem"] for node in found["nodes"]) else ExitCode.DONE


@contextlib.asynccontextmanager
async def _looking(target: Target, prefix: bytes) -> AsyncIterator[Ask]:
    """Begin a look, and end it at Ctrl-C. After any other failure, the nodes end it by themselves."""
    given, look_id = read_endpoints(target.endpoints), secrets.randbits(63)
    found: list[str] = []  # the members that have answered last, so that the look outlives the given ones

    async def ask(*, is_last: bool = False) -> list[load.Report]:
        reports = await load.ask(lambda each: target.client([each]), given + found, look_id, prefix, is_last=is_last)
        found[:] = (report.endpoint for report in reports if not isinstance(report.load, KvorumError))
        return reports

    await ask()
    try:
        yield ask
    except asyncio.CancelledError:
        with contextlib.suppress(KvorumError, TimeoutError):
            await asyncio.wait_for(ask(is_last=True), 1.0)
        raise


async def _measure(ask: Ask, home: bytes, seconds: float) -> dict[str, Any]:
    sums, clock = load.Sums(home), asyncio.get_running_loop().time
    end, left_s = clock() + seconds, math.inf
    while left_s > load.PAUSE_S:
        left_s = end - clock()
        await asyncio.sleep(min(left_s, load.PAUSE_S))
        sums.add(await ask(is_last=left_s <= load.PAUSE_S))
    return sums.shown()


async def _show_live(ask: Ask, home: bytes, view: _View) -> None:
    """Never returns. The last table stays on the screen, so that its keys can be copied."""
    from rich.live import Live
    from rich.text import Text

    terminal = console()
    with Live(Text(_MEASURING), console=terminal, auto_refresh=False) as live:
        live.refresh()
        while True:
            await asyncio.sleep(load.PAUSE_S)
            sums = load.Sums(home)
            try:
                sums.add(await ask())
                found = sums.shown()
                table = view.lines(found, terminal.width) if found["seconds"] else [_MEASURING]
                lines = [*_warnings(found, view.by), *table]
            except PermissionDeniedError:
                raise
            except KvorumError as problem:
                lines = [f"no node answers: {problem}"]
            text = Text("\n".join(lines[: terminal.height - 1]), no_wrap=True, overflow="ellipsis")
            live.update(text, refresh=True)


def _warnings(found: dict[str, Any], by: By) -> list[str]:
    missing = [node for node in found["nodes"] if node["problem"]]
    lines = [f"the clients of node {node['id']} are missing: {node['problem']}" for node in missing]
    return lines + ["only the heaviest clients are listed"] * (by is By.CLIENT and found["has_more_clients"])


class _View:
    """The table that the options ask for."""

    def __init__(self, by: By, sort: Sort, prefix: bytes) -> None:
        self.by, self._field, self._prefix = by, _FIELDS[sort], prefix
        self._spared = [title for title in _SPARED if title != _TITLES[list(Sort).index(sort)]]

    def rows(self, found: dict[str, Any]) -> list[dict[str, Any]]:
        return sorted(found[f"{self.by}s"], key=lambda row: -row[self._field])

    def lines(self, found: dict[str, Any], width: float = math.inf) -> list[str]:
        answered = sum(not node["problem"] for node in found["nodes"])
        where = f", only the subspace {usage.path_of(self._prefix)}" if self._prefix else ""
        heading = f"{answered} of {len(found['nodes'])} nodes, {found['seconds']:.1f} s{where}"
        if self.by is By.CLIENT:
            cells = [["user", "program", "address", "conns", *_TITLES, "busiest key"]]
            for row in self.rows(found):
                names = row["user"], _program(row) or "-", row["address"]
                cells.append([*names, f"{row['connections']:,.0f}", *_figures(row), *(row["keys"] or [""])[:1]])
            return [heading, *_aligned(self._narrowed(cells, width))]
        cells = [["key", *_TITLES, "mostly by"]]
        cells += ([row["key"], *_figures(row), _who(row["client"])] for row in self.rows(found))
        return [heading, *_aligned(self._narrowed(cells, width))]

    def _narrowed(self, cells: list[list[str]], width: float) -> list[list[str]]:
        for title in self._spared:
            if title in cells[0] and sum(each + 2 for each in _widths(cells)) + _KEY_CELLS_MIN > width:
                place = cells[0].index(title)
                cells = [line[:place] + line[place + 1 :] for line in cells]
        return cells


def _program(client: dict[str, Any]) -> str:
    return "@".join(filter(None, (client["program"], client["host"])))


def _who(client: dict[str, Any] | None) -> str:
    return " ".join(filter(None, (client["user"], _program(client), client["address"]))) if client else ""


def _figures(row: dict[str, Any]) -> list[str]:
    *rates, share = (row[field] for field in _FIELDS.values())
    return [*(f"{rate:,.1f}" if 0 < rate < 10 else f"{rate:,.0f}" for rate in rates), f"{share:.0%}"]


def _widths(cells: list[list[str]]) -> list[int]:
    """Return the widths of all columns but the last one."""
    from rich.cells import cell_len

    return [min(max(map(cell_len, column)), _KEY_CELLS_MAX) for column in zip(*cells, strict=True)][:-1]


def _aligned(cells: list[list[str]]) -> list[str]:
    """The first line has the titles. Figures go to the right, and text to the left."""
    from rich.cells import cell_len

    def padded(text: str, title: str, width: int) -> str:
        padding = " " * (width - cell_len(text))
        return padding + text if title in {"conns", *_TITLES} else text + padding

    widths = _widths(cells)
    return ["  ".join((*map(padded, line, cells[0], widths), last)).rstrip() for *line, last in cells]
