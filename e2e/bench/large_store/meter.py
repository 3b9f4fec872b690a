"""Times a chore, and notes what a light writer and the nodes go through meanwhile."""

import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from bench.large_store.sites import Site, Store, Write
from bench.sampling import MB, take_peak_mib, written_bytes

WRITE_EVERY_S: Final = 0.05
_TITLES: Final = (
    "seconds", "nodes' CPU s", "written MB", "store MB", "memory MiB", "writes", "slowest s", "failed", "lost",
    "elections",
)  # fmt: skip


@dataclass
class Row:
    """The figures of one chore. The store and the memory are those of the largest node."""

    seconds: float = 0.0
    cpu_seconds: float = 0.0
    written_mb: float = 0.0
    store_mb: float = 0.0
    peak_mib: float = 0.0
    writes: int = 0
    slowest_write_s: float = 0.0
    failed_calls: list[str] = field(default_factory=list)
    lost_writes: int = 0
    elections: int = 0
    error: str | None = None

    def line(self, chore: str) -> str:
        """A row below `HEAD`, and under it what has failed."""
        cells = (
            f"{self.seconds:.1f}", f"{self.cpu_seconds:.1f}", f"{self.written_mb:,.0f}", f"{self.store_mb:,.0f}",
            f"{self.peak_mib:,.0f}", self.writes, f"{self.slowest_write_s:.3f}", len(self.failed_calls),
            self.lost_writes, self.elections,
        )  # fmt: skip
        figures = "".join(f"{cell:>{len(title) + 2}}" for title, cell in zip(_TITLES, cells, strict=True))
        failures = filter(None, (self.error, *self.failed_calls[:1]))
        return "\n  FAILED: ".join([f"{chore:10}{figures}", *failures])


HEAD: Final = " " * 12 + "  ".join(_TITLES)

Timed = Callable[[], AbstractContextManager[Row]]
"""A chore does its work within this, and prepares and tidies outside of it."""


class LightWriter:
    """Writes one new key at a time, and remembers those that were acknowledged."""

    def __init__(self) -> None:
        self.acknowledged: set[int] = set()
        self._numbers = itertools.count()

    @contextmanager
    def running(self, write: Write, row: Row) -> Iterator[None]:
        """Write during the block. A write that is under way at its end counts in full."""
        ended = threading.Event()

        def keep_writing() -> None:
            self._write_once(write, row)
            while not ended.wait(WRITE_EVERY_S):
                self._write_once(write, row)

        thread = threading.Thread(target=keep_writing, daemon=True)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()

    def _write_once(self, write: Write, row: Row) -> None:
        number, began = next(self._numbers), time.monotonic()
        try:
            write(number)
        except Exception as error:  # noqa: BLE001 - a writer that ended here would leave the guards nothing to see
            row.failed_calls.append(repr(error))
        else:
            self.acknowledged.add(number)
            row.writes += 1
        row.slowest_write_s = max(row.slowest_write_s, time.monotonic() - began)


class Meter:
    """Measures one chore after the other on a site."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._writer = LightWriter()

    def load(self, store: Store) -> Row:
        """Fill the store. The compactions that this leaves behind count for the load, and not for the first chore."""

        def fill(timed: Timed) -> None:
            with timed():
                self._site.fill(store)
                self._site.finish_compactions()

        return self.measure(fill)

    def measure(self, chore: Callable[[Timed], None]) -> Row:
        """A chore that fails gives a row too. The writes of all chores so far must still be there."""
        row = Row()
        try:
            self._site.make_whole()
            chore(partial(self._timed, row))
            row.lost_writes = len(self._writer.acknowledged - self._site.written())
        except Exception as error:  # noqa: BLE001 - the other chores still need this store, which took long to load
            row.error = f"{type(error).__name__}: {error}"
        return row

    @contextmanager
    def _timed(self, row: Row) -> Iterator[Row]:
        site = self._site
        os.sync()  # the files that the benchmark has just deleted must not delay a write
        take_peak_mib(site.cluster)
        term, cpu_seconds, written = site.term(), self._cpu_seconds(), written_bytes()
        with site.connect() as write, self._writer.running(write, row):
            began = time.monotonic()
            try:
                yield row
            finally:
                row.seconds = time.monotonic() - began
                site.cluster.check()
                row.cpu_seconds = self._cpu_seconds() - cpu_seconds
                row.written_mb = (written_bytes() - written) / MB
                row.store_mb = max(store for _, store in site.cluster.disk_bytes()) / MB
                row.peak_mib = take_peak_mib(site.cluster)
                row.elections = site.term() - term

    def _cpu_seconds(self) -> float:
        return sum(node.cpu_seconds() for node in self._site.cluster.nodes if node.running)
