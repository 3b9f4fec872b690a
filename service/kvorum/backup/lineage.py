"""What a restored cluster knows of its backup, and whether its own backups may follow those of the original."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, fields
from typing import TYPE_CHECKING

from kvorum.config.endpoints import same_endpoint

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.backup.names import Listed
    from kvorum.core.cluster import Configuration, Member
    from kvorum.core.snapshot import Manifest


def has_moved(source: Manifest, nodes: Configuration) -> bool:
    """Whether none of these nodes has the address of a member in the backup."""
    old = source.members.members
    return not any(_is_same_place(one, new) for one in old for new in nodes.members)


def _is_same_place(one: Member, other: Member) -> bool:
    """A node without peers that calls itself localhost may listen on any address of its machine."""
    if same_endpoint(one.client_endpoint, other.client_endpoint):
        return True
    if one.peer_endpoint or other.peer_endpoint:
        return False
    ports = {each.client_endpoint.rpartition(":")[2] for each in (one, other)}
    return len(ports) == 1 and any(each.client_endpoint.startswith("localhost:") for each in (one, other))


@dataclass(frozen=True, slots=True)
class Restored:
    """The row *restored* of a store."""

    cluster_id: str
    """Of the new cluster: an earlier release that restores its backups leaves the row as it is."""
    backup: str
    from_cluster_id: str
    from_index: int
    moved: bool
    """None of its nodes has the address of a member in the backup, so the original may still run."""
    ever_moved: bool
    """That holds of this restore, or of an earlier one in its chain."""
    replayed_to: str = ""
    """The time up to which the archive was replayed, if it was."""

    @classmethod
    def of(
        cls, cluster_id: bytes, nodes: Configuration, backup: str, source: Manifest, earlier: bytes | None
    ) -> Restored:
        """For a new cluster; ``earlier`` is the row in the backup."""
        before, moved = cls.decode(earlier, source.cluster_id), has_moved(source, nodes)
        ever_moved = moved or (before is not None and before.ever_moved)
        return cls(cluster_id.hex(), backup, source.cluster_id.hex(), source.index, moved, ever_moved)

    @classmethod
    def decode(cls, row: bytes | None, cluster_id: bytes | None) -> Restored | None:
        """None unless the row is about this cluster."""
        found = json.loads(row or b"{}")
        if cluster_id is None or found.get("cluster_id") != cluster_id.hex():
            return None
        return cls(**{field.name: found[field.name] for field in fields(cls) if field.name in found})

    def encode(self) -> bytes:
        """The row."""
        return json.dumps(asdict(self)).encode()

    def would_displace(self, backups: Sequence[Listed], origin: str) -> bool:
        """Whether a first save beside these backups would make a copy pass for the successor of their cluster."""
        relatives = {each.cluster_id for each in backups if each.is_kin(origin)}
        if not self.ever_moved or not relatives or self.cluster_id in relatives:
            return False
        return self.moved or self.from_cluster_id not in relatives
