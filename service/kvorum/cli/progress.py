"""Shows on stderr how far a long transfer is."""

from __future__ import annotations

import sys
from contextlib import contextmanager, nullcontext
from time import monotonic
from typing import TYPE_CHECKING, Final

from kvorum.cli.output import note

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

LINE_S: Final = 10.0
"""Without a terminal, as in the log of a job, there is a line this often."""


@contextmanager
def progress(doing: str, total: int | None = None, *, bar: bool = True) -> Iterator[Callable[..., None]]:
    """
    Yields a function to call with each number of bytes done, and with the rows so far if they are known.

    A command that prints meanwhile wants no ``bar``, which would draw its output to stderr.
    """
    done, said = 0, monotonic()

    def say(done: int, _rows: int | None) -> None:
        nonlocal said
        if monotonic() - said >= LINE_S:
            said = monotonic()
            note(f"{doing}: {done / 1e6:,.0f}{f' of {total / 1e6:,.0f}' if total else ''} MB")

    def advanced(size: int, rows: int | None = None) -> None:
        nonlocal done
        done += size
        show(done, rows)

    with _bar(doing, total) if bar and sys.stderr.isatty() else nullcontext(say) as show:
        yield advanced


@contextmanager
def _bar(doing: str, total: int | None) -> Iterator[Callable[[int, int | None], None]]:
    """Yields a function that draws the bytes and the rows so far."""
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TransferSpeedColumn

    middle = BarColumn() if total else TextColumn("{task.fields[rows]}")
    columns = TextColumn(doing), middle, DownloadColumn(), TransferSpeedColumn()
    with Progress(*columns, console=Console(stderr=True), transient=True) as shown:
        task = shown.add_task(doing, total=total, rows="")
        yield lambda done, rows: shown.update(task, completed=done, rows="" if rows is None else f"{rows:,} rows")
