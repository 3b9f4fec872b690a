"""The connections to one address, and the dials that open them."""

import asyncio
import math
import selectors
import socket
from contextlib import ExitStack
from random import Random

import pytest

from kvorum_client._base.retry import Deadline
from kvorum_client._base.times import REDIAL_S
from kvorum_client._connections.dialling import Monitor
from kvorum_client._connections.pool import NodePool
from kvorum_client._nodes.address import Address, Lateness
from kvorum_client.errors import UnavailableError


def pool_with(connect) -> NodePool:
    address = Address("node:9090", True, Random(1), Lateness())
    monitor = Monitor(lambda _: "", lambda: None, lambda: None, lambda _: None)
    return NodePool(address, monitor, connections_max=2, in_flight_max=8, connect_timeout_s=math.inf, connector=connect)


def pool_over_socket_pairs(far_ends: ExitStack) -> NodePool:
    async def connect(factory, _host, _port):
        near, far = socket.socketpair()
        far_ends.enter_context(far)
        return await asyncio.get_running_loop().create_connection(factory, sock=near)

    return pool_with(connect)


def test_dead_line_that_comes_back_does_not_block_a_dial():
    """The loop gives up the line of a slow thread. That thread returns the line while two calls wait for one dial."""
    selector = selectors.DefaultSelector()

    async def story(pool):
        deadline = Deadline(math.inf)
        lent = await pool.acquire(deadline)
        pool.lines.lend(lent, selector)
        await asyncio.sleep(0)
        line = pool.lines.take()
        pool.release([lent])
        calls = asyncio.gather(pool.acquire(deadline), pool.acquire(deadline))
        await asyncio.sleep(0)

        pool.lines.give_back(line)

        first, second = await calls
        assert first is second is not lent
        await asyncio.wait(pool.abort())

    with ExitStack() as far_ends, asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selector)) as runner:
        runner.run(story(pool_over_socket_pairs(far_ends)))


@pytest.mark.usefixtures("idle_time")
@pytest.mark.parametrize(
    ("given_up_after_s", "ends_after_s"),
    [(REDIAL_S / 2, REDIAL_S), (REDIAL_S * 1.5, REDIAL_S * 1.5)],
    ids=["a new dial keeps its time", "an overdue dial ends at once"],
)
async def test_end_of_a_dial_that_is_given_up(given_up_after_s, ends_after_s):
    """An overdue dial ends at once. A new dial keeps its time, because its node may still answer."""
    loop = asyncio.get_running_loop()
    pool = pool_with(lambda *_: loop.create_future())
    began = loop.time()
    loop.call_later(given_up_after_s, lambda: pool.leave_dials(loop.time()))

    with pytest.raises(UnavailableError, match="no answer in time"):
        await pool.acquire(Deadline(math.inf))

    assert loop.time() - began == pytest.approx(ends_after_s, abs=REDIAL_S / 10)
    await asyncio.gather(*pool.abort(), return_exceptions=True)
