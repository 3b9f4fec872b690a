"""The keys of a backup, read from a store that exists only for that."""

from __future__ import annotations

import contextlib
import math
from typing import TYPE_CHECKING, Final

from kvorum.core.engines import DEFAULT
from kvorum.restore.new_cluster import whole
from kvorum.restore.replay import Replay
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.expiry.expiry import lease_index
from kvorum.statemachine.reads.ranges import MissingRowError, RangeQuery, RangeResult
from kvorum.statemachine.upkeep.transfer import Import
from kvorum.storage.engines import open_engine
from kvorum.storage.rocksdb import COMMAND_TUNING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from kvorum.backup.tail import Tail
    from kvorum.core.ports import StorageEngine
    from kvorum.core.snapshot import Manifest

PAGE_KEYS: Final = 1000


class Unpacked:
    """The store of a backup."""

    def __init__(self, engine: StorageEngine, manifest: Manifest, time_ms: int | None = None) -> None:
        self.manifest = manifest
        self.time_ms = max(manifest.time_ms, time_ms or 0)
        """Of the times to live; no entry came between the manifest's and then."""
        self.skipped: list[bytes] = []
        """The keys that `pages` has left out, because the backup lacks the rows with their values."""
        batch = engine.batch()
        for key, row in lease_index(engine):
            batch.put(key, row)
        engine.write(batch)
        self._store = KvStoreExecutor(engine)

    def pages(self, family: bytes, begin: bytes, end: bytes) -> Iterator[list[tuple[bytes, bytes, float | None]]]:
        """Key, value, and the seconds that it had left; None for a key of a lease."""
        stop = end
        while True:
            try:
                *_, page = self._store.scan(RangeQuery(family, begin, end=stop, limit=PAGE_KEYS))
            except MissingRowError as missing:
                stop = missing.key
                continue
            assert isinstance(page, RangeResult)
            yield [(key, value, self._left_s(family, key)) for key, value in page.pairs]
            if page.next_key is not None:
                begin = page.next_key
            elif stop == end:
                return
            else:
                self.skipped.append(stop)
                begin, stop = stop + b"\x00", end

    def _left_s(self, family: bytes, key: bytes) -> float | None:
        try:
            lease, left_ms = self._store.time_left(family, key, self.manifest.time_ms)
        except KeyError:  # the backup lacks the row of the key's lease
            return None
        later_ms = self.time_ms - self.manifest.time_ms
        return math.inf if left_ms is None else None if lease else max(0, left_ms - later_ms) / 1000


@contextlib.contextmanager
def filled(chunks: Iterable[bytes], directory: Path) -> Iterator[tuple[StorageEngine, Manifest]]:
    """Fill a store in an empty directory; raises what a restore does."""
    with contextlib.closing(open_engine(DEFAULT, directory, COMMAND_TUNING)) as engine:
        manifest = whole(Import(engine).take_all(chunks))
        engine.flush()
        yield engine, manifest


@contextlib.contextmanager
def unpacked(chunks: Iterable[bytes], directory: Path, tail: Tail | None = None) -> Iterator[Unpacked]:
    """Like `filled`, after the entries of a tail."""
    with filled(chunks, directory) as (engine, saved):
        manifest = saved if tail is None else Replay(engine, saved).take_all(tail)
        engine.flush()
        yield Unpacked(engine, manifest, tail.time_ms if tail else None)
