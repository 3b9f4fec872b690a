"""The notes on a node's peers outlast the process, and no fault of their file stops the node."""

import asyncio
from contextlib import closing

import pytest
from structlog.testing import CapturingLogger

from kvorum.core.peer_note import PeerNote
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.peer_notes import PeerNotesFile

NOTES = (PeerNote(1, 2**64 - 1, 7, 2**60, is_older_copy=False), PeerNote(2, 5, 7, 900, is_older_copy=True))


@pytest.fixture
def directory(tmp_path):
    with closing(DataDirectory.open(tmp_path / "data")) as opened:
        opened.set_cluster_id(b"c" * 16)
        yield opened


def write(directory, *versions):
    logger = CapturingLogger()
    file = PeerNotesFile(directory, logger)
    for notes in versions:
        file.write(notes)
    asyncio.run(file.close())
    return logger.calls


def read(directory):
    return PeerNotesFile(directory, CapturingLogger()).read()


def test_next_process_reads_the_last_notes(directory):
    """Closing waits for the last write."""
    assert read(directory) == ()

    write(directory, NOTES[:1], NOTES[1:], NOTES)

    assert read(directory) == NOTES


def test_notes_of_another_cluster_do_not_count(directory):
    """A directory that has promised nothing can enter another cluster."""
    write(directory, NOTES)
    directory.set_cluster_id(None)
    directory.set_cluster_id(b"d" * 16)

    assert read(directory) == ()


def test_damaged_file_gives_no_notes(directory):
    """A wrong note could make a healthy cluster wait."""
    write(directory, NOTES)
    path = directory.path / "peers.json"
    whole = path.read_bytes().rstrip()
    flipped = [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in range(len(whole))]

    for content in (b"", b"[]", b"null", bytes(100), b"\xff" * 9, whole[:-1], *flipped):
        path.write_bytes(content)
        assert read(directory) == (), content


def test_file_that_cannot_be_written_is_reported_once(directory):
    """The node tries again every few seconds, which must not flood its log."""
    (directory.path / "peers.json").mkdir()

    assert [call.method_name for call in write(directory, NOTES[:1], NOTES)] == ["warning"]
    assert read(directory) == ()
