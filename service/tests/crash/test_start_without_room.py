"""A start on a disk that has no room for a copy of the log's last group, and a crash at each call of that start."""

import errno
import random
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from kvorum.core.entries import EntryBatch, HardState
from kvorum.core.errors import StorageFailedError
from kvorum.storage.wal.recovery import recover
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum_sim.crash.images import durable_part, images_of
from kvorum_sim.filesystem import Act, SimulatedFiles
from tests.unit.storage.log_under_test import entry

DIRECTORY = Path("log")
SEGMENT_BYTES = 4096
ROOM_BYTES = 512
VOTE = HardState(1, 2)

each_place = pytest.mark.parametrize("size", [700, 5000], ids=["inside a segment", "at the head of a segment"])


def opened(system):
    return SegmentedLog.open(
        DIRECTORY, run_on_loop=lambda _: None, fail=pytest.fail, segment_bytes=SEGMENT_BYTES, system=system
    )


def cramped(files):
    def allocate(descriptor, offset, size):
        if size > ROOM_BYTES:
            raise OSError(errno.ENOSPC, "No space left on device")
        files.system.allocate(descriptor, offset, size)

    return replace(files.system, allocate=allocate)


def append(log, *entries):
    """One group for each entry."""
    for each in entries:
        log._commit([(each.index, VOTE, EntryBatch([each]))])
    log._report()


def held(log):
    return [each.record for each in log.read(1, int(log.statistics()["last_index"]), 1 << 20)]


def two_entries(size):
    return entry(1, 1, b"first"), entry(2, 1, b"x" * size)


@each_place
def test_log_goes_on_after_the_group_that_it_has_kept(size):
    """Also after a second start that lacks room."""
    files, entries = SimulatedFiles(random.Random(0)), [*two_entries(size), entry(3, 1, b"third")]
    append(opened(files.system), *entries[:2])
    opened(cramped(files))

    log = opened(replace(files.system, allocate=_first_is_cramped(files)))
    append(log, entries[2])

    assert held(log) == held(opened(files.system)) == [each.record for each in entries]


def _first_is_cramped(files):
    calls = iter([cramped(files).allocate])

    def allocate(*arguments):
        next(calls, files.system.allocate)(*arguments)

    return allocate


@each_place
def test_crash_in_such_a_start_loses_nothing(size):
    """The last group was acknowledged, and a torn one follows it."""
    files, entries = SimulatedFiles(random.Random(0)), two_entries(size)
    append(log := opened(files.system), *entries)
    newest = log.segments()[-1]
    files.system.write(files.system.open_to_write(newest.path), [bytes(1024), b"torn"], newest.end)
    files = SimulatedFiles.holding(random.Random(0), files.contents())
    before = files.names

    opened(cramped(files))

    # Images put zeros where a sector of a write is lost. This write leaves the same bytes, whichever sectors are lost.
    again = next(step for step in files.journal if step.act == Act.WRITE)
    assert again.file.durable[again.offset :].startswith(again.data)
    journal = [step for step in files.journal if step is not again]
    images = {image.digest: image for image in images_of(journal, random.Random(0), before) if not image.garbled}
    assert len(images) > 3
    for image in images.values():
        log = opened(SimulatedFiles.holding(random.Random(0), image.contents).system)
        assert (held(log), log.recovered.hard_state) == ([each.record for each in entries], VOTE), image.kind


@each_place
def test_group_whose_sync_has_failed_is_durable_after_such_a_start(size):
    """It stands only in the page cache, and another sync alone would not write it."""
    files, entries = SimulatedFiles(random.Random(0)), two_entries(size)

    def sync_data(descriptor):
        files.fail_next = "sync" if b"x" * size in files.journal[-1].data else None
        files.system.sync_data(descriptor)

    with pytest.raises(StorageFailedError, match="fsync"):
        append(opened(replace(files.system, sync_data=sync_data)), *entries)

    opened(cramped(files))

    disk = SimulatedFiles.holding(random.Random(0), durable_part(files.journal, {}))
    assert recover(DIRECTORY, disk.system).state.last_index == 2


def test_failed_sync_of_the_directory_is_not_taken_for_a_lack_of_room():
    """A start syncs the directory for its new segment, and again at its end."""
    files, syncs = SimulatedFiles(random.Random(0)), count(1)
    append(opened(files.system), *two_entries(700))

    def sync_directory(path):
        if next(syncs) == 2:
            raise OSError(errno.ENOSPC, "No space left on device")
        files.system.sync_directory(path)

    with pytest.raises(StorageFailedError, match="fsync"):
        opened(replace(files.system, sync_directory=sync_directory))
