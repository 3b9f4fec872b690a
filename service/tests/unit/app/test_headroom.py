"""When a node stops growing, how large its files are, and whose volume decides in a cluster."""

from math import inf
from types import SimpleNamespace

import pytest

from kvorum.app.capacity.headroom import Headroom
from kvorum.config.settings import Database, Quota, Settings, Wal
from kvorum.consensus.base.frames import Report, decode_report, encode_report
from kvorum.core.ports import EngineFiles
from kvorum.core.space import Fullness, writable_bytes

MIB = 1 << 20
ROOMY, NEARLY_FULL, FULL = Fullness


def headroom_of(tmp_path, free_mib, *, embedded=False, **sections):
    space = SimpleNamespace(free_bytes=free_mib * MIB, kept_bytes=0, look=lambda: True)
    return Headroom(Settings(data_directory=tmp_path, **sections), space, embedded=embedded), space


@pytest.mark.parametrize(
    ("free", "options", "expected"),
    [
        (100_000, {}, (64, 64, 256)),
        (100_000, {"embedded": True}, (64, 8, 256)),
        (256, {}, (2, 8, 32)),
        (256, {"wal": Wal(segment_bytes=16 * MIB, retain_bytes=100 * MIB)}, (2, 16, 100)),
        (256, {"database": Database(reserve_bytes=0)}, (64, 64, 256)),
    ],
)
def test_default_sizes_shrink_on_a_small_volume(tmp_path, free, options, expected):
    """Write buffer, segment and retained log, in MiB."""
    tuning, segment_bytes, retain_bytes = headroom_of(tmp_path, free, **options)[0].sizes()
    assert (tuning.write_buffer_size_mb, segment_bytes / MIB, retain_bytes / MIB) == expected


def test_own_files_count_as_capacity_and_the_first_segment_fits(tmp_path):
    """A restart on a full volume has the store's usual sizes."""
    with (tmp_path / "table").open("wb") as file:
        file.truncate(252 * MIB)
    tuning, segment_bytes, _ = headroom_of(tmp_path, 4)[0].sizes()
    assert (tuning.write_buffer_size_mb, segment_bytes) == (2, MIB)


@pytest.mark.parametrize(
    ("free", "store", "unflushed", "share", "expected"),
    [
        (201, 199, 0, 0, ROOMY),
        (101, 299, 0, 0, NEARLY_FULL),
        (100, 300, 0, 0, FULL),
        (110, 290, 10, 0, FULL),
        (50, 350, 0, 0.9, NEARLY_FULL),
        (1025, 100_000, 0, 0, NEARLY_FULL),
        (1024, 100_000, 0, 0, FULL),
    ],
)
def test_headroom_is_a_quarter_and_at_most_a_gibibyte(tmp_path, free, store, unflushed, share, expected):
    """What is still in memory counts, and an operator's share of the volume holds."""
    headroom, _ = headroom_of(tmp_path, free, quota=Quota(volume_share=share))
    headroom.look(EngineFiles(store * MIB, 0, unflushed_bytes=unflushed * MIB), 0, 0)
    assert (headroom.fullness, headroom.write_bytes > 0) == (expected, expected != FULL)


def test_headroom_holds_the_merge_of_files_that_were_not_scaled(tmp_path):
    """Further writes would take the space that their compaction needs."""
    headroom, _ = headroom_of(tmp_path, 200)
    headroom.look(EngineFiles(180 * MIB, 0, unmerged_bytes=180 * MIB), 0, 0)
    assert headroom.fullness == FULL


@pytest.mark.parametrize(("unmerged", "unflushed"), [(0, 0), (50, 0), (50, 20), (100, 5)])
def test_writes_that_are_taken_leave_room_for_their_merge(tmp_path, unmerged, unflushed):
    """At worst, compactions stand still, and each byte goes into the log once and into the store twice."""
    headroom, _ = headroom_of(tmp_path, 150)
    headroom.look(EngineFiles(250 * MIB, 0, unmerged_bytes=unmerged * MIB, unflushed_bytes=unflushed * MIB), 0, 0)
    taken = headroom.write_bytes / MIB
    assert taken > 0
    assert 150 - unflushed - 3 * taken > 1.2 * (unmerged + unflushed + 2 * taken)


def test_log_gives_way_to_a_merge(tmp_path):
    """More than half of the headroom is free, but that is too little for the merge."""
    headroom, _ = headroom_of(tmp_path, 90)
    headroom.look(EngineFiles(260 * MIB, 0, unmerged_bytes=10 * MIB), 50 * MIB, 0)
    assert not headroom.is_used_up
    headroom.look(EngineFiles(260 * MIB, 0, unmerged_bytes=90 * MIB), 50 * MIB, 0)
    assert headroom.is_used_up


def test_headroom_beside_other_files_is_well_above_the_reserve(tmp_path):
    """A quarter of what is left would let the node withdraw before it refuses a write."""
    headroom, space = headroom_of(tmp_path, 200)
    space.kept_bytes = 64 * MIB
    headroom.look(EngineFiles(MIB, 0), 0, 0)
    assert headroom.fullness == FULL


def test_unfinished_compaction_refuses_no_write(tmp_path):
    """Its files use the headroom, which is for them. The files of another program do refuse writes."""
    headroom, space = headroom_of(tmp_path, 120)
    headroom.look(EngineFiles(280 * MIB, 0), 0, 0)
    space.free_bytes = 60 * MIB
    headroom.look(EngineFiles(280 * MIB, 0, is_writing=True), 0, 0)
    assert headroom.fullness == NEARLY_FULL
    headroom.look(EngineFiles(280 * MIB, 0), 0, 0)
    assert headroom.fullness == FULL


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        (ROOMY, [ROOMY, FULL], 7),
        (ROOMY, [FULL, FULL], 0),
        (ROOMY, [FULL], 0),
        (NEARLY_FULL, [NEARLY_FULL, FULL], 7),
        (FULL, [ROOMY, ROOMY], inf),
        (FULL, [ROOMY], 0),
        (NEARLY_FULL, [], 7),
    ],
)
def test_roomiest_quorum_decides(own, others, expected):
    """Of three voters, some of which are out of reach."""
    assert writable_bytes(own, 7, others, 2) == expected


@pytest.mark.parametrize("fullness", Fullness)
def test_report_carries_the_fullness_beside_its_other_flags(fullness):
    """Earlier releases read only the lower flags."""
    report = Report(True, "leader", True, 1, 0, 2, 2, 3, 4, True, True, True, fullness)
    assert decode_report(encode_report(report)[0]) == report
