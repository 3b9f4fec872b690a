"""What a node measures of itself, from made-up ticks."""

from itertools import cycle

import pytest

from kvorum.consensus.loop.ticker import TICK_S
from kvorum.consensus.sickness.judge import RATIO
from kvorum.consensus.sickness.waits import LOST_S, Meter, Sample


def reasons(seconds, *, late_s=(0,), cpu=0.0, store=0.0, sync_s=(), commits=True, stalled=False, trips_s=()):
    """
    Every reason that has lasted at some tick.

    ``late_s`` and ``sync_s`` repeat. ``cpu`` and ``store`` are shares of the time. The first of ``trips_s`` is the
    round trip to both peers for a second, and the last one afterwards.
    """
    meter, found, now = Meter(0.0, 0.5), set(), 0.0
    syncs, lengths = 0, cycle(sync_s or (0,))
    synced_at = next(lengths)
    for tick, late in enumerate(cycle(late_s)):
        if (now := now + TICK_S + late) > seconds:
            break
        if sync_s and now >= synced_at:
            syncs, synced_at = syncs + 1, now + next(lengths)
        for peer in (1, 2) if trips_s else ():
            meter.round_trip(now, peer, 7, trips_s[0] if now < 1 else trips_s[-1])
        meter.look_at_links((1, 2), 2)
        sample = Sample(cpu * now, store * now, syncs, bool(sync_s), tick * commits, tick + 1, 0, stalled)
        meter.look(now, late, sample)
        found |= set(list(meter.slow(now))[:1])
    return found


CASES = {
    "swift syncs": (5, {"sync_s": (0.002,)}, None),
    "syncs below the floor": (5, {"sync_s": (0.025,)}, None),
    "slow syncs": (0.7, {"sync_s": (0.2,)}, "disk"),
    "every other sync": (1, {"sync_s": (0.2, 0.002)}, "disk"),
    "slow links that peers cannot have measured yet": (1.6, {"trips_s": (0.001, 0.2)}, None),
    "one slow sync": (5, {"sync_s": (0.45, *[0.002] * 999)}, None),
    "a sync hangs": (0.6, {"sync_s": (9,)}, "disk"),
    "a large write that nobody has yet": (5, {"sync_s": (3, *[0.002] * 999), "commits": False}, None),
    "a flush of a busy node": (5, {"sync_s": (*[0.002] * 50, *[0.1] * 10, *[0.002] * 999), "cpu": 0.9}, None),
    "slow syncs of a busy node": (3, {"sync_s": (0.2,), "cpu": 0.9}, "disk"),
    "a busy loop": (5, {"late_s": (0.2,), "cpu": 0.9, "sync_s": (0.002,)}, None),
    "half a processor": (5, {"late_s": (0.2,), "cpu": 0.5}, None),
    "a starved loop": (1, {"late_s": (0.08,), "cpu": 0.1, "store": 0.3}, "cpu"),
    "one pause": (9, {"late_s": (3, *[0] * 999), "sync_s": (0.002,)}, None),
    "slow reads": (1, {"late_s": (0.2,), "store": 0.95}, "store"),
    "a stalled store": (0.6, {"stalled": True}, "store"),
    "a far node": (5, {"trips_s": (0.1,)}, None),
    "links that became slow": (1.6, {"trips_s": (0.001, 0.1)}, "network"),
    "far links that became slow": (1.6, {"trips_s": (0.05, 0.15)}, "network"),
    "links of a busy node": (5, {"trips_s": (0.001, 0.1), "cpu": 0.9}, None),
}


@pytest.mark.parametrize(("seconds", "given", "reason"), CASES.values(), ids=CASES)
def test_what_has_lasted(seconds, given, reason):
    """Within so many seconds, and nothing else."""
    assert reasons(seconds, **given) == {reason} - {None}


def test_loop_that_begins_to_stand_still_does_not_blame_its_links():
    """Its round trips are slow at once, while its mean over the whole window still has to grow."""
    meter, now = Meter(0.0, 0.5), 0.0
    for late_s, trip_s in [(0, 0.001)] * 100 + [(0.02, 0.06), (0.04, 0.06)] * 30:
        meter.round_trip(now := now + TICK_S + late_s, 1, 7, trip_s)
        meter.look_at_links([1], 2)
        meter.look(now, late_s, Sample(0, 0, 0, False, 0, 0, 0, False))

        assert "network" not in meter.slow(now)


@pytest.mark.parametrize("late_s", [0.04, 0.07, 0.2])
def test_loop_that_begins_to_stand_still_does_not_seem_swift_to_its_peers(late_s):
    """A peer's round trips wait for this loop. The peer judges its links after `LOST_S`, by slightly older news."""
    meter, now = Meter(0.0, 0.5), 0.0
    trip_s = TICK_S + late_s
    while now < LOST_S - 0.1:
        meter.look(now := now + trip_s, late_s, Sample(0, 0, 0, False, 0, 0, 0, False))

    assert meter.told(now)["network"] > trip_s / RATIO


def test_wait_for_a_processor_is_that_for_the_same_work():
    """On a crowded machine a leader and a follower both wait five times as long as they work."""
    figures = []
    for work_s in (0.02, 0.002):
        meter, late_s = Meter(0.0, 0.5), 6 * work_s
        for tick in range(1, 200):
            meter.look(now := tick * (TICK_S + late_s), late_s, Sample(tick * work_s, 0, 0, False, 0, 0, 0, False))
        figures.append(meter.figures(now)["cpu"])

    assert figures == pytest.approx([0.05, 0.05], rel=0.25)


def test_peers_are_told_of_slow_links_a_little_longer():
    """If all links recover together, the node with the oldest round trip is not slower than the others."""
    meter, told = Meter(0.0, 0.5), []
    for now, trip_s in ((0.1, 0), (0.2, 0.1), (0.3, 0), (1.3, 0)):
        meter.round_trip(now, 1, 7, trip_s)
        meter.look_at_links([1], 2)
        meter.look(now, 0, Sample(0, 0, 0, False, 0, 0, 0, False))
        told.append(meter.figures(now)["network"])

    assert told == pytest.approx([0, 0.1, 0.1, 0], abs=0.001)


@pytest.mark.parametrize("slow_ticks", [60, 99, 150])
def test_peers_are_told_of_slow_links_also_a_second_after_the_worst_round_trip(slow_ticks):
    """The first slow round trip is a little longer than the others."""
    meter, now = Meter(0.0, 0.5), 0.0
    for trip_s in [0, 0.21, *[0.2] * slow_ticks, *[0] * 50]:
        meter.round_trip(now := now + 0.01, 1, 7, trip_s)
        meter.look_at_links([1], 2)
        meter.look(now, 0, Sample(0, 0, 0, False, 0, 0, 0, False))

    assert meter.told(now)["network"] == pytest.approx(0.2, abs=0.001)


def test_peer_that_starts_farther_away_has_a_new_distance():
    """A pod may move to another region."""
    meter = Meter(0.0, 0.5)
    meter.round_trip(0, 1, process=7, trip_s=0.001)
    meter.round_trip(1, 1, process=7, trip_s=0.1)
    assert meter.distance_s(1) < 0.002

    meter.round_trip(2, 1, process=8, trip_s=0.1)
    assert meter.distance_s(1) == 0.1


def test_time_before_a_node_has_peers_is_no_wait():
    """Nor has the node measured anything in that time."""
    meter, sample = Meter(0.0, 0.5), Sample(0, 0, 0, False, 0, 0, 0, False)

    assert meter.look(60, 0, sample) == 0
    assert meter.told(61)["disk"] > 1
    assert meter.told(62)["disk"] == 0
