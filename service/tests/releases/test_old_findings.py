"""What an earlier release kept of a rebuild, of a replica that differs, and of damage keeps its meaning."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest
import structlog

from kvorum.core.damage import Fault, Finding
from kvorum.integrity.mark import decode_mark
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.peer_notes import PeerNotesFile
from tests.releases.old_data import command
from tests.releases.released import since
from tests.releases.write_findings import GROUPS, LOST, ODD, REBUILT, UNREADABLE, store_of
from tests.support.damage import is_damaged, key_of, scan_of, value_of
from tests.support.harness import says
from tests.support.waiting import eventually

pytestmark = pytest.mark.parametrize("release", since("0.11.0"), ids=str)


@pytest.fixture
def cluster(release, make_cluster):
    """Three nodes on the old directories, not yet started. Another test's node may listen at an old address."""
    cluster = make_cluster(patient=False)
    release.extract("findings", cluster.folder)
    command("member", "relocate", "--config", str(cluster.config), "--force")
    return cluster


async def start(*nodes) -> None:
    for node in nodes:
        node.start()
    for node in nodes:
        await eventually(lambda node=node: "scan" in node.page(), f"{node} has opened its data")


async def test_rebuild_and_difference_are_known_and_the_failed_read_passes(release, cluster) -> None:
    """Node 1 starts last. Without it no piece can be compared, so the scan's results come from the files."""
    expected = release.expected("findings")
    rebuilt, unreadable, odd = cluster.nodes

    await start(rebuilt, odd)

    for node in (rebuilt, odd):
        assert scan_of(node)["differing_groups"] == expected["scan"]["differing_groups"] == GROUPS
        assert scan_of(node)["last_complete"].items() >= expected["scan"]["last_complete"].items()
    assert rebuilt.page()["rebuild"]["last_done_ms"] == expected["rebuilt_ms"]
    times = [node.metrics()["kvorum_node_last_rebuild_timestamp_seconds"] for node in (rebuilt, odd)]
    assert times == [expected["rebuilt_ms"] / 1000, 0]

    await start(unreadable)

    await says(unreadable, expected["cause"])
    await eventually(lambda: not is_damaged(unreadable), "the failed read has passed")
    assert not (store_of(cluster, UNREADABLE) / "DAMAGED").exists()
    assert scan_of(unreadable)["differing_groups"] == GROUPS


async def test_rebuild_ends_the_difference_and_the_old_scan_is_finished(release, cluster) -> None:
    """The difference names the store that is replaced. A new scan would have today's date."""
    began_ms = release.expected("findings")["began_ms"]
    rebuilt, unreadable, _ = cluster.nodes
    await start(*cluster.nodes)
    await eventually(lambda: not is_damaged(unreadable), "the failed read has passed")
    await eventually(rebuilt.ready, "a ready node")

    await asyncio.to_thread(command, "member", "rebuild", str(ODD), "--endpoints", rebuilt.endpoint)

    def is_finished() -> bool:
        scans = map(scan_of, cluster.nodes)
        return all((scan["differing_groups"], scan["last_complete"]["time_ms"]) == ([], began_ms) for scan in scans)

    await eventually(is_finished, "no difference, and the end of the old scan")
    await cluster.holds({key_of(LOST): value_of(LOST)})


def test_marks_are_read_field_by_field(release, tmp_path) -> None:
    """A line that is not understood counts as a wrong checksum, with the whole line as its cause."""
    checksum, read = (release.extract(kind, tmp_path / kind) for kind in ("notes", "findings"))
    (of_checksum,) = tmp_path.glob("notes/data/*/state*/DAMAGED")
    (of_read,) = tmp_path.glob(f"findings/data/node_{UNREADABLE}/state*/DAMAGED")
    (table,) = (table for table in of_checksum.parent.glob("*.sst") if table.name in checksum["cause"])
    offset = int(checksum["cause"].partition(" offset ")[2].split()[0])

    assert decode_mark(of_checksum.read_text()) == [
        Finding(checksum["cause"], Fault.CHECKSUM, f"{table.parent.name}/{table.name}", offset)
    ]
    assert decode_mark(of_read.read_text()) == [Finding(read["cause"], Fault.READ, read["unreadable"])]


def test_mark_of_an_outvoted_node_keeps_its_meaning(release, tmp_path) -> None:
    """A release before 0.12.0 left such a node unmarked."""
    release.extract("findings", tmp_path)

    marks = tmp_path.glob(f"data/node_{ODD}/state*/DAMAGED")

    faults = [finding.fault for mark in marks for finding in decode_mark(mark.read_text())]
    assert faults == [Fault.OUTVOTED] * release.is_since("0.12.0")


def test_notes_on_peers_count_after_the_release_has_relocated_them(release, tmp_path) -> None:
    """No node has run since. The notes of another cluster id would be ignored."""
    release.extract("findings", tmp_path)

    with closing(DataDirectory.open(tmp_path / "data" / f"node_{REBUILT}")) as directory:
        notes = PeerNotesFile(directory, structlog.get_logger()).read()

    assert sorted(note.node_id for note in notes) == [UNREADABLE, ODD]
