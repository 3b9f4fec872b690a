"""Proves a backup: restores it, opens the result anew, and compares it with the store that it was saved from."""

from __future__ import annotations

from collections import deque
from contextlib import closing
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.cluster import Configuration, Member
from kvorum.core.errors import StorageFailedError
from kvorum.core.snapshot import ChunkKind, Manifest, decode_chunk
from kvorum.restore.new_cluster import restore
from kvorum.restore.replay import Replay
from kvorum.statemachine.expiry.expiry import CLOCK_AT_KEY
from kvorum.statemachine.rows.layout import CURRENT, ORIGIN_KEY, RESTORED_KEY, STATE_KEY
from kvorum.statemachine.upkeep.hashing import hash_state
from kvorum.statemachine.upkeep.transfer import Export, parse_rows
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.engines import open_engine
from kvorum.storage.rocksdb import COMMAND_TUNING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from kvorum.backup.tail import Tail
    from kvorum.core.ports import StorageEngine

_RENEWED: Final = (STATE_KEY, CLOCK_AT_KEY, ORIGIN_KEY, RESTORED_KEY)
"""The rows that a restore changes on purpose."""


class _Original:
    """Notes, as a snapshot passes, what the restored store is compared with."""

    def __init__(self) -> None:
        self.rows: dict[bytes, bytes] = {}
        self.first = self.end = b""
        """The last chunk has the number and the hash of all rows, as the saving node read them from its store."""

    def passing(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        in_meta = True
        for self.end in chunks:
            yield self.end  # first, so that the restore refuses a newer format
            self.first = self.first or self.end
            if in_meta and (chunk := decode_chunk(self.end))[0] == ChunkKind.ROWS:
                rows = parse_rows(chunk[1])
                self.rows |= {key: row for key, row in rows if key in _RENEWED}
                in_meta = not rows or rows[-1][0] < CURRENT


class Proof(NamedTuple):
    """State hashes, as `kvorum verify` gives them for the old cluster."""

    state_hash: str
    """At the snapshot's index."""
    replayed: Manifest | None = None
    replayed_hash: str = ""


def prove(chunks: Iterable[bytes], scratch: Path, tail: Tail | None = None) -> Proof:
    """
    Restore a snapshot into an empty directory, which is of no use afterwards, and replay its tail there.

    Raises:
        KvorumError: It cannot be restored, or the result differs.
    """
    original = _Original()
    alone = Configuration.of([Member(0, "localhost:9090", "localhost:7090")])
    manifest = restore(original.passing(chunks), scratch, alone, 0)
    with (
        closing(DataDirectory.open(scratch)) as directory,
        closing(open_engine(directory.engine, directory.store_route(), COMMAND_TUNING)) as engine,
    ):
        batch = engine.batch()
        for key in _RENEWED:
            if key in original.rows:
                batch.put(key, original.rows[key])
            else:
                batch.delete(key)
        engine.write(batch)
        with closing(engine.snapshot()) as view:
            [end] = deque(Export(view, manifest).chunks(), 1)
        if end != original.end:
            message = "the restored store has another hash than the one that was saved"
            raise StorageFailedError(message)
        state_hash = _hash(engine)
        if tail is None:
            return Proof(state_hash)
        replayed = Replay(engine, Manifest.decode(decode_chunk(original.first)[1])).take_all(tail)
        return Proof(state_hash, replayed, _hash(engine))


def _hash(engine: StorageEngine) -> str:
    with closing(engine.snapshot()) as view:
        [hashed] = deque(hash_state(view), 1)
    assert hashed is not None
    return hashed[1]
