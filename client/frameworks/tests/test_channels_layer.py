"""The layer for Django Channels. Two layers on one URL stand for two processes."""

import asyncio
import math
import multiprocessing
import os
import re
from datetime import timedelta

import freezegun
import pytest
from asgiref.sync import async_to_sync
from channels.exceptions import ChannelFull, InvalidChannelLayerError, MessageTooLarge
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import get_channel_layer
from channels.testing import WebsocketCommunicator
from django.test import override_settings

import kvorum
from kvorum.testing import LocalCluster
from kvorum_client import Transaction, Watch
from kvorum_client.backends._messages.inbox import Inbox
from kvorum_client.backends.channels import KvorumChannelLayer as Layer
from kvorum_client.backends.connection import in_memory
from tests.support.cancelling import cancel_for_good

WAIT_S = 60
SETTINGS = {"default": {"BACKEND": "kvorum_client.backends.channels.KvorumChannelLayer", "CONFIG": {"url": "memory:"}}}


@pytest.fixture
def db():
    with kvorum.connect("memory:") as opened:
        yield opened


async def member(layer, *groups):
    channel = await layer.new_channel()
    for group in groups:
        await layer.group_add(group, channel)
    return channel


async def numbers(layer, channel, count):
    async with asyncio.timeout(WAIT_S):
        return [(await layer.receive(channel))["n"] for _ in range(count)]


async def rest(layer, channel, sender=None):
    """What arrives before a last message."""
    await (sender or layer).send(channel, {"n": "end"})
    found = []
    while found[-1:] != ["end"]:
        found += await numbers(layer, channel, 1)
    return found[:-1]


async def at_once(layer, calls):
    """On the database's own loop, so that no commit falls between two of the calls."""

    async def gathered():
        await asyncio.gather(*calls)

    await layer._connection.arun(gathered())


def spy(monkeypatch, kind, name):
    calls, real = [], getattr(kind, name)
    monkeypatch.setattr(kind, name, lambda self, *given: calls.append((self, *given)) or real(self, *given))
    return calls


async def test_direct_and_group_messages_keep_their_order(url):
    """Also within one commit, and with another process changing the groups."""
    here, there = Layer(url), Layer(url)
    channel = await member(here, "a")
    await asyncio.gather(
        there.group_send("b", {"n": "too early"}),
        there.group_add("b", channel),
        there.group_send("b", {"n": 0}),
        there.send(channel, {"n": 1}),
        there.group_send("a", {"n": 2}),
        there.group_send("b", {"n": 3}),
        there.group_discard("b", channel),
        there.group_send("b", {"n": "too late"}),
        Layer(url, prefix="other").group_send("a", {"n": "of another site"}),
    )
    assert await rest(here, channel, there) == [0, 1, 2, 3]


async def test_senders_at_once_overwrite_no_message(url):
    """They write the same key."""
    here = Layer(url)
    channel = await member(here, "g")
    await asyncio.gather(*(Layer(url).group_send("g", {"n": n}) for n in range(30)))
    assert sorted(await rest(here, channel)) == [*range(30)]


async def test_types_sizes_and_names(db):
    """Each receiver gets a copy of its own."""
    layer = Layer(db)
    first, second = await member(layer, "g"), await member(layer, "g")
    message = {"b": b"\0 \xff", "s": "é", "n": -(2**63), "l": [None, True, {}], "1 MB as JSON": [0.1] * 250_000}
    await layer.group_send("g", message | {"t": (1,)})
    (await layer.receive(first))["l"].clear()
    assert await layer.receive(second) == message | {"t": [1]}
    with pytest.raises(MessageTooLarge):
        await layer.group_send("g", {"b": bytes(3_000_000)})
    for call in (layer.send(first, "text"), layer.send(first, {"o": object()}), layer.group_add("a b", first)):
        with pytest.raises(TypeError):
            await call
    with pytest.raises(InvalidChannelLayerError, match='remove hosts .*"url"'):
        Layer(hosts=[("redis", 6379)])


async def test_workers_share_a_channel(url):
    """Each message goes to one of them, also one that came through a group."""
    sender, got = Layer(url), asyncio.Queue()

    async def work(layer):
        while True:
            got.put_nowait((await layer.receive("thumbnails"))["n"])

    workers = [asyncio.create_task(work(Layer(url))) for _ in range(3)]
    await Layer(url).group_add("g", "thumbnails")
    for n in range(0, 20, 2):
        await sender.send("thumbnails", {"n": n})
        await sender.group_send("g", {"n": n + 1})
    assert sorted([await asyncio.wait_for(got.get(), WAIT_S) for _ in range(20)]) == [*range(20)]
    for worker in workers:
        worker.cancel()
    await asyncio.wait(workers)
    await sender.group_discard("g", "thumbnails")
    await sender.group_send("g", {"n": "too late"})
    assert (got.qsize(), await rest(sender, "thumbnails")) == (0, [])


@pytest.mark.parametrize("is_backlog", [True, False])
async def test_receivers_that_lose_a_shared_message_step_back(db, monkeypatch, is_backlog):
    """Here they stay away for good, so each loses once at most, however many messages come."""
    monkeypatch.setattr("kvorum_client.backends.channels.random.uniform", lambda *_: 10 * WAIT_S)
    sender, got, reads, get_range = Layer(db), asyncio.Queue(), [], Transaction.get_range
    monkeypatch.setattr(Transaction, "get_range", lambda *each, **named: reads.append(1) or get_range(*each, **named))

    async def work(layer):
        while True:
            got.put_nowait((await layer.receive("work"))["n"])

    for n in range(30 * is_backlog):
        await sender.send("work", {"n": n})
    workers = [asyncio.create_task(work(Layer(db))) for _ in range(10)]
    for n in range(30):
        if not is_backlog:
            await sender.send("work", {"n": n})
        await asyncio.wait_for(got.get(), WAIT_S)
    for worker in workers:
        worker.cancel()
    await asyncio.wait(workers)
    assert 30 <= len(reads) <= 2 * (30 + len(workers))


@pytest.mark.parametrize("shared", [False, True])
async def test_a_cancelled_receive_loses_nothing(db, shared):
    """Whenever the cancel comes; the order stays."""
    layer, got = Layer(db), []
    channel = "work" if shared else await layer.new_channel()
    for n in range(40):
        receiving = asyncio.create_task(layer.receive(channel))
        sending = asyncio.create_task(layer.send(channel, {"n": n}))
        await asyncio.sleep(n / 10_000)
        await cancel_for_good(receiving, pause_s=0)
        await sending
        got += [] if receiving.cancelled() else [receiving.result()["n"]]
    assert got + await rest(layer, channel) == [*range(40)]


async def test_a_slow_socket_is_bounded_and_delays_no_other(db):
    """The quick one also gets a burst beyond its capacity."""
    layer = Layer(db, capacity=3)
    slow, quick = await member(layer, "g"), await member(layer, "g")
    for n in range(5):
        await layer.group_send("g", {"n": n})
        assert await numbers(layer, quick, 1) == [n]
    await at_once(layer, (layer.group_send("g", {"n": n}) for n in range(50)))
    assert await numbers(layer, quick, 50) == [*range(50)]
    with pytest.raises(ChannelFull):
        await layer.send(slow, {})
    assert await numbers(layer, slow, 1) + await rest(layer, slow) == [0, 1, 2]


async def test_what_is_left_ends(db):
    """Messages, memberships and abandoned inboxes; and every key has a TTL."""
    layer, brief = Layer(db, expiry=0.1), Layer(db, group_expiry=0.1)
    abandoned, former = await member(layer, "g"), await member(brief, "h")
    await layer.group_add("g", "work")
    await layer.group_send("g", {"n": 1})
    assert math.inf not in [db.ttl(key) for key in db.keys()]  # noqa: SIM118 - no dict
    await asyncio.sleep(0.6)
    await layer.group_send("h", {"n": 2})
    assert await rest(brief, former) == []
    async with asyncio.timeout(WAIT_S):
        while abandoned in layer._process.inboxes or layer._process.groups or db.count(("channels", "asgi", "queue")):
            await layer.group_discard("h", abandoned)


async def test_flush_empties_all_processes(db):
    """Their channels go on working."""
    here, there = Layer(db), Layer(db)
    channel = await member(here, "g")
    await here.group_add("g", "work")
    await here.group_send("g", {"n": 1})
    await there.flush()
    await here.group_send("g", {"n": 2})
    assert (await rest(here, channel), await rest(here, "work")) == ([], [])


async def test_many_sockets_cost_one_watch_and_few_commits(db, monkeypatch):
    """Each has a group of its own, and all leave at once."""
    layer, polls, commits = Layer(db), spy(monkeypatch, Watch, "poll"), spy(monkeypatch, Transaction, "commit")
    channels = [await layer.new_channel() for _ in range(1000)]
    await at_once(layer, (layer.group_add(f"g{n}", channel) for n, channel in enumerate(channels)))
    await Layer(db).group_send("g123", {"n": 1})
    assert await numbers(layer, channels[123], 1) == [1]
    await at_once(layer, (layer.group_discard(f"g{n}", channel) for n, channel in enumerate(channels)))
    assert (await rest(layer, channels[0]), layer._process.groups) == ([], {})
    assert len({poll[0] for poll in polls}) == 1
    assert len(commits) < 20


async def test_the_bytes_of_all_processes_are_limited(db):
    """A sender hears of it. Sockets can still join."""
    layers = [Layer(db, bytes_per_minute=25_000) for _ in range(4)]
    channel = await member(layers[0], "g")
    for n, layer in enumerate(layers[:2]):
        await layer.group_send("g", {"n": n, "b": bytes(10_000)})
    for layer in layers[2:]:
        with pytest.raises(kvorum.OverloadedError, match="room for 25,000 bytes"):
            await layer.group_send("g", {"n": 2, "b": bytes(10_000)})
    with pytest.raises(ChannelFull):
        await layers[0].send("work", {"b": bytes(10_000)})
    assert await rest(layers[0], channel) == [0, 1]


async def test_messages_leave_room_below_the_quota(tmp_path):
    """Twice the quota is sent; small messages and other writes go on."""
    with LocalCluster(tmp_path, size=1, settings="[quota]\nsoft_limit_bytes = 30_000_000") as cluster:
        cluster.start()
        cluster.leader()
        with kvorum.connect(cluster.url) as db:
            layer = Layer(db)
            channel = await member(layer, "g")
            await layer.group_send("g", {"n": 0, "b": os.urandom(1_000_000)})
            for n in range(1, 60):
                with pytest.raises(kvorum.OverloadedError, match="quota"):
                    await layer.group_send("g", {"n": n, "b": os.urandom(1_000_000)})
            assert await rest(layer, channel) == [0]
            db.set("session", "ana")


@pytest.mark.parametrize("takes_effect", [False, True])
async def test_an_unknown_outcome_loses_and_repeats_nothing(db, monkeypatch, takes_effect):
    """The first try of each send and of each take has no answer."""
    layer, real, tries = Layer(db), Transaction.commit, []
    channel = await member(layer, "g")

    async def commit(tr):
        if not tr.has_writes or (tries and tries.pop()):
            return await real(tr)
        if takes_effect:
            await real(tr)
        else:
            tries.append(True)
        msg = "the answer was lost"
        raise kvorum.OutcomeUnknownError(msg)

    await layer.group_add("g", "work")
    monkeypatch.setattr(Transaction, "commit", commit)
    await layer.group_send("g", {"n": 1})
    assert await numbers(layer, channel, 1) + await numbers(layer, "work", 1) == [1, 1]
    assert (await rest(layer, channel), await rest(layer, "work")) == ([], [])


async def test_an_outage_after_an_unknown_outcome_is_reported_as_unknown(db, monkeypatch):
    """The sender must not conclude that nothing was sent."""
    layer, errors = Layer(db), [kvorum.UnavailableError("away"), kvorum.OutcomeUnknownError("the answer was lost")]

    async def commit(_):
        raise errors.pop()

    monkeypatch.setattr(Transaction, "commit", commit)
    with pytest.raises(kvorum.OutcomeUnknownError):
        await layer.group_send("g", {"n": 1})
    assert not errors


async def test_history_that_is_gone_is_logged(db, monkeypatch, caplog):
    """The groups stay, and the watch goes on."""
    layer, real, again = Layer(db), Watch.poll, []

    async def poll(watch, *given):
        again.append(watch)
        if len(again) == 1:
            msg = "too old"
            raise kvorum.HistoryGoneError(msg)
        return await real(watch, *given)

    channel = await member(layer, "g")
    monkeypatch.setattr(Watch, "poll", poll)
    while len(again) < 2:
        await layer.group_add("g", channel)
    await layer.group_send("g", {"n": 1})
    assert await rest(layer, channel) == [1]
    assert "messages may be lost" in caplog.text


async def test_a_killed_leader_and_an_outage(tmp_path, caplog):
    """Every message arrives once and in order. A process changes the groups of its own channels in an outage too."""
    with LocalCluster(tmp_path) as cluster:
        cluster.start()
        first, url = cluster.leader(), cluster.url
        with kvorum.connect(f"{url}?timeout=120") as patient, kvorum.connect(f"{url}?timeout=1") as hasty:
            here, there = Layer(hasty, expiry=300), Layer(patient, expiry=300)
            channel = await member(here, "g")
            await here.group_add("g", "work")
            receiving = asyncio.gather(numbers(here, channel, 62), numbers(there, "work", 62))
            for n in range(60):
                sending = asyncio.create_task(there.group_send("g", {"n": n}))
                if n == 30:
                    await asyncio.sleep(0.002)
                    first.kill()
                await sending
            cluster.leader().kill()
            late = await member(here, "g")
            with pytest.raises(kvorum.KvorumError):
                await here.group_send("g", {"n": "refused"})
            first.start()
            await there.group_send("g", {"n": 60})
            await there.group_send("g", {"n": 61})
            assert await receiving == [[*range(62)]] * 2
            assert ((await rest(here, late))[-2:], await rest(here, channel)) == ([60, 61], [])
            assert "messages wait for the database" in caplog.text


async def test_a_call_that_an_outage_stops_raises_and_is_not_made_later(tmp_path):
    """Also one that has waited behind another, or behind a change that outlasts the outage."""
    with LocalCluster(tmp_path, size=1) as cluster:
        cluster.start()
        node = cluster.leader()
        with (
            kvorum.connect(f"{cluster.url}?timeout={WAIT_S}") as patient,
            kvorum.connect(f"{cluster.url}?timeout=1") as hasty,
        ):
            here, there = Layer(patient), Layer(hasty)
            channel, own = await member(here, "g"), await there.new_channel()
            node.kill()
            lost = {"n": "lost"}
            for _ in range(2):
                joined, *outcomes = await asyncio.gather(
                    there.group_add("late", own),
                    there.send(channel, lost),
                    there.send("work", lost),
                    there.group_send("g", lost),
                    there.group_add("g", "work"),
                    there.group_discard("g", channel),
                    there.flush(),
                    return_exceptions=True,
                )
                assert joined is None
                assert [each for each in outcomes if not isinstance(each, kvorum.UnavailableError)] == []
            node.start()
            await here.group_send("late", {"n": 1})
            assert await numbers(there, own, 1) == [1]
            async with asyncio.timeout(WAIT_S):
                while there._process._outbox:
                    await asyncio.sleep(0.01)
            await here.group_send("g", {"n": 2})
            assert (await rest(here, channel), await rest(here, "work")) == ([2], [])


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_new_loops_and_forks(url):
    """As in a view, and in a child of a Celery worker, whose channels are its own."""
    layer = Layer(url)
    channel = async_to_sync(member)(layer, "g")

    def child():
        own = async_to_sync(member)(layer, "g")
        async_to_sync(layer.group_send)("g", {"n": own})
        assert async_to_sync(numbers)(layer, own, 1) == [own]

    (process := multiprocessing.get_context("fork").Process(target=child)).start()
    process.join(WAIT_S)
    (name,) = async_to_sync(rest)(layer, channel)
    assert process.exitcode == 0
    assert re.sub("!.*", "", name) != re.sub("!.*", "", channel)


class Chat(AsyncWebsocketConsumer):
    groups = ("chat",)

    async def receive(self, text_data):
        await self.channel_layer.group_send("chat", {"type": "said", "text": text_data})

    async def said(self, event):
        await self.send(event["text"])


async def test_a_site_s_tests_are_isolated_and_may_freeze_the_clock():
    """The layer exists before its database is exchanged."""
    with override_settings(CHANNEL_LAYERS=SETTINGS):
        layer = get_channel_layer()
        for text in ("first", "second"):
            with in_memory(), freezegun.freeze_time("2012-01-14", ignore=["_pytest"]):
                assert await rest(layer, "work") == []
                await layer.send("work", {"n": "left over"})
                sockets = [WebsocketCommunicator(Chat.as_asgi(), "/") for _ in range(2)]
                assert [(await each.connect(WAIT_S))[0] for each in sockets] == [True, True]
                await sockets[0].send_to(text)
                assert [await each.receive_from(WAIT_S) for each in sockets] == [text, text]
                for each in sockets:
                    await each.disconnect(timeout=WAIT_S)


def test_a_leftover_key_for_encryption_is_explained():
    """Whoever removes it must learn what that means."""
    with pytest.raises(InvalidChannelLayerError, match="remove symmetric_encryption_keys .* without encryption"):
        Layer(symmetric_encryption_keys=["secret"])


@pytest.mark.parametrize(
    ("config", "capacity"),
    [
        ({"capacity": "2", "expiry": "600", "group_expiry": " 600 ", "bytes_per_minute": "5e7"}, 2),
        ({"capacity": 2.5, "expiry": timedelta(hours=1), "group_expiry": timedelta(days=1)}, 2),
        ({"capacity": 0, "channel_capacity": {"specific.*": "3", re.compile("shared"): 3.0}}, 3),
        ({"capacity": 3, "channel_capacity": {"specific.*": None, "shared": ""}}, 3),
        ({"capacity": "", "expiry": None, "group_expiry": None, "channel_capacity": "", "bytes_per_minute": ""}, 100),
        ({"capacity": math.inf, "group_expiry": math.inf, "bytes_per_minute": math.inf}, 101),
    ],
)
async def test_settings_are_read_as_people_type_them(db, config, capacity):
    """Of 101 messages, a socket's channel and a shared one keep as many as their capacity."""
    layer = Layer(db, **config)
    channel = await member(layer, "g")
    await layer.group_add("g", "shared")
    await at_once(layer, [layer.group_send("g", {"n": number}) for number in range(101)])
    await rest(layer, await layer.new_channel())  # so the messages before have been delivered
    for name in (channel, "shared"):
        assert await numbers(layer, name, capacity) == [*range(capacity)]
        assert await rest(layer, name) == []


@pytest.mark.parametrize(
    ("config", "cause"),
    [
        ({"capacity": "many"}, "capacity must be a whole number, not 'many'"),
        ({"capacity": "0"}, "capacity must be at least 1"),
        ({"capacity": math.nan}, "capacity must be a whole number"),
        ({"expiry": "redis://:secret@host"}, "expiry must be a number of seconds"),
        ({"expiry": 0}, "expiry must be 0.1 s to ten years"),
        ({"group_expiry": "-1"}, "group_expiry must be more than 0"),
        ({"bytes_per_minute": "50 Mbit"}, "bytes_per_minute must be a whole number"),
        ({"channel_capacity": "a=1"}, "channel_capacity must be a dict"),
        ({"channel_capacity": {"a": "many"}}, "a value of channel_capacity must be"),
        ({"channel_capacity": {re.compile(b"a"): 1}}, "a key of channel_capacity must be text"),
        ({"prefix": str}, "prefix must be text"),
        ({"url": ["redis://:secret@host"]}, "url must be one URL"),
        ({"hosts": ["redis://:secret@host"]}, 'remove hosts .*"url"'),
        ({"serializer_format": "json"}, "remove serializer_format .* as CBOR$"),
        ({"CAPACITY": 5}, "remove CAPACITY .* the keys are url, "),
    ],
)
def test_a_wrong_setting_is_refused_with_its_cause(config, cause):
    """When the layer is made, and without a password."""
    with pytest.raises(InvalidChannelLayerError, match=cause) as refusal:
        Layer(**config)
    assert "secret" not in str(refusal.value)


@pytest.mark.parametrize(("kind", "name"), [(Watch, "poll"), (Inbox, "fill")])
async def test_the_reader_outlives_any_exception(db, monkeypatch, caplog, kind, name):
    """The change of a group that met the exception is kept."""
    layer, real = Layer(db), vars(kind)[name]
    channel = await layer.new_channel()

    def fail_once(*_):
        setattr(kind, name, real)
        raise ZeroDivisionError

    monkeypatch.setattr(kind, name, fail_once)
    await layer.group_add("g", channel)
    async with asyncio.timeout(WAIT_S):
        while "ZeroDivisionError" not in caplog.text:
            await asyncio.sleep(0.01)
    await layer.group_send("g", {"n": 1})
    assert await rest(layer, channel) == [1]


async def test_an_unreadable_message_costs_no_other(db, caplog):
    """All are in one commit."""
    layer = Layer(db)
    channel, process = await layer.new_channel(), layer._process

    async def spoil(batch):
        for value in (b"", b"add x", b"add x \xff"):
            await batch.cast(("process", process.id), value)
        return True

    await at_once(layer, [process.post(spoil), layer.send(channel, {"n": 1})])
    assert await rest(layer, channel) == [1]
    assert "not in the layer's format" in caplog.text


def test_the_reader_goes_on_after_its_event_loop(cluster):
    """Each `asyncio.run` cancels the tasks of an async database. What was sent between two loops arrives."""
    url = f"{cluster.url}/loops"
    db = kvorum.connect_async(url)
    layer = Layer(db)
    channel = asyncio.run(member(layer, "g"))
    async_to_sync(Layer(url).group_send)("g", {"n": 1})

    async def receive():
        async with db:
            return await numbers(layer, channel, 1)

    assert asyncio.run(receive()) == [1]


async def test_changes_of_groups_survive_history_that_is_gone(db, monkeypatch):
    """They are committed while the watch is away, and the watch never reports them."""
    layer, cut, back, polls = Layer(db), [], asyncio.Event(), spy(monkeypatch, Watch, "poll")
    real, is_away = Watch.poll, False

    async def poll(watch, *given):
        nonlocal is_away
        found = await real(watch, *given)
        if cut and cut.pop():
            is_away = True
            await back.wait()
            msg = "too old"
            raise kvorum.HistoryGoneError(msg)
        return found

    async def come_back():
        back.set()

    monkeypatch.setattr(Watch, "poll", poll)
    channel = await member(layer, "old")
    await rest(layer, channel)
    cut.append(True)
    await at_once(layer, [layer.group_add("new", channel), layer.group_discard("old", channel)])
    async with asyncio.timeout(WAIT_S):
        while not is_away:
            await asyncio.sleep(0.01)
        count = len(polls)
        await layer._connection.arun(come_back())
        while len(polls) == count:
            await asyncio.sleep(0.01)
    for group in ("old", "new"):
        await layer.group_send(group, {"n": group})
    assert (await rest(layer, channel), layer._process.owed) == (["new"], {})


async def test_a_slow_cluster_does_not_fill_the_outbox(db, monkeypatch):
    """No commit fails, and senders give up waiting. After ``expiry``, further messages are refused."""
    layer, real, go = Layer(db, expiry=0.1), Transaction.commit, asyncio.Event()

    async def commit(tr):
        await go.wait()
        return await real(tr)

    async def send(count):
        posted = len(layer._process._outbox) + count
        calls = [asyncio.create_task(layer.group_send("g", {})) for _ in range(count)]
        while len(layer._process._outbox) + sum(call.done() for call in calls) < posted:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.15)
        for call in calls:
            call.cancel()
        return await asyncio.gather(*calls, return_exceptions=True)

    async def overload():
        await send(1)
        assert sum(isinstance(each, kvorum.OverloadedError) for each in await send(200)) == 136
        waiting = len(layer._process._outbox)
        go.set()
        await layer._process._outbox[-1].tried.wait()
        return waiting

    monkeypatch.setattr("kvorum_client.backends._messages.topics.BATCH_WRITES", 1)
    monkeypatch.setattr(Transaction, "commit", commit)
    assert await layer._connection.arun(overload()) == 65
