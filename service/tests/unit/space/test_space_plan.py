"""When a node stops growing, trims its log and withdraws, and whose volume decides in a cluster. Sizes are in MiB."""

from math import inf

import pytest

from kvorum.consensus.base.frames import Report, decode_report, encode_report
from kvorum.core.ports import EngineFiles
from kvorum.space.lows import PERIOD_S
from kvorum.space.plan import Plan, plan
from kvorum.space.usage import Disk, Disks, Fullness, Limits, Usage

MIB = 1 << 20
ROOMY, NEARLY_FULL, FULL = Fullness
PLAIN = Limits(min_free_bytes=0, keeps_headroom=True)
DEFAULT = Limits(min_free_bytes=64 * MIB, keeps_headroom=True)
FIRST = Plan()


def planned(free, store=0, log=0, *, total=None, limits=PLAIN, last=FIRST, unmerged=0, unflushed=0, **usage):
    files = EngineFiles(store * MIB, 0, False, False, unmerged * MIB, unflushed * MIB, usage.pop("is_writing", False))
    disk = Disk(free * MIB, (total or free + store + log) * MIB)
    return plan(limits, Disks.one(disk), Usage(files, log * MIB, **usage), last)


@pytest.mark.parametrize(
    ("free", "fullness", "writable", "trims", "withdraws"),
    [
        (160, NEARLY_FULL, 26.25, False, False),
        (100, FULL, 0, False, False),
        (50, FULL, 0, False, False),
        (49, FULL, 0, True, False),
        (20, FULL, 0, True, False),
        (19, FULL, 0, True, True),
    ],
)
def test_example_of_the_module(free, fullness, writable, trims, withdraws):
    """A disk of 400 with a log of 40."""
    made = planned(free, 360 - free, 40, limits=DEFAULT)
    assert (made.fullness, made.writable_bytes / MIB) == (fullness, writable)
    assert (made.must_trim_log, made.must_withdraw) == (trims, withdraws)
    assert made.store_may_grow_bytes == made.log_for_archive_bytes == made.log_for_snapshot_bytes == (free - 100) * MIB


def test_volume_below_the_default_reserve_has_room_up_to_its_headroom():
    """For a second store, and for the log that an archiver or a snapshot needs."""
    made = planned(60, 2, 2, limits=DEFAULT)
    assert made.next_store_may_take_bytes == made.store_may_grow_bytes == 44 * MIB
    assert made.log_for_archive_bytes == made.log_for_snapshot_bytes == 44 * MIB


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
def test_headroom_is_a_quarter_and_at_most_a_gibibyte(free, store, unflushed, share, expected):
    """What is still in memory counts, and an operator's share of the volume holds."""
    made = planned(free, store, unflushed=unflushed, limits=PLAIN._replace(volume_share=share))
    assert (made.fullness, made.writable_bytes > 0) == (expected, expected != FULL)


def test_full_disk_takes_writes_again_only_after_some_slack():
    """A sixteenth of the headroom of 100."""
    full = planned(100, 300)
    assert [planned(free, 400 - free, last=full).full_by for free in (106, 107)] == ["disk", None]


def test_headroom_holds_the_merge_of_files_that_were_not_scaled():
    """Further writes would take the space that their compaction needs."""
    assert planned(200, 180, unmerged=180).fullness == FULL


@pytest.mark.parametrize(("unmerged", "unflushed"), [(0, 0), (50, 0), (50, 20), (100, 5)])
def test_writes_that_are_taken_leave_room_for_their_merge(unmerged, unflushed):
    """At worst, compactions stand still, and each byte goes into the log once and into the store twice."""
    taken = planned(150, 250, unmerged=unmerged, unflushed=unflushed).writable_bytes / MIB
    assert taken > 0
    assert 150 - unflushed - 3 * taken > 1.2 * (unmerged + unflushed + 2 * taken)


def test_log_gives_way_to_a_merge():
    """More than half of the headroom is free, but that is too little for the merge."""
    assert [planned(90, 260, 50, unmerged=unmerged).must_trim_log for unmerged in (10, 90)] == [False, True]


def test_headroom_beside_other_files_is_well_above_the_minimum():
    """A quarter of what is left would let the node withdraw before it refuses a write."""
    assert planned(200, 1, total=10_000, limits=DEFAULT).fullness == FULL


def test_unfinished_compaction_refuses_no_write():
    """Its files use the headroom, which is for them. The files of another program do refuse writes."""
    before = planned(120, 280)
    assert planned(60, 280, last=before, is_writing=True).fullness == NEARLY_FULL
    assert planned(60, 280, last=before).fullness == FULL


@pytest.mark.parametrize(
    ("free", "peers", "expected"),
    [
        (300, (ROOMY, FULL), "own"),
        (300, (FULL, FULL), 0),
        (300, (FULL,), 0),
        (150, (NEARLY_FULL, FULL), "own"),
        (50, (ROOMY, ROOMY), inf),
        (50, (ROOMY, NEARLY_FULL), 0),
        (50, (ROOMY,), 0),
        (150, (), "own"),
    ],
)
def test_roomiest_quorum_decides(free, peers, expected):
    """Of three voters, some of which are out of reach."""
    own = planned(free, 400 - free).writable_bytes
    assert planned(free, 400 - free, peers=peers, quorum=2).writable_bytes == (own if expected == "own" else expected)


def test_burst_that_fills_the_leader_will_fill_its_roomy_peers_too():
    """Their reports are older than the burst."""
    assert planned(400, peers=(ROOMY, ROOMY), quorum=2, uncommitted_bytes=100 * MIB).writable_bytes == 0


def writable_on_roomy_peers(*looks):
    """Each look has its time, the free space and the store. The disk has 400; other files take the rest."""
    made = FIRST
    for now, free, store in looks:
        made = planned(free, store, total=400, last=made, peers=(ROOMY, ROOMY), quorum=2, now=now)
    return made.writable_bytes / MIB


@pytest.mark.parametrize("first_at", [0.0, 0.3, 0.6])
def test_stream_that_fills_the_leader_is_stopped_before_the_reports_arrive(first_at):
    """Wherever in a period the stream begins."""
    assert writable_on_roomy_peers((0, 250, 150), (first_at, 250, 150), (0.8, 150, 250), (1.0, 100, 300)) == 0


def test_space_that_was_free_only_between_two_looks_counts():
    """The peers have compacted too, and their reports date from that moment."""
    assert writable_on_roomy_peers((0, 100, 300), (0.1, 250, 150), (0.2, 100, 300)) == 0


def test_full_leader_takes_any_write_once_its_peers_had_time_to_report():
    """The peers have larger disks."""
    assert writable_on_roomy_peers((0, 250, 150), *((periods * PERIOD_S, 100, 300) for periods in (1, 2))) == inf


def test_leader_that_other_files_fill_takes_any_write_at_once():
    """Its own growth does not explain the lack."""
    assert writable_on_roomy_peers((0, 250, 150), (0.25, 30, 150), (0.3, 10, 170)) == inf


def test_leader_with_a_smaller_disk_fills_up_without_a_refusal():
    """The peers had a whole headroom left, and only 12 of that are used since."""
    assert writable_on_roomy_peers((0, 110, 290), (0.25, 98, 302)) == 16


@pytest.mark.parametrize("fullness", Fullness)
def test_report_carries_the_fullness_beside_its_other_flags(fullness):
    """Earlier releases read only the lower flags."""
    report = Report(True, "leader", True, 1, 0, 2, 2, 3, 4, True, True, True, fullness)
    assert decode_report(encode_report(report)[0]) == report


@pytest.mark.parametrize(
    ("quota", "share", "expected"), [(0, 0.0, 0), (500, 0.0, 500), (0, 0.5, 400), (500, 0.5, 400), (300, 0.5, 300)]
)
def test_quota_is_the_lower_of_bytes_and_share(quota, share, expected):
    """Reached exactly at the limit, and never where there is none. The log takes its part of the share."""
    limits = Limits(0, False, quota * MIB, share)
    reached, below = (planned(1, store, 100, total=1000, limits=limits) for store in (expected, max(0, expected - 1)))
    assert (reached.quota_bytes / MIB, reached.is_over_quota, below.is_over_quota) == (expected, expected > 0, False)


def test_share_that_the_log_has_taken_is_still_a_quota():
    """0 would mean none."""
    assert planned(900, 0, 100, limits=Limits(0, False, 0, 0.05)).quota_bytes == 1


@pytest.mark.parametrize(("share", "for_archive"), [(0.0, 650), (0.5, 150)])
def test_only_a_share_of_the_volume_limits_the_log(share, for_archive):
    """A limit in bytes is about the store alone, so it takes nothing from an archiver."""
    made = planned(650, 250, 100, limits=Limits(0, False, 260 * MIB, share))
    assert (made.log_for_archive_bytes / MIB, made.store_may_grow_bytes / MIB) == (for_archive, 10)


def test_quota_follows_a_volume_that_is_enlarged():
    """Nobody has to clear anything."""
    limits = Limits(0, False, 0, 0.5)
    full = planned(500, 500, limits=limits)
    assert (full.full_by, planned(1500, 500, limits=limits, last=full).full_by) == ("quota", None)


def plans(total, *frees, limits=DEFAULT):
    made = [FIRST]
    for free in frees:
        made.append(planned(free, total=total, limits=limits, last=made[-1]))
    return made[1:]


def test_node_that_has_withdrawn_returns_at_twice_the_minimum():
    """A node should not switch back and forth."""
    withdraws = [each.must_withdraw for each in plans(10_000, 65, 64, 63, 64, 100, 127, 128, 64, 10)]
    assert withdraws == [False, False, True, True, True, True, False, False, True]


def test_minimum_is_at_most_a_twentieth_of_a_small_volume():
    """A volume is never all minimum."""
    made = plans(100, 6, 4, 9, 10, 9)
    assert [each.must_withdraw for each in made] == [False, True, True, False, False]
    assert [each.is_ample for each in made] == [False, False, False, True, False]


def test_node_without_a_minimum_never_withdraws():
    """Log and store alone say when the disk is full."""
    [made] = plans(10_000, 0, limits=Limits(0, False))
    assert (made.must_withdraw, made.is_ample, made.is_full) == (False, False, False)


def apart(*, directory=(900, 1000), log=(900, 1000), store=(900, 1000), limits=DEFAULT, is_mount_point=False):
    """A store of 100 and a log of 50, each on a disk of its own. A disk is its free and its total size."""
    own, of_log, of_store = (Disk(f * MIB, t * MIB, n) for n, (f, t) in enumerate((directory, log, store)))
    disks = Disks(own, of_log, of_store, own if is_mount_point else of_store)
    return plan(limits, disks, Usage(EngineFiles(100 * MIB, 0), 50 * MIB), FIRST)


def test_store_is_judged_by_its_own_disk():
    """Trimming a log on another disk would not help it."""
    beside_small_disks = apart(directory=(10, 100), log=(30, 100))
    assert (beside_small_disks.full_by, beside_small_disks.next_store_may_take_bytes / MIB) == (None, 650)
    on_small_disk = apart(store=(15, 115))
    assert (on_small_disk.full_by, on_small_disk.is_ample, on_small_disk.must_trim_log) == ("disk", True, False)


def test_log_is_trimmed_for_its_own_disk_and_takes_nothing_from_the_share_of_the_store():
    """A short disk of the log refuses no write."""
    made = apart(log=(7, 57), limits=DEFAULT._replace(volume_share=0.5))
    assert (made.must_trim_log, made.full_by, made.quota_bytes / MIB) == (True, None, 500)
    assert made.log_for_archive_bytes == made.log_for_snapshot_bytes < 0


def test_store_after_a_mount_point_needs_room_on_the_disk_of_the_directory():
    """A mount point cannot be replaced."""
    assert apart(directory=(400, 400), is_mount_point=True).next_store_may_take_bytes / MIB == 300


@pytest.mark.parametrize(("place", "withdraws"), [("directory", True), ("store", True), ("log", False)])
def test_node_withdraws_for_the_disks_of_directory_and_store(place, withdraws):
    """At a twentieth of that disk."""
    assert [apart(**{place: (free, 1000)}).must_withdraw for free in (50, 49)] == [False, withdraws]


@pytest.mark.parametrize(("directory", "store"), [(10_000, 400), (400, 10_000)])
def test_share_is_of_the_larger_disk(directory, store):
    """A tenth of the small disk is less than the store, with which a cluster of 0.11.0 may run."""
    disks = {"directory": (directory, directory), "store": (store - 100, store)}
    made = apart(**disks, limits=DEFAULT._replace(volume_share=0.1))
    assert (made.quota_bytes / MIB, made.full_by) == (1000, None)
