"""Archives without a node: an entry a second, and backups that are only names."""

from datetime import UTC, datetime

from kvorum.backup.archive import History
from kvorum.backup.archive_writer import ArchiveWriter
from kvorum.backup.folders import Directory
from kvorum.core.entries import Entry, EntryKind

CLUSTER = "ab" * 16
T0 = 1_900_000_000_000


def entry(index, payload=b"x"):
    return Entry.create(index, 3, EntryKind.COMMAND, T0 + 1000 * index, payload)


def archive(path, *ends, cluster=CLUSTER, payload=b"x"):
    """Pieces between these indexes; returns their files."""
    writer = ArchiveWriter(cluster, ends[0], T0 + 1000 * ends[0])
    files = []
    for end in ends[1:]:
        writer.add([entry(index, payload) for index in range(writer.last + 1, end + 1)])
        sealed = writer.seal()
        sealed.store(Directory(path))
        files.append(path / "kvorum-archive" / cluster / str(sealed.piece.shelf) / sealed.piece.name)
    return files


def backup(path, index, ahead_s=0):
    time = datetime.fromtimestamp(T0 / 1000 + index + ahead_s, UTC)
    (path / f"kvorum-{time:%Y%m%dT%H%M%SZ}-{CLUSTER}-{index}.snapshot.zst").write_bytes(b"whole")


def history(path):
    return History(Directory(path), CLUSTER)
