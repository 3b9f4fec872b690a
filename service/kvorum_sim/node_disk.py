"""What a simulated node keeps from one process to the next."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from kvorum_sim.memory_engine import MemoryEngine
from kvorum_sim.volume import Volume

if TYPE_CHECKING:
    from pathlib import Path

    from kvorum.core.ids import Incarnation
    from kvorum.core.peer_note import PeerNote
    from kvorum.core.snapshot import Manifest
    from kvorum_sim.disk import LogDisk, Shadow


class Copy(NamedTuple):
    """A copy of a `Disk`, without the identity of its directory."""

    files: dict[Path, bytes]
    shadow: Shadow
    engine: MemoryEngine
    installed: Manifest | None
    peer_notes: tuple[PeerNote, ...]


@dataclass(slots=True)
class Disk:
    """The disk of a node; it outlives the node's processes."""

    log: LogDisk
    engine: MemoryEngine
    incarnation: Incarnation
    cluster_id: bytes | None = None
    boots: int = 0
    removed: bool = False
    doubted: bool = False
    peer_notes: tuple[PeerNote, ...] = ()
    installed: Manifest | None = None
    """The snapshot that its store was installed from, as long as the log may not have been reset to it."""
    wall_jump_ms: int = 0
    """How far the wall clock of its machine is ahead; a restart doesn't correct that."""
    slow_store_s: float = 0.0
    """How long the store blocks the loop for each group that is applied."""
    apply_s_per_byte: float = 0.0
    """The same for each byte of the group; it gives the node a capacity."""
    reads_slowly: bool = False
    """While this is true, no hash for a comparison comes to its end."""
    volume: Volume = field(default_factory=Volume)
    last_rebuild_ms: int = 0
    """The date that the node has recorded."""
    last_switch_ms: int = 0
    """For the judge: when a rebuild has last replaced the store."""
    scan_file: bytes | None = None
    is_scan_file_synced: bool = False

    def copy(self) -> Copy:
        """Copy the directory of a node that is down."""
        files, shadow = self.log.files.contents(), deepcopy(self.log.shadow)
        return Copy(files, shadow, self.engine.crashed(), self.installed, self.peer_notes)

    def restore(self, copy: Copy) -> None:
        """Replace the directory by an older copy, which can't be used again."""
        self.log.files.replace(copy.files)
        self.log.shadow, self.engine, self.installed = copy.shadow, copy.engine, copy.installed
        self.peer_notes = copy.peer_notes

    def clear(self) -> None:
        """Do what `storage.data_directory.DataDirectory.clear` does."""
        self.log.wipe()
        self.engine = MemoryEngine()
        self.installed = None
        self.peer_notes = ()
        self.scan_file = None
