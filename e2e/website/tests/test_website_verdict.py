"""The verdict on the site's run notices each kind of loss, and a run that tried too little."""

from dataclasses import replace

import pytest

from website.verdict import Record, conclude, faults

NEWS = ["ordered a-0", "ordered a-1", "shipped a-1", "shipped a-0"]
GOOD = Record(
    budget_bytes=1,
    is_in_memory=True,
    crawled_bytes=10,
    was_cached=True,
    was_evicted=True,
    was_emptied=True,
    jobs_at_kill=1,
    logins={"ana": ["ana", "ana"]},
    orders={"a-0": "a-0", "a-1": "a-1"},
    shipped=["a-1", "a-0"],
    news=[NEWS, NEWS],
    clocks=["12:00:00 UTC", "12:00:00 UTC"],
)
FLAWS = {
    "failed requests": {"errors": ["/article/1: 500"]},
    "lost logins": {"logins": {"ana": ["ana", "Log in"]}},
    "lost results": {"orders": {"a-0": "a-0", "a-1": "None"}},
    "lost jobs": {"shipped": ["a-0"]},
    "repeated jobs": {"shipped": ["a-0", "a-1", "a-0"]},
    "lost messages of page 1": {"news": [NEWS, NEWS[:-1]]},
    "repeated messages of page 0": {"news": [NEWS + NEWS[-1:], NEWS]},
    "out of order": {"news": [NEWS, NEWS[::-1]]},
    "outlived its leader": {"was_emptied": False},
    "reached the disk": {"stored_bytes": 1},
    "no cached article": {"was_cached": False},
    "evicted nothing": {"was_evicted": False},
    "not killed": {"jobs_at_kill": 2},
    "beat": {"clocks": ["12:00:00 UTC", ""]},
    "nobody": {"logins": {}},
}


@pytest.mark.parametrize("words", FLAWS)
def test_each_flaw_fails_the_run(words):
    """The same record without the flaw passes."""
    assert faults(GOOD) == []
    assert words in faults(replace(GOOD, **FLAWS[words]))[0]


@pytest.mark.parametrize("slowness", [{"crawled_bytes": 9}, {"late": ["/article/1"]}])
def test_a_missed_time_is_forgiven_on_request_and_hides_no_loss(slowness, capsys):
    """It is reported in any case."""
    slow = replace(GOOD, **slowness)

    assert conclude(GOOD, report_times=False)
    assert conclude(slow, report_times=True)
    assert not conclude(slow, report_times=False)
    assert not conclude(replace(slow, **FLAWS["lost jobs"]), report_times=True)
    assert capsys.readouterr().out.count("MISSED") == 3


def test_the_durable_cache_may_keep_its_pages():
    """On the disk, and beyond the leader's death."""
    assert faults(replace(GOOD, is_in_memory=False, was_emptied=False, stored_bytes=10)) == []
