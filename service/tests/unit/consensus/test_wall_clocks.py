"""What time a majority attests, whatever one clock says and however slow the network is."""

from __future__ import annotations

from itertools import permutations
from types import SimpleNamespace

import pytest
import structlog
from structlog.testing import capture_logs

from kvorum.consensus.base import frames
from kvorum.consensus.expiry.wall_clocks import KEPT_S, WallClocks
from kvorum.core.errors import RemoteError
from kvorum.statemachine.rows.ages import MARKS_MAX, SPAN_MS, Ages

NOON = 1_800_000_000_000
HOUR = 3_600_000


class Host:
    """Node 0 of three."""

    def __init__(self, ahead_ms=0):
        self.now, self.asked = 0.0, {}
        standing = SimpleNamespace(is_sole_voter=False, members=SimpleNamespace(voters=(0, 1, 2), quorum=2))
        contacts = SimpleNamespace(greetings=dict.fromkeys((1, 2)))
        outside = SimpleNamespace(
            clock=lambda: self.now, wall_ms=lambda: self.true_ms + ahead_ms, logger=structlog.get_logger()
        )
        self.clocks = WallClocks(standing, contacts, outside, 77)
        self.clocks.send = lambda peer, _, parts: self.asked.update({peer: frames.decode_clock(parts[0])[0]})
        self.clocks.tick()

    @property
    def true_ms(self):
        return NOON + int(self.now * 1000)

    def answer(self, peer, wall_ms):
        self.clocks.answer_received(peer, frames.encode_clock(self.asked[peer], wall_ms)[0])


@pytest.mark.parametrize("wrong_ms", [HOUR, -HOUR])
def test_one_wrong_clock_of_three_is_outvoted(wrong_ms):
    """With only two heard, the true time still lies between the bounds. The node with the wrong clock says so."""
    for own, first, second in permutations((wrong_ms, 0, 0)):
        host = Host(own)
        assert not host.clocks.attested().by_quorum
        host.answer(1, NOON + first)
        earliest, latest, by_quorum, by_all = host.clocks.attested()
        assert (earliest <= NOON <= latest, by_quorum, by_all) == (True, True, False)
        with capture_logs() as lines:
            host.answer(2, NOON + second)
        assert host.clocks.attested() == (NOON, NOON, True, True)
        assert [line["ahead_s"] for line in lines] == ([own / 1000] if own else [])


@pytest.mark.parametrize("answered_s", [0, 2, 4])
def test_slow_answer_widens_the_bounds_around_the_true_time(answered_s):
    """Nobody knows on which way it was held up."""
    host = Host(-HOUR)
    host.now = 4.0
    for peer in (1, 2):
        host.answer(peer, NOON + answered_s * 1000)
    host.now = 6.0
    attested = host.clocks.attested()

    assert attested.earliest_ms <= host.true_ms <= attested.latest_ms == attested.earliest_ms + 4000


def test_answers_to_another_process_and_old_ones_attest_nothing():
    """The clock that gave one may have been set since."""
    host = Host()
    host.clocks.answer_received(1, frames.encode_clock(5000, NOON)[0])
    assert not host.clocks.attested().by_quorum
    host.answer(1, NOON)
    host.now = KEPT_S
    assert not host.clocks.attested().by_quorum


def test_flawed_frames_are_refused():
    """Empty, cut short, or with a time that no clock shows."""
    for flawed in (b"", frames.encode_clock(1, NOON)[0][:-1], frames.encode_clock(1, 2**60)[0]):
        with pytest.raises(RemoteError):
            frames.decode_clock(flawed)


def test_few_marks_tell_the_age_of_many_versions():
    """None is said to be older than it is, nor younger by more than a fifteenth of what is kept."""
    ages = Ages()
    for version in range(1, 3001):
        ages = ages.with_writes(version - 1, NOON + version * 1100, 0) or ages
    ages = Ages.decode(ages.encode())

    assert len(ages.marks) == MARKS_MAX
    for version in range(0, 3001, 7):
        assert version - 200 <= ages.written_before(NOON + version * 1100, 3000) <= version
    assert ages.written_before(NOON + 3000 * 1100 + SPAN_MS, 3000) == 3000
