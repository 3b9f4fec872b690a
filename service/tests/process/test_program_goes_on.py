"""One ordinary program counts on while its cluster loses leaders, hangs, and moves to other addresses altogether."""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING, Any

import pytest

import kvorum
from tests.support.harness import ask, newcomers, voters
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster


@kvorum.transactional
def visit(tr: Any) -> None:
    """Read and write back: a lost or a doubled commit would show."""
    tr.set("read and written", tr.get("read and written", 0) + 1)


class Program:
    """Threads that share a database; each notes what it has done, and what failed."""

    def __init__(self, url: str) -> None:
        self.added = self.visited = 0
        self.problems: list[Exception] = []
        self._db = kvorum.connect(url)
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._repeat, args=(each,)) for each in (self._add, self._visit)]
        for thread in self._threads:
            thread.start()

    def _repeat(self, step: Callable[[], None]) -> None:
        while not self._stop.wait(0.01):
            try:
                step()
            except Exception as problem:  # noqa: BLE001 - the test shows them
                self.problems.append(problem)

    def _add(self) -> None:
        self._db.add("added")
        self.added += 1

    def _visit(self) -> None:
        visit(self._db)
        self.visited += 1

    async def goes_on(self) -> None:
        """Wait until both threads have counted further."""
        added, visited = self.added, self.visited

        async def further() -> bool:
            return self.added > added + 5 and self.visited > visited + 5

        await eventually(further, "the program counts on")

    async def hears_of(self, endpoint: str) -> None:
        """Wait until its client, which asks for the members every five seconds, knows this one."""
        nodes = self._db.db.client.caller.nodes

        async def known() -> bool:
            return endpoint in nodes.topology.members.values() or endpoint in nodes.pools

        await eventually(known, f"the program hears of {endpoint}")

    def end(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()
        self._db.close()


@pytest.mark.extended
async def test_counters_are_exact_after_lost_leaders_a_pause_and_a_move(make_cluster: Callable[..., Cluster]) -> None:
    """Nothing is counted twice or lost, and no call fails; the program knows only addresses that are gone by then."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    old = list(cluster.nodes)
    program = Program(f"kvorum://{','.join(node.endpoint for node in old)}/app?timeout=120")
    try:
        await program.goes_on()
        for how in ("kill", "pause"):
            leader = await cluster.leader()
            getattr(leader, how)()
            await program.goes_on()
            leader.start() if how == "kill" else leader.resume()

        new = newcomers(cluster, 3)
        for node in new:
            node.start()
            endpoints = {"client_endpoint": node.endpoint, "peer_endpoint": f"127.0.0.1:{node.port - 2000}"}
            await ask(old[0], "members/add", node_id=cluster.nodes.index(node), **endpoints)
            await voters(node, set(range(cluster.nodes.index(node) + 1)))
        await program.hears_of(new[-1].endpoint)
        for number, node in enumerate(old):
            await ask(new[0], "members/remove", node_id=number)
            await voters(new[0], set(range(number + 1, len(cluster.nodes))))
            node.end()
        await program.goes_on()
    finally:
        await asyncio.to_thread(program.end)

    assert not program.problems
    url = f"kvorum://{new[0].endpoint}/app"
    async with kvorum.connect_async(url) as db:
        assert (await db.get("added"), await db.get("read and written")) == (program.added, program.visited)
