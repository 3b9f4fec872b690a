"""The connections to one address, while threads borrow some of them."""

import asyncio
import math
import selectors
import socket
from contextlib import ExitStack
from random import Random

from kvorum_client._base.retry import Deadline
from kvorum_client._connections.dialling import Monitor
from kvorum_client._connections.pool import NodePool
from kvorum_client._core.address import Address, Lateness


def pool_over_socket_pairs(far_ends: ExitStack) -> NodePool:
    async def connect(factory, _host, _port):
        near, far = socket.socketpair()
        far_ends.enter_context(far)
        return await asyncio.get_running_loop().create_connection(factory, sock=near)

    address = Address("node:9090", True, Random(1), Lateness())
    monitor = Monitor(lambda _: "", lambda: None, lambda: None, lambda _: None)
    return NodePool(address, monitor, connections_max=2, in_flight_max=8, connect_timeout_s=math.inf, connector=connect)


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
