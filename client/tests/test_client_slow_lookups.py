"""Lookups of names that take longer than a dial may. The test decides when each one ends."""

from __future__ import annotations

import asyncio
import socket
import threading

import pytest

from kvorum_client import ClientClosedError, KvorumClient, UnavailableError
from kvorum_client._base.retry import Deadline
from kvorum_client._base.times import SLOW_ANSWER_KEPT_S
from kvorum_client._connections import dialling, names
from kvorum_sim.loop import VirtualLoop
from tests.support.waiting import eventually


@pytest.fixture
def dials(monkeypatch):
    """Play dials on virtual time. Each has its beginning, and its lookup's duration and outcome."""

    def play(*plans):
        outcomes = iter(plans)

        async def look_up(*_):
            _, took_s, outcome = next(outcomes)
            await asyncio.sleep(took_s)
            if outcome is None:
                raise socket.gaierror
            return [outcome]

        async def dial(name, begins_s):
            await asyncio.sleep(begins_s)
            try:
                async with asyncio.timeout(2):
                    return (await name.addresses())[0]
            except OSError as problem:
                return type(problem)

        async def program():
            name = names.Name("db", 1)
            found = await asyncio.gather(*(dial(name, plan[0]) for plan in plans))
            await asyncio.sleep(60)
            return found

        monkeypatch.setattr(names, "look_up", look_up)
        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            return runner.run(program())

    return play


def test_slow_answer_serves_the_dial_that_waits_then_and_later_ones(dials):
    """Each of those dials brings the answer up to date for the next."""
    assert dials((0, 5, "a"), (4, 5, "b"), (6, 5, "c"), (20, 5, "d")) == [TimeoutError, "a", "a", "c"]


def test_slow_answer_is_used_only_for_a_while(dials):
    """The address may belong to another machine by then."""
    assert dials((0, 5, "a"), (6 + SLOW_ANSWER_KEPT_S, 0.01, "b")) == [TimeoutError, "b"]


def test_quick_answer_is_never_used_again(dials):
    """It also ends the use of a slow answer."""
    assert dials((0, 5, "a"), (6, 0.01, "b"), (7, 0.01, "c"), (7.1, 0.01, "d")) == [TimeoutError, "a", "c", "d"]


def test_lookup_that_has_lost_a_packet_holds_up_no_other(dials):
    """Its late answer is older than the other one, and is dropped."""
    assert dials((0, 5, "a"), (0.25, 0.01, "b"), (6, 0.01, "c")) == ["b", "b", "c"]


def test_lookups_that_hang_do_not_pile_up(dials):
    """Each has a thread. The next dial begins no lookup, and a later one does once they have ended."""
    hanging = [(0, 50, None)] * names.LOOKUPS_MAX
    assert dials(*hanging, (10, 0.01, "a"), (60, 0.01, "a"))[-2:] == [TimeoutError, "a"]


def test_slow_failure_is_told_and_ends_the_use_of_an_answer(dials):
    """The name is gone."""
    found = dials((0, 5, "a"), (6, 5, None), (12, 5, None), (16, 5, None), (22, 0.01, "b"))

    assert found == [TimeoutError, "a", TimeoutError, socket.gaierror, "b"]


@pytest.mark.parametrize(("present", "outcome"), [("up", "up"), ("down", ConnectionRefusedError)])
def test_dial_that_a_kept_address_refuses_goes_by_the_present_answer(monkeypatch, present, outcome):
    """A pod that was replaced has another address. An address that has stayed is not tried twice."""
    answers, tried = iter(["down", present]), []

    async def look_up(*_):
        await asyncio.sleep(0.4)
        return [next(answers)]

    class Network(VirtualLoop):
        async def create_connection(self, _factory, address, *_, **__):
            tried.append(address)
            if address == "down":
                raise ConnectionRefusedError
            return address

    async def dial():
        try:
            return await dialling.connect_tcp(asyncio.Protocol, "db", 1)
        except OSError as problem:
            return type(problem)

    async def program():
        dialling.NAMES.set({})
        first = await dial()
        await asyncio.sleep(1)
        return [first, await dial()]

    monkeypatch.setattr(names, "look_up", look_up)
    with asyncio.Runner(loop_factory=Network) as runner:
        assert runner.run(program()) == [ConnectionRefusedError, outcome]
    assert tried == ["down", *dict.fromkeys(["down", present])]


@pytest.fixture
def resolver(monkeypatch):
    """Each lookup adds an event to this list, and answers once that is set."""
    asked, look_up = [], socket.getaddrinfo

    def slowly(host, *more, **options):
        if host == "db.test":
            asked.append(may_answer := threading.Event())
            may_answer.wait(60)
        return look_up("127.0.0.1", *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", slowly)
    yield asked
    for may_answer in asked:
        may_answer.set()


async def test_client_connects_by_a_lookup_whose_dial_has_given_up(nodes, resolver):
    """No other lookup ever ends."""
    async with KvorumClient([nodes[0].endpoint.replace("127.0.0.1", "db.test")], timeout_s=1) as client:
        with pytest.raises(UnavailableError):
            await client.set(b"k", b"v")
        resolver[0].set()
        (pool,) = client.caller.nodes.pools.values()
        await pool.open(Deadline(60))

        assert pool.connections == 1


async def test_closing_the_client_ends_its_lookups_and_the_call_that_waits(resolver):
    """The dial's own time is not waited out."""
    client = KvorumClient(["db.test:1"], timeout_s=600, attempt_timeout_s=600, connect_timeout_s=600)
    call = asyncio.create_task(client.set(b"k", b"v"))
    await eventually(lambda: resolver)
    await client.close()

    with pytest.raises(ClientClosedError):
        await call
    assert not [task for task in asyncio.all_tasks() if "looks up" in task.get_name()]
