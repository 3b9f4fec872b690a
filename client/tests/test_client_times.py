"""The table of times: how its entries relate to each other, to the nodes' times, and to the manual."""

from __future__ import annotations

import re
from pathlib import Path
from random import Random

import pytest

from kvorum.config.settings import Settings
from kvorum.security.handshakes import HANDSHAKE_S
from kvorum_client import KvorumClient
from kvorum_client._base import times
from kvorum_client._connections.connection import LOOKS

DOCS = Path(__file__).parents[2] / "docs"
CLIENT = KvorumClient(["node:1"]).caller.settings
NOTICED_S = times.SUSPECT_S + times.SUSPECT_S / LOOKS
"""A connection looks at its calls only so often."""


def test_each_step_against_silence_comes_before_the_next():
    """Otherwise a costlier remedy would come before a cheaper one had its chance."""
    of_a_call = [times.USUAL_REPLY_S, NOTICED_S, NOTICED_S + times.MOVE_CALLS_S, CLIENT.attempt_timeout_s]
    of_a_question = [times.STATUS_OVERDUE_S, times.MOVE_WATCHES_S, times.MOVE_CALLS_S, CLIENT.status_timeout_s]
    of_a_dial = [times.REDIAL_S, times.MOVE_WATCHES_S, times.REACHED_REDIAL_S, CLIENT.connect_timeout_s]
    of_probes = [times.LAG_S, times.LIVELY_PROBE_S, times.QUESTION_S, times.IDLE_PROBE_S, times.DEAD_LINK_S]

    for steps in (of_a_call, of_a_question, of_a_dial, of_probes):
        assert steps == sorted({*steps})


def test_excuses_end_before_an_attempt_does():
    """A late loop and a rush may come together. A call also has time for a second attempt after the longest rest."""
    assert NOTICED_S + times.MOVE_CALLS_S + 2 * times.EXCUSE_S < CLIENT.attempt_timeout_s
    assert 2 * CLIENT.attempt_timeout_s + times.GIVEN_REST.longest_s + times.RETRY.longest_s < CLIENT.timeout_s


def test_times_fit_those_of_the_nodes():
    """With their default settings."""
    consensus = Settings.model_fields["consensus"].annotation()
    election_s, heartbeat_s = consensus.election_timeout_ms / 1000, consensus.heartbeat_interval_ms / 1000

    assert 2 * heartbeat_s < times.LAG_S < times.SUSPECT_S <= election_s / 2
    assert election_s <= times.QUESTION_S < times.MEMBER_GONE_S
    assert times.REACHED_REDIAL_S < times.HANDSHAKE_LIMIT_S == HANDSHAKE_S


def test_members_are_learned_as_the_guarantees_say():
    """The probes of an idle watcher tell them in time, so it needs no further question."""
    assert times.IDLE_PROBE_S < times.REFRESH_S == CLIENT.leader_refresh_s == 5


def test_manual_gives_the_times_after_which_a_node_is_left():
    """In the order of its table."""
    section = (DOCS / "python/details.md").read_text().partition("## A sick node")[2].partition("\n#")[0]
    probes = (times.LIVELY_PROBE_S, times.QUESTION_S, times.IDLE_PROBE_S)
    of_calls = [times.SUSPECT_S, NOTICED_S + times.MOVE_CALLS_S, times.EXCUSE_S, CLIENT.attempt_timeout_s]
    of_watches = [times.SUSPECT_S, times.LAG_S, *(gap_s + times.MOVE_WATCHES_S for gap_s in probes)]

    given = [float(each) for each in re.findall(r"([\d.]+) s\b", section)]
    assert given == pytest.approx([times.REDIAL_S, *of_calls, *of_watches])


@pytest.mark.parametrize("backoff", [times.RETRY, times.GIVEN_REST, times.SPARE_REST, times.Backoff(factor=1e300)])
def test_pauses_grow_to_their_limit_and_never_overflow(backoff):
    """However long the outage lasts."""
    first, last = (backoff.pause(failures, Random(1)) for failures in (1, 10**400))

    assert backoff.first_s / 2 <= first <= backoff.first_s
    assert backoff.longest_s / 2 <= last <= backoff.longest_s
