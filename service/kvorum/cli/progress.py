"""Shows on stderr how far a long transfer is."""

from __future__ import annotations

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
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TransferSpeedColumn

    middle = BarColumn() if total else TextColumn("{task.fields[rows]}")
    columns = TextColumn(doing), middle, DownloadColumn(), TransferSpeedColumn()
    terminal = Console(stderr=True)
    done, said = 0, monotonic()

    def advanced(size: int, rows: int | None = None) -> None:
        nonlocal done, said
        done += size
        shown.update(task, completed=done, rows="" if rows is None else f"{rows:,} rows")
        if shown.disable and monotonic() - said >= LINE_S:
            said = monotonic()
            note(f"{doing}: {done / 1e6:,.0f}{f' of {total / 1e6:,.0f}' if total else ''} MB")

    shown = Progress(*columns, console=terminal, transient=True, disable=not (bar and terminal.is_terminal))
    with nullcontext() if shown.disable else shown:  # an older rich ends even a disabled bar with an empty line
        task = shown.add_task(doing, total=total, rows="")
        yield advanced
