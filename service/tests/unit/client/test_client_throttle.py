"""Programs behind their throttles, on virtual time, at a queue that refuses what would wait for a quarter second."""

import asyncio
import math
import statistics
import threading
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

import kvorum
from kvorum_client import OverloadedError
from kvorum_client._base.retry import Deadline
from kvorum_client._base.times import Backoff
from kvorum_client._calls._writers import Writers
from kvorum_client._calls.throttle import Throttle
from kvorum_client.toolkit import Bridge
from kvorum_sim.world import World

CAPACITY = 200
CODE = "OVERLOADED"


class Cluster:
    def __init__(self, capacity):
        self.capacity = capacity
        self.chance = Random(1)
        self.time = asyncio.get_running_loop().time
        self.free_at = self.start = self.time()
        self.refusals = 0
        self.done, self.failed = [], []

    async def attempt(self):
        if self.free_at > self.time() + 0.25:
            self.refusals += 1
            await asyncio.sleep(0.25)
            raise OverloadedError(CODE, code=CODE)
        self.free_at = max(self.free_at, self.time()) + 1 / self.capacity
        await asyncio.sleep(self.free_at - self.time())

    async def write(self, throttle, timeout_s=15):
        began, outcomes = self.time(), self.done
        try:
            await throttle.send(self.attempt, Deadline(timeout_s))
        except OverloadedError:
            outcomes = self.failed
        outcomes.append((began - self.start, self.time() - began))

    async def offer(self, steps, timeout_s=15):
        throttle, writes = Throttle(self.chance), []
        for per_s, until in steps:
            await asyncio.sleep(self.chance.random() / per_s)
            while self.time() < self.start + until:
                writes.append(asyncio.ensure_future(self.write(throttle, timeout_s)))
                await asyncio.sleep(min(1 / per_s, self.start + until + 0.001 - self.time()))
        await asyncio.gather(*writes)

    def in_time(self, since, until):
        return sum(since <= at < until and seconds < 1 for at, seconds in self.done) / (until - since) / CAPACITY


def play(programs, capacity=CAPACITY):
    async def run():
        cluster = Cluster(capacity)
        await asyncio.gather(*programs(cluster))
        return cluster

    return World(1, nodes=1).run(run())


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize(("count", "recovery_s"), [(1, 4), (10, 4), (100, 4), (1000, 10)])
def test_at_twice_the_capacity_half_is_in_time_and_recovery_is_quick(count, recovery_s):
    """Programs begin writes at a fixed rate, as web servers do."""
    steps = (2 * CAPACITY / count, 20), (CAPACITY / 2 / count, 41)
    cluster = play(lambda cluster: [cluster.offer(steps) for _ in range(count)])

    assert cluster.in_time(10, 20) > 0.5
    assert cluster.in_time(20 + recovery_s, 30 + recovery_s) > 0.47
    assert cluster.refusals < 3 * len(cluster.done)


@pytest.mark.slow
@pytest.mark.parametrize(("at_once", "each"), [(2000, 1), (500, 10), (100, 40)])
def test_batch_program_only_slows_down(at_once, each):
    """No write starves, and the cluster stays busy."""
    throttle = Throttle(Random(1))

    async def work(cluster):
        for _ in range(each):
            await cluster.write(throttle)

    cluster = play(lambda cluster: [work(cluster) for _ in range(at_once)])

    assert not cluster.failed
    assert cluster.free_at - cluster.start < 1.2 * at_once * each / CAPACITY


START_UPS = {
    "even": lambda share, chance: share,
    "ever faster": lambda share, chance: max(0, 1 + math.log(share, 6)),
    "ever slower": lambda share, chance: share**2,
    "in steps": lambda share, chance: math.floor(4 * share) / 4,
    "by chance": lambda share, chance: chance.random(),
}
"""When each worker begins, as a share of the start-up's time."""


def pool(shape, start_s, round_s, seed):
    """One write of each worker takes the cluster ``round_s``. With an odd seed, workers pause between writes."""
    chance, capacity = Random(seed), 8
    throttle, count = Throttle(chance), capacity * round_s

    async def work(cluster, number):
        await asyncio.sleep(start_s * START_UPS[shape](number / count, chance))
        while cluster.time() < cluster.start + start_s + 20:
            await cluster.write(throttle)
            await asyncio.sleep(seed % 2 * chance.expovariate(2))

    return play(lambda cluster: [work(cluster, number + 1) for number in range(count)], capacity)


@pytest.mark.slow
@pytest.mark.parametrize("shape", START_UPS)
def test_pool_only_slows_down_however_it_starts(shape):
    """Its round takes under a third of the timeout; or it takes two thirds, and the start-up is short."""
    for seed, (start_s, round_s) in enumerate([(4, 4), (8, 4), (20, 4), (60, 4), (4, 10), (8, 10)]):
        assert pool(shape, start_s, round_s, seed).failed == [], (start_s, round_s)


@pytest.mark.slow
@pytest.mark.parametrize("shape", START_UPS)
def test_pool_that_is_too_large_fails_only_at_its_timeout(shape):
    """The cluster stays busy meanwhile."""
    for seed, start_s in enumerate([8, 30]):
        cluster = pool(shape, start_s, 20, seed)

        assert min(seconds for _, seconds in cluster.failed) > 13.9
        assert sum(start_s <= at + seconds < start_s + 20 for at, seconds in cluster.done) > 0.8 * 20 * cluster.capacity


@pytest.mark.slow
@pytest.mark.parametrize("as_writer", [lambda write: write, asyncio.ensure_future])
def test_pool_that_was_taken_for_a_flood_recovers(as_writer):
    """It grows for longer than its timeout, exactly as a flood does. With a task for each write, it is shed."""
    throttle = Throttle(Random(1))

    async def work(cluster, number):
        await asyncio.sleep(number / 10)
        while cluster.time() < cluster.start + 130:
            await as_writer(cluster.write(throttle))

    cluster = play(lambda cluster: [work(cluster, number) for number in range(200)], capacity=20)

    assert 0 < max(at for at, _ in cluster.failed) < 90


@pytest.mark.slow
def test_flood_is_shed_for_as_long_as_it_lasts():
    """Also after the old writes have had their turn again."""
    cluster = play(lambda cluster: [cluster.offer([(40, 200)])], capacity=20)

    assert sum(seconds < 1 for _, seconds in cluster.done) > 0.8 * 200 * 20


@pytest.mark.slow
@pytest.mark.parametrize(("count", "load", "flood_s"), [(1, 2, 20), (1, 10, 20), (1, 1.2, 150), (10, 2, 120)])
def test_flood_gets_its_errors_in_a_second_or_two(count, load, flood_s):
    """However slowly its backlog grows, and also in those of ten programs that get no write through."""
    cluster = play(lambda cluster: [cluster.offer([(20 * load / count, flood_s)]) for _ in range(count)], capacity=20)

    assert statistics.median(seconds for _, seconds in cluster.failed) < 2
    assert len(cluster.done) > 0.95 * 20 * flood_s


@pytest.mark.slow
def test_flood_of_requests_with_several_writes_is_shed():
    """Most of its writers come back, as those of a pool do."""
    throttle = Throttle(Random(1))

    async def request(cluster, number):
        await asyncio.sleep(number / 20)
        for _ in range(3):
            await cluster.write(throttle)

    cluster = play(lambda cluster: [request(cluster, number) for number in range(800)], capacity=20)

    assert statistics.median(seconds for _, seconds in cluster.failed) < 2.5


@pytest.mark.slow
@pytest.mark.parametrize("shape", START_UPS)
def test_pool_with_a_task_for_each_write_only_slows_down(shape, monkeypatch):
    """Its writers come and go, so only its round of a third of the timeout tells it from a flood."""
    write = Cluster.write
    monkeypatch.setattr(Cluster, "write", lambda *given: asyncio.ensure_future(write(*given)))

    assert pool(shape, 20, 5, seed=0).failed == []


@pytest.mark.slow
@pytest.mark.parametrize(("rows_per_s", "timeout_s"), [(25, 24), (40, 24), (200, 15)])
def test_batch_behind_a_semaphore_only_slows_down(rows_per_s, timeout_s):
    """A round takes 8 s. The timeout allows three rounds, or the open writes stop growing before one is late."""
    throttle, places = Throttle(Random(1)), asyncio.Semaphore(160)

    async def store(cluster, row):
        await asyncio.sleep(row / rows_per_s)
        async with places:
            await cluster.write(throttle, timeout_s)

    assert not play(lambda cluster: [store(cluster, row) for row in range(1200)], capacity=20).failed


@pytest.mark.slow
def test_batch_that_joins_a_late_one_is_not_shed():
    """The open writes grow, but in one step."""
    throttle = Throttle(Random(1))

    async def batch(cluster, after_s, count):
        await asyncio.sleep(after_s)
        await asyncio.gather(*(cluster.write(throttle) for _ in range(count)))

    assert not play(lambda cluster: [batch(cluster, 0, 160), batch(cluster, 6.5, 200)], capacity=20).failed


@pytest.mark.slow
def test_batch_after_a_flood_is_not_shed():
    """A few requests keep the cluster full, and so the throttle on."""
    throttle = Throttle(Random(1))

    async def request(cluster, at):
        await asyncio.sleep(at)
        await cluster.write(throttle)

    flood, calm, batch = [n / 40 for n in range(400)], [10 + n / 20 for n in range(200)], [20] * 100
    cluster = play(lambda cluster: [request(cluster, at) for at in flood + calm + batch], capacity=20)

    assert 0 < max(at for at, _ in cluster.failed) < 19


def test_blocking_thread_is_one_writer(monkeypatch):
    """Each of its calls is a new task on the loop."""
    writers = []
    monkeypatch.setattr("kvorum_client._calls.throttle.QUIET_S", math.inf)
    monkeypatch.setattr("kvorum_client._calls.throttle.REST", Backoff(first_s=0.001))
    monkeypatch.setattr(Writers, "begins", lambda _, writer: writers.append(writer))

    async def refuse():
        db.db.client.caller._throttle.refused(OverloadedError(CODE, code=CODE), 0)

    def work():
        db.set("k", 1)
        db.run(lambda tr: tr.set("k", 2))
        return threading.current_thread()

    with kvorum.connect("memory:?timeout=60") as db, ThreadPoolExecutor(1) as other:
        db.set("k", 0)
        Bridge(db).call(refuse())
        threads = work(), other.submit(work).result()

    assert writers == [threads[0]] * 2 + [threads[1]] * 2


@pytest.mark.slow
def test_long_timeout_lets_a_flood_wait():
    """The timeout is how a program says that it has time."""
    assert not play(lambda cluster: [cluster.offer([(2 * CAPACITY, 8)], timeout_s=300)]).failed


def test_cancelled_writes_give_their_turns_back():
    """The other writes succeed, and the throttle ends by itself."""
    throttle = Throttle(Random(1))

    async def story(cluster):
        writes = [asyncio.ensure_future(cluster.write(throttle)) for _ in range(400)]
        for write in cluster.chance.sample(writes, 200):
            await asyncio.sleep(1 / CAPACITY)
            write.cancel()
        await asyncio.wait(writes)
        assert throttle.refusal is not None
        await asyncio.sleep(7)

    assert not play(lambda cluster: [story(cluster)]).failed
    assert (throttle._under_way, throttle.refusal) == (0, None)


@pytest.mark.parametrize("write_s", [0.5, 2, 20])
def test_backlog_is_not_sent_at_once_when_refusals_stop(write_s):
    """Slow writes raise the limit slowly. Sent together, they would time out unread, with an unknown outcome."""
    throttle, under_way = Throttle(Random(1)), []

    async def attempt():
        under_way.append(throttle._under_way)
        if throttle._under_way > 20:
            await asyncio.sleep(0.25)
            raise OverloadedError(CODE, code=CODE)
        await asyncio.sleep(write_s)

    async def story(cluster):
        throttle.refused(OverloadedError(CODE, code=CODE), cluster.time())
        await asyncio.gather(*(throttle.send(attempt, Deadline(3000)) for _ in range(100)))

    play(lambda cluster: [story(cluster)])

    assert 20 < max(under_way) < 45
