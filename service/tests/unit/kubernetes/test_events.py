"""Events: few, never the same twice in a while, and nothing depends on them."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from kvorum.kubernetes.client import Failure, Reason
from kvorum.kubernetes.events import EVENTS_MAX, PERIOD_S, Events
from tests.support.seeds import clock_start
from tests.unit.kubernetes.conftest import POD


class FakeApi:
    def __init__(self):
        self.sent = []
        self.fails = False

    async def emit_event(self, event):
        if self.fails:
            return Failure(Reason.FORBIDDEN, "no")
        self.sent.append(event)
        return event


class World:
    def __init__(self):
        self.now = clock_start()
        self.api = FakeApi()
        self.events = Events(POD, lambda: self.now)

    async def send_all(self):
        for _ in range(EVENTS_MAX + 1):
            await self.events.send(self.api, "uid-1")
        return [event["message"] for event in self.api.sent]


@pytest.fixture
def world():
    return World()


async def test_event_is_about_the_statefulset(world) -> None:
    """Kubectl finds it by the uid; the server makes the name unique, the time is the wall's, the teller is the pod."""
    before = datetime.now(UTC).replace(microsecond=0)
    world.events.add("Added", "one")
    world.events.add("Added", "two", warning=True)

    assert await world.send_all() == ["one", "two"]
    first, second = world.api.sent
    assert first["metadata"] == {"generateName": "kv-2.", "namespace": "data"}
    assert first["involvedObject"] == {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "name": "kv",
        "namespace": "data",
        "uid": "uid-1",
    }
    assert before <= datetime.strptime(first["lastTimestamp"], "%Y-%m-%dT%H:%M:%S%z") <= datetime.now(UTC)
    assert (first["reason"], first["reportingInstance"]) == ("Added", "kv-2")
    assert (first["type"], second["type"]) == ("Normal", "Warning")


async def test_event_is_not_repeated_for_a_while(world) -> None:
    """A condition that lasts is told once in ten minutes."""
    world.events.add("Blocked", "no quorum")
    world.events.add("Blocked", "no quorum")
    assert await world.send_all() == ["no quorum"]
    world.now += PERIOD_S
    world.events.add("Blocked", "no quorum")

    assert await world.send_all() == ["no quorum", "no quorum"]


async def test_events_are_bounded_in_number_and_in_time(world) -> None:
    """Texts that are always new neither flood the API server nor fill the memory; after a while there is room again."""
    for number in range(EVENTS_MAX + 4):
        world.events.add("Added", str(number))
    said = [str(number) for number in range(EVENTS_MAX)]
    assert await world.send_all() == said
    world.now += PERIOD_S
    world.events.add("Added", "later")

    assert await world.send_all() == [*said, "later"]


async def test_events_that_nobody_can_send_are_bounded(world) -> None:
    """Of too many that wait the oldest are dropped."""
    for number in range(EVENTS_MAX + 4):
        world.now += PERIOD_S
        world.events.add("Added", str(number))

    assert await world.send_all() == [str(number) for number in range(4, EVENTS_MAX + 4)]


async def test_event_waits_until_the_statefulset_was_read(world) -> None:
    """Without the uid of what it is about nobody would find it."""
    world.events.add("Added", "one")
    await world.events.send(world.api, "")
    assert world.api.sent == []

    assert await world.send_all() == ["one"]


async def test_event_that_cannot_be_sent_may_be_said_again(world) -> None:
    """It is dropped, not kept: but the next time that it holds it is news once more."""
    world.api.fails = True
    world.events.add("Blocked", "no quorum")
    await world.send_all()
    world.api.fails = False
    world.events.add("Blocked", "no quorum")

    assert await world.send_all() == ["no quorum"]
