"""The wait for clients that were just answered: it ends early, is never extended, and is rare where it is in vain."""

from __future__ import annotations

import asyncio
import heapq
import itertools
import random
import time
from types import SimpleNamespace

import pytest

from kvorum.consensus.requests.grouping import GROUP_ENOUGH, LINGER_S, SKIPPED_MAX, Grouping


async def test_the_wait_ends_when_most_clients_have_written_again():
    """Those that waited before count as well, and nothing is left to run out."""
    ran_out = asyncio.Event()
    grouping = Grouping(asyncio.get_running_loop(), time.monotonic, ran_out.set)
    assert not grouping.holds_back(1, 0)
    grouping.applied(20, waiting=12)
    assert grouping.holds_back(27, 0)
    assert not grouping.holds_back(28, 0)
    assert not grouping.holds_back(1, 0)
    await asyncio.sleep(3 * LINGER_S)
    assert not ran_out.is_set()


async def test_enough_writes_do_not_wait_for_a_thousand_others():
    """Large groups still overlap."""
    grouping = Grouping(asyncio.get_running_loop(), time.monotonic, lambda: None)
    grouping.applied(1000, waiting=0)
    assert not grouping.holds_back(GROUP_ENOUGH, 0)


async def test_further_groups_do_not_extend_the_wait():
    """Otherwise a long replay would hold writes back for as long as it lasts."""
    ran_out = asyncio.Event()
    grouping = Grouping(asyncio.get_running_loop(), time.monotonic, ran_out.set)
    async with asyncio.timeout(60):
        while not ran_out.is_set():
            grouping.applied(20, waiting=1)
            await asyncio.sleep(0)
    assert not grouping.holds_back(1, 0)


async def test_clients_that_do_not_return_are_waited_for_ever_more_rarely():
    """The leader still tries now and then, because the load may change."""
    ran_out = asyncio.Event()
    grouping = Grouping(asyncio.get_running_loop(), time.monotonic, ran_out.set)
    waited = []
    for group in range(4 * SKIPPED_MAX):
        grouping.applied(20, waiting=0)
        if grouping.holds_back(1, 0):
            waited.append(group)
            await ran_out.wait()
            ran_out.clear()
    assert [0, 2, 6, 14, 30, 62, 126, 254, 510, 766] == waited


class Clients:
    """Writes on virtual time, against a leader whose groups take a millisecond each, however many overlap."""

    def __init__(self):
        self.now, self.waiting, self.under_way, self.groups, self.written = 0.0, 0, 0, 0, 0
        self.timers, self.order, self.answered = [], itertools.count(), lambda: None
        self.grouping = Grouping(self, self.time, self.flush)

    def time(self):
        return self.now

    def call_later(self, seconds, call):
        timer = SimpleNamespace(call=call)
        timer.cancel = lambda: setattr(timer, "call", lambda: None)
        heapq.heappush(self.timers, (self.now + seconds, next(self.order), timer))
        return timer

    def write(self):
        self.waiting += 1
        self.flush()

    def flush(self):
        if self.waiting and not self.grouping.holds_back(self.waiting, self.under_way):
            size, self.waiting = self.waiting, 0
            self.under_way += size
            self.groups += 1
            self.call_later(0.001, lambda: self.apply(size))

    def apply(self, size):
        self.under_way -= size
        self.written += size
        for _ in range(size):
            self.answered()
        self.flush()

    def run(self, seconds):
        while self.timers and self.now < seconds:
            self.now, _, timer = heapq.heappop(self.timers)
            timer.call()


@pytest.mark.parametrize(("rate", "size_from", "size_to"), [(300, 1, 1), (2000, 5, 11)])
def test_steady_stream_of_writes_is_appended_in_groups(rate, size_from, size_to):
    """They come at random times. Few are not worth a wait."""
    clients, chance = Clients(), random.Random(1)

    def arrive():
        clients.write()
        clients.call_later(chance.expovariate(rate), arrive)

    arrive()
    clients.run(17)

    assert size_from - 0.01 <= clients.written / clients.groups <= size_to


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2, 8, 15])
def test_clients_that_wait_for_their_answers_keep_their_rate(count):
    """A distance between groups would leave them a third of it."""
    clients, chance = Clients(), random.Random(1)
    clients.answered = lambda: clients.call_later(chance.uniform(0, 0.0004), clients.write)
    for _ in range(count):
        clients.answered()
    clients.run(10)

    assert clients.written >= 0.98 * count * 10 / 0.0012
