"""Watches notice reverted volumes, and take nothing else for them; on simulated nodes."""

from __future__ import annotations

import asyncio
import itertools
import random

import pytest

import kvorum
from kvorum_client import FutureVersionError, HistoryGoneError, KvorumClient, WatchRange
from kvorum_client._calls.points import VERSIONS_KEPT, Points
from kvorum_client.backends._messages.topics import Topics
from tests.unit.database.simulation import simulated

pytestmark = pytest.mark.slow

ALL = [WatchRange(b"", None)]
UNDONE = 8
"""Writes after the copy."""
each_side = pytest.mark.parametrize("since", [0, 3 * UNDONE], ids=["behind", "ahead"])


async def write(site, count, key="k"):
    async with site.connect(f"writer at {site.world.now()}") as db:
        for number in range(count):
            await db.set(key, number)


async def revert_unseen(site, copies, since):
    """The reader comes back when the new history has so many writes."""
    site.cut("reader")
    await site.revert_volumes(copies)
    await write(site, since)
    site.cut("reader", "heal")


async def copy_while_running(site):
    """The term goes on after the copy."""
    await asyncio.sleep(1)
    return {node: site.world.disk(node).copy() for node in site.world.node_ids}


@each_side
@pytest.mark.parametrize("copied", ["stopped", "running", "terms ago"])
@simulated
async def test_watch_raises_after_a_revert_and_goes_on_raising(site, copied, since):
    """The new history may have the watcher's term, a later one, or an earlier one."""
    copies = await (copy_while_running(site) if copied == "running" else site.copy_volumes())
    for _ in range(3 if copied == "terms ago" else 0):
        site.stop()
        await site.start()
    async with site.connect("reader").watch() as changes:
        await write(site, UNDONE)
        assert [(await anext(changes)).value for _ in range(UNDONE)] == [*range(UNDONE)]

        await revert_unseen(site, copies, since)

        for _ in range(2):
            with pytest.raises(HistoryGoneError, match="another one now") as raised:
                await changes.next(timeout=30)
            assert isinstance(raised.value, FutureVersionError), "a program may catch only that"


@each_side
@simulated
async def test_poll_raises_once_and_goes_on_from_a_new_read(site, since):
    """It has had no reply before the revert."""
    copies, client = await copy_while_running(site), site.connect("reader").client
    await write(site, UNDONE)
    version = await client.get_read_version()
    watch = client.watch(from_version=version)
    polling = asyncio.create_task(watch.poll(ALL, version, 100))
    await asyncio.sleep(1)

    await revert_unseen(site, copies, since)

    with pytest.raises(HistoryGoneError):
        await polling
    version = await client.get_read_version()
    await client.set(b"new", b"1")
    events, _ = await watch.poll(ALL, version, 10)
    assert [event.key for event in events] == [b"new"]


@each_side
@simulated
async def test_watch_notices_a_revert_through_one_address(site, since):
    """Each connection leads to the next node, and the nodes' own addresses lead nowhere."""
    nodes = itertools.cycle(site.world.node_ids)

    async def balance(protocol, host, port):
        if host != "balancer":
            raise ConnectionRefusedError
        return await site.world.clients.sockets.connect("reader", protocol, f"node-{next(nodes)}", port)

    copies = await site.copy_volumes()
    async with KvorumClient(["balancer:9090"], connector=balance, random=random.Random(1)).watch() as changes:
        await write(site, UNDONE)
        for _ in range(UNDONE):
            await anext(changes)
        await revert_unseen(site, copies, since)
        with pytest.raises(HistoryGoneError, match="another one now"):
            await asyncio.wait_for(anext(changes), 30)


async def version_of_a_client(db):
    return await db.client.get_read_version()


async def version_of_a_transaction(db):
    await db.get("k")
    await asyncio.sleep(0.1)
    transaction = db.client.transaction()
    await transaction.get(b"k")
    return await transaction.get_read_version()


async def version_of_a_watch(db):
    async with db.watch() as changes:
        await db.set("k", 1)
        await anext(changes)
        return changes.version


@pytest.mark.parametrize("read", [version_of_a_client, version_of_a_transaction, version_of_a_watch])
@simulated
async def test_version_from_before_a_revert_is_refused_and_a_new_one_is_taken(site, read):
    """The watch is made only when its client has long been talking to the new history."""
    copies = await site.copy_volumes()
    await write(site, UNDONE)
    db = site.connect("reader")
    before = await read(db)
    await revert_unseen(site, copies, 3 * UNDONE)
    after = await read(db)

    with pytest.raises(HistoryGoneError):
        await db.watch(from_version=before).next(timeout=30)
    await db.set("new", 1)
    assert (await db.watch(from_version=after).next(timeout=30)).key == "new"


async def inside_a_reply_of_changes(db, start):
    async with db.watch(from_version=start) as changes:
        await anext(changes)
    return changes.version


async def inside_a_reply_of_events(db, start):
    async with db.client.watch(from_version=start) as events:
        await anext(events)
    return events.version


async def of_an_event(db, start):
    async with db.client.watch(from_version=start) as events:
        return (await anext(events)).version


async def of_a_poll(db, start):
    async with db.client.watch(from_version=start) as watch:
        _, version = await watch.poll(ALL, start, 10)
    return version


async def of_a_mirror(db, _):
    async with db.mirror() as mirror:
        await db.set("k", "mirrored")
        await asyncio.sleep(1)
        return mirror.version


async def of_a_refreshed_mirror(db, _):
    """Its watch is down, and a write comes between the two calls of its refresh."""
    async with db.mirror() as mirror:
        feed, ask = mirror._feed, mirror._feed._changes_after

        async def ask_after_a_write(*arguments):
            await db.set("k", "between")
            return await ask(*arguments)

        feed._watcher.cancel()
        feed._changes_after = ask_after_a_write
        await db.set("k", "before")
        await mirror.refresh()
        return mirror.version


@pytest.mark.parametrize(
    "take",
    [inside_a_reply_of_changes, inside_a_reply_of_events, of_an_event, of_a_poll, of_a_mirror, of_a_refreshed_mirror],
)
@simulated
async def test_resumed_watch_notices_a_revert(site, take):
    """Meanwhile another watch of its client passes the same version in the new history."""
    copies, db = await site.copy_volumes(), site.connect("reader")
    await write(site, UNDONE)
    start = await db.client.get_read_version()
    await write(site, UNDONE)
    saved = await take(db, start)
    await site.revert_volumes(copies)
    async with db.watch() as other:
        for number in range(3 * UNDONE):
            await db.set("k", number)
            await anext(other)

    with pytest.raises(HistoryGoneError):
        await db.watch(from_version=saved).next(timeout=30)


@simulated
async def test_closed_watch_knows_a_history_that_its_client_has_forgotten(site):
    """So a program keeps the watch, and not the number."""
    copies, db = await site.copy_volumes(), site.connect("reader")
    async with db.watch() as changes:
        await write(site, UNDONE)
        await anext(changes)
    await revert_unseen(site, copies, 3 * UNDONE)
    await db.client.get_read_version()
    db.client.caller.points = Points()

    with pytest.raises(HistoryGoneError):
        await db.watch(from_version=changes.version).next(timeout=30)


@each_side
@pytest.mark.parametrize("reverted", ["between two runs", "in the last call of the handler"])
@simulated
async def test_restarted_subscription_skips_nothing_after_a_revert(site, reverted, since):
    """Each run has a new client. A handler's commit can carry an old position into the new history."""

    async def run(until, at_end=None):
        seen = []

        async def handle(tr, change):
            seen.append((change.key, change.value))
            if seen[-1] == until:
                subscription.stop()
                if at_end and seen.count(until) == 1:
                    await at_end()

        async with site.connect(f"reader at {site.world.now()}") as db:
            subscription = kvorum.AsyncSubscription(db, "report", "price")
            await asyncio.wait_for(subscription.run(handle), 100)
        return seen

    async def revert():
        await site.revert_volumes(copies)
        await write(site, since + 1, new)

    kept, undone, new = ("price", "kept"), ("price", "undone"), ("price", "new")
    await write(site, 1, kept)
    first = asyncio.create_task(run((undone, UNDONE - 1), None if reverted == "between two runs" else revert))
    copies = await copy_while_running(site)
    await write(site, UNDONE, undone)
    await first
    if reverted == "between two runs":
        await revert()

    each_change = [(new, number) for number in range(since + 1)]
    starts_over = [("price", None), (kept, 0), (new, since)]
    assert await run((new, since)) == (each_change if reverted == "between two runs" else starts_over)


@simulated
async def test_watch_with_present_values_raises_after_a_revert(site):
    """The revert comes between two pages."""
    copies, db = await site.copy_volumes(), site.connect("reader")
    await db.set_many(dict.fromkeys(range(40), "undone"))
    async with db.watch(initial=True) as changes:
        await revert_unseen(site, copies, 3 * UNDONE)
        with pytest.raises(HistoryGoneError):
            async with asyncio.timeout(60):
                [_ async for _ in changes]


@simulated
async def test_failovers_restarts_and_lagging_nodes_are_no_other_history(site):
    """In the end the reader reaches only a node that was rebuilt from a snapshot, and that lags."""
    world, db = site.world, site.connect("reader")
    sent = itertools.count()

    async def one_more_arrives():
        await site.connect(f"writer at {world.now()}").set("k", number := next(sent))
        assert (await changes.next(timeout=60)).value == number

    async with db.watch() as changes:
        for _ in range(3):
            world.crash(node := world.leader().node_id)
            await one_more_arrives()
            world.start(node)
            await site.until(world.converged, 30)
        site.stop()
        await site.start()
        await one_more_arrives()

        rebuilt = next(node for node in world.node_ids if node != world.leader().node_id)
        world.crash(rebuilt)
        world.wipe(rebuilt)
        world.start(rebuilt)
        await site.until(lambda: world.converged() and len(world.members().voters) == 3, 60)
        assert world.process(rebuilt).executor.terms == world.leader().executor.terms

        others = [node for node in world.node_ids if node != rebuilt]
        world.clients.sockets.cut("reader", rebuilt)
        for node in others:
            world.cut(node, rebuilt)
        await one_more_arrives()
        world.clients.sockets.heal("reader", rebuilt)
        for node in others:
            world.clients.sockets.cut("reader", node)
            world.clients.sockets.cut(node, "reader")
        arrival = asyncio.create_task(one_more_arrives())
        await asyncio.sleep(30)
        for node in others:
            world.heal(node, rebuilt)
        await arrival


class Listener(Topics):
    def __init__(self, db):
        super().__init__(db, 60, 1_000_000)
        self.heard = []

    def deliver(self, heard):
        self.heard += [value for topic, value in heard if topic == ("all",)]


@each_side
@simulated
async def test_topics_deliver_what_was_sent_since_a_revert_and_warn_once(site, since, caplog):
    """Also the messages that were sent before the listener noticed, and none twice."""
    sender, listener = Listener(site.connect("sender")), Listener(site.connect("reader"))
    sent = []

    async def send(count):
        for _ in range(count):
            sent.append(b"%d" % len(sent))
            await sender.post(lambda batch: batch.cast(("all",), sent[-1]))

    await listener.listen()
    await send(2)
    copies = await copy_while_running(site)
    await send(UNDONE)
    await site.until(lambda: listener.heard == sent)
    site.cut("reader")
    await site.revert_volumes(copies)
    await send(since + 1)
    site.cut("reader", "heal")

    await site.until(lambda: len(listener.heard) >= len(sent), 30)
    assert listener.heard == sent
    assert caplog.text.count("messages may be lost") == 1


def test_client_remembers_a_bounded_number_of_versions():
    """The latest ones."""
    points = Points()
    for version in range(3 * VERSIONS_KEPT):
        points.remember(version, f"of {version}")

    assert points.of(0, "latest") == "latest"
    assert points.of(2 * VERSIONS_KEPT - 1, "latest") == f"of {2 * VERSIONS_KEPT - 1}"
