"""A store as a stream of chunks, and back."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.snapshot import Manifest
from kvorum.statemachine.upkeep.transfer import Export, Import
from kvorum_sim.memory_engine import MemoryEngine

if TYPE_CHECKING:
    from kvorum.statemachine.executor import KvStoreExecutor

MEMBERS = Configuration.of(Member(node, f"c{node}:1", f"p{node}:1") for node in range(3))
CONFIGURED = Entry.create(1, 1, EntryKind.CONFIGURATION, 0, MEMBERS.encode())


def manifest_of(executor: KvStoreExecutor) -> Manifest:
    return Manifest(b"c" * 16, executor.applied_index, 1, 99, CONFIGURED)


def stream(executor: KvStoreExecutor) -> list[bytes]:
    return [chunk for chunk in Export(executor.view(), manifest_of(executor)).chunks() if chunk is not None]


def imported(chunks: list[bytes]) -> MemoryEngine:
    engine = MemoryEngine()
    incoming = Import(engine)
    for chunk in chunks:
        for _ in incoming.take(chunk):
            pass
    assert incoming.check.finished
    return engine
