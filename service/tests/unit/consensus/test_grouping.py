"""The wait for clients that were just answered: it ends early, is never extended, and is rare where it is in vain."""

from __future__ import annotations

import asyncio

from kvorum.consensus.grouping import GROUP_ENOUGH, LINGER_S, SKIPPED_MAX, Grouping


async def test_the_wait_ends_when_most_clients_have_written_again():
    """Those that waited before count as well, and nothing is left to run out."""
    ran_out = asyncio.Event()
    grouping = Grouping(asyncio.get_running_loop(), ran_out.set)
    assert not grouping.holds_back(1, 0)
    grouping.applied(20, waiting=12)
    assert grouping.holds_back(27, 0)
    assert not grouping.holds_back(28, 0)
    assert not grouping.holds_back(1, 0)
    await asyncio.sleep(3 * LINGER_S)
    assert not ran_out.is_set()


async def test_enough_writes_do_not_wait_for_a_thousand_others():
    """Large groups still overlap."""
    grouping = Grouping(asyncio.get_running_loop(), lambda: None)
    grouping.applied(1000, waiting=0)
    assert not grouping.holds_back(GROUP_ENOUGH, 0)


async def test_further_groups_do_not_extend_the_wait():
    """Otherwise a long replay would hold writes back for as long as it lasts."""
    ran_out = asyncio.Event()
    grouping = Grouping(asyncio.get_running_loop(), ran_out.set)
    async with asyncio.timeout(60):
        while not ran_out.is_set():
            grouping.applied(20, waiting=1)
            await asyncio.sleep(0)
    assert not grouping.holds_back(1, 0)


async def test_clients_that_do_not_return_are_waited_for_ever_more_rarely():
    """The leader still tries now and then, because the load may change."""
    ran_out = asyncio.Event()
    grouping = Grouping(asyncio.get_running_loop(), ran_out.set)
    waited = []
    for group in range(4 * SKIPPED_MAX):
        grouping.applied(20, waiting=0)
        if grouping.holds_back(1, 0):
            waited.append(group)
            await ran_out.wait()
            ran_out.clear()
    assert [0, 2, 6, 14, 30, 62, 126, 254, 510, 766] == waited
