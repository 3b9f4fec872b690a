"""A layer for Django Channels. The process that made a channel keeps its inbox and its groups."""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
import threading
from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client import KvorumError, Transaction, WatchRange
from kvorum_client._base.outage import outlasted
from kvorum_client.backends._base import subspaces
from kvorum_client.backends._messages import settings
from kvorum_client.backends._messages.inbox import Inbox
from kvorum_client.backends._messages.topics import (
    BYTES_PER_MINUTE,
    MESSAGE_BYTES_MAX,
    Batch,
    Heard,
    NoRoomError,
    Topic,
    Topics,
    log,
)
from kvorum_client.backends.connection import Connection, Source
from kvorum_client.backends.extras import extra
from kvorum_client.toolkit import KEY_TTL, WATCH_WAIT_S, codec_named
from kvorum_idl.clock import monotonic

with extra("channels"):
    from channels.exceptions import ChannelFull, InvalidChannelLayerError, MessageTooLarge
    from channels.layers import BaseChannelLayer

    _CODEC: Final = codec_named("cbor")

if TYPE_CHECKING:
    from kvorum_client.database import AsyncDatabase

_GROUPS_MAX: Final = 50
"""A process with more groups listens to all groups."""
_YIELD_S_MIN: Final = 0.1
_YIELD_S_MAX: Final = 1.0
_YIELD_FACTOR: Final = 4
"""A receiver that has lost a shared channel's message to another stays away for longer each time."""


def _process_of(channel: str) -> Topic:
    return "process", channel.partition("!")[0].rpartition(".")[2]


class _Process(Topics):
    """Changes of groups come as messages too, so they keep their place among the others."""

    def __init__(self, db: AsyncDatabase, layer: KvorumChannelLayer) -> None:
        super().__init__(db / subspaces.CHANNELS / layer.prefix, layer.expiry, layer.bytes_per_minute)
        self.layer, self._lock, self._sweep_at = layer, threading.Lock(), 0.0
        self.inboxes: dict[str, Inbox] = {}
        self.groups: dict[str, dict[str, float]] = {}
        self._returns: set[asyncio.Task[None]] = set()

    def inbox(self, channel: str) -> Inbox:
        with self._lock:
            if channel not in self.inboxes:
                self.inboxes[channel] = Inbox(self.layer.get_capacity(channel), self.expiry)
            if not (inbox := self.inboxes[channel]).messages:
                inbox.used_at = monotonic()
            return inbox

    def wanted(self, coming: Heard) -> set[Topic]:
        own = ("process", self.id)
        additions = [value for topic, value in coming if topic == own and value[:4] == b"add "]
        added = [order.rpartition(b" ")[2].decode(errors="replace") for order in additions]
        is_many = len(self.groups) > _GROUPS_MAX or len(groups := {*self.groups, *added}) > _GROUPS_MAX
        return {*super().wanted(coming), own, *([("group",)] if is_many else (("group", each) for each in groups))}

    def deliver(self, heard: Heard) -> None:
        mail, now = defaultdict[str, list[bytes]](list), monotonic()
        for topic, value in heard:
            if topic[0] == "group":
                for channel, until in self.groups.get(topic[1], {}).items():
                    mail[channel] += [value] * (until > now)
            elif topic[0] == "process":
                self._obey_if_readable(value, mail)
            elif topic[0] == "all":
                self._flush(mail)
        if dropped := Inbox.fill({self.inbox(channel): messages for channel, messages in mail.items() if messages}):
            log.info("%d messages are dropped, because their channels are full", dropped)
        if now >= self._sweep_at:
            self._sweep(now)

    def _flush(self, mail: dict[str, list[bytes]]) -> None:
        mail.clear()
        self.groups.clear()
        for inbox in [*self.inboxes.values()]:
            with inbox.lock:
                inbox.messages.clear()

    def _obey_if_readable(self, order: bytes, mail: dict[str, list[bytes]]) -> None:
        try:
            self._obey(order, mail)
        except ValueError:
            self.drop("one is not in the layer's format")

    def _obey(self, order: bytes, mail: dict[str, list[bytes]]) -> None:
        verb, channel, rest = order.split(b" ", 2)
        if verb != b"send" and self.owed.get(member := (rest.decode(), channel.decode()), ((), b""))[1] == order:
            del self.owed[member]
        if verb == b"send":
            mail[channel.decode()].append(rest)
        elif verb == b"add":
            self.groups.setdefault(rest.decode(), {})[channel.decode()] = monotonic() + self.layer.group_expiry
        else:
            self._leave(rest.decode(), channel.decode())

    def _leave(self, group: str, channel: str) -> None:
        if (members := self.groups.get(group, {})).pop(channel, None) and not members:
            del self.groups[group]

    def _sweep(self, now: float) -> None:
        """Free inboxes that nobody reads. A channel that has left messages unread leaves its groups."""
        self._sweep_at, old = now + self.expiry, now - 5 * self.expiry
        with self._lock:
            idle = [name for name, inbox in self.inboxes.items() if inbox.is_idle_since(old)]
            gone = {name for name in idle if self.inboxes.pop(name).messages}
        for group, members in [*self.groups.items()]:
            for name, until in [*members.items()]:
                if until <= now or name in gone:
                    self._leave(group, name)

    async def change(self, verb: str, group: str, channel: str) -> None:
        order, topic = f"{verb} {channel} {group}".encode(), _process_of(channel)

        async def write(batch: Batch) -> bool:
            if topic[1] == self.id:
                self.owed[group, channel] = topic, order
            if "!" in channel:
                return await batch.cast(topic, order)
            if verb == "add":
                batch.has_members = True
                shortest_s, longest_s, _ = KEY_TTL
                ttl_s = min(max(self.layer.group_expiry, shortest_s), longest_s)
                for key in ("members", ("member", group, channel)):
                    batch.tr.set(batch.space.pack(key), b"", ttl_s=ttl_s)
            else:
                batch.tr.delete(batch.space.pack(("member", group, channel)))
            return True

        is_own = topic[1] == self.id
        try:
            await self.post(write, outlasts_outage=is_own)
        except KvorumError as problem:
            if not (is_own and outlasted(problem)):
                raise
            self._obey(order, {})  # this process keeps the groups of its channels, so the change is done

    async def put(self, channel: str, body: bytes, batch: Batch) -> bool:
        if "!" in channel:
            return await batch.cast(_process_of(channel), b"send %b %b" % (channel.encode(), body))
        if channel not in batch.lengths:
            batch.lengths[channel] = await batch.tr.snapshot.count(*batch.space.range(("queue", channel)))
        if batch.lengths[channel] >= self.layer.get_capacity(channel):
            return False
        batch.lengths[channel] += 1
        batch.spent += len(body) + 200
        place = await batch.tr.get_read_version(), self.id, batch.lengths[channel]
        batch.tr.set(batch.space.pack(("queue", channel, *place)), body, ttl_s=self.expiry)
        return True

    async def take(self, channel: str, claims: list[asyncio.Task[Any]]) -> bytes:
        """Wait for a message of a channel that processes share. ``claims`` is for `give_back`."""
        span, yield_s = self.db.space.range(("queue", channel)), _YIELD_S_MIN
        has_tried = has_seen_message = False

        async def pop(tr: Transaction) -> tuple[int, list[Any]]:
            nonlocal has_tried, has_seen_message
            found = [] if has_tried else await tr.get_range(*span, limit=1)  # a second try follows a conflict
            has_tried, has_seen_message = bool(found), has_seen_message or bool(found)
            for key, _ in found:
                tr.delete(key)
            return 0 if has_seen_message else await tr.get_read_version(), found

        while self._returns:
            await asyncio.wait(self._returns)
        while True:
            has_tried = False
            claims[:] = [self.spawn(self.once(pop))]
            version, found = await asyncio.shield(claims[0])
            if found:
                return bytes(found[0][1])
            if has_seen_message:  # so one receiver serves the channel, and a message does not wake all the others
                await asyncio.sleep(random.uniform(yield_s / 2, yield_s))
                yield_s, has_seen_message = min(_YIELD_FACTOR * yield_s, _YIELD_S_MAX), False
                continue
            watch = self.db.client.watch(from_version=version)
            with contextlib.closing(watch), contextlib.suppress(KvorumError):  # the next pop waits, or raises
                events, _ = await watch.poll([WatchRange(*span)], version, WATCH_WAIT_S)
                has_seen_message = any(event.type == "set" for event in events)

    async def give_back(self, claims: list[asyncio.Task[Any]]) -> None:
        """Put a message that a cancelled call has taken into its old place."""

        async def restore(tr: Transaction) -> None:
            for key, body in (await claims[0])[1] if claims else ():
                tr.set(key, body, ttl_s=self.expiry)

        self._returns.add(task := self.spawn(self.once(restore)))
        task.add_done_callback(self._returns.discard)


class KvorumChannelLayer(BaseChannelLayer):
    """The ``BACKEND`` of ``CHANNEL_LAYERS``. The arguments are the keys of ``CONFIG``."""

    extensions = ("groups", "flush")
    ChannelFull, MessageTooLarge = ChannelFull, MessageTooLarge

    def __init__(
        self,
        url: Source = None,
        *,
        prefix: str = "asgi",
        expiry: float | str | None = settings.EXPIRY_S,
        group_expiry: float | str | None = settings.GROUP_EXPIRY_S,
        capacity: int | str | None = settings.CAPACITY,
        channel_capacity: dict[Any, Any] | None = None,
        bytes_per_minute: int | str | None = BYTES_PER_MINUTE,
        **others: Any,
    ) -> None:
        if others:
            msg = f"remove {', '.join(others)} from the CONFIG of CHANNEL_LAYERS: {settings.causes_against([*others])}"
            raise InvalidChannelLayerError(msg)
        try:
            settings.check_source("the channel layer", url)
            settings.check_name("prefix", prefix)
            capacities = self.compile_capacities(settings.channel_capacities_of(channel_capacity))
            usual_capacity = settings.capacity_of(capacity, has_exceptions=bool(capacities))
            super().__init__(settings.expiry_of(expiry), usual_capacity, capacities)
            self.group_expiry = settings.group_expiry_of(group_expiry)
            self.bytes_per_minute = settings.bytes_per_minute_of(bytes_per_minute)
        except ValueError as problem:
            msg = f"in the CONFIG of CHANNEL_LAYERS, {problem}"
            raise InvalidChannelLayerError(msg) from None
        self.prefix = prefix
        self._connection, self._name = Connection(url), secrets.token_hex(8)

    @property
    def _process(self) -> _Process:
        return _Process.of(self._connection.db, self._name, self)

    async def new_channel(self, prefix: str = "specific") -> str:
        """Return the name of a channel that only this process can receive from."""
        if not (process := self._process).watched:
            await self._connection.arun(process.listen())
        return f"{prefix}.{process.id}!{secrets.token_hex(8)}"

    async def send(self, channel: str, message: dict[str, Any]) -> None:
        """Send a message to one channel. In an outage, this raises `KvorumError` after the URL's timeout."""
        self.require_valid_channel_name(channel)
        process, body = self._process, _encoded(message)
        is_full = (inbox := process.inboxes.get(channel)) is not None and not inbox.room()
        write = partial(process.put, channel, body)
        try:
            if is_full or not await self._connection.arun(process.post(write, len(body))):
                raise ChannelFull(channel)
        except NoRoomError as problem:
            raise ChannelFull(channel) from problem

    async def receive(self, channel: str) -> Any:
        """Wait for the next message of a channel, also through an outage."""
        self.require_valid_channel_name(channel)
        process, claims = self._process, list[asyncio.Task[Any]]()
        if "!" in channel:
            assert _process_of(channel)[1] == process.id, f"only the process that made {channel} can receive from it"
            if not process.watched:  # its reader has ended with an event loop
                await self._connection.arun(process.listen())
            return _CODEC.decode(await process.inbox(channel).get())
        try:
            return _CODEC.decode(await self._connection.arun(process.take(channel, claims)))
        except asyncio.CancelledError:
            await self._connection.clean_up(process.give_back(claims))
            raise

    async def group_add(self, group: str, channel: str) -> None:
        """Add a channel of any process to a group, for ``group_expiry`` seconds."""
        await self._change("add", group, channel)

    async def group_discard(self, group: str, channel: str) -> None:
        """Remove a channel from a group, if it is a member."""
        await self._change("discard", group, channel)

    async def _change(self, verb: str, group: str, channel: str) -> None:
        self.require_valid_group_name(group)
        self.require_valid_channel_name(channel)
        await self._connection.arun(self._process.change(verb, group, channel))

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Send a message to each member of a group that is not full. Beyond the limits, raises OverloadedError."""
        self.require_valid_group_name(group)
        process, body = self._process, _encoded(message)

        async def write(batch: Batch) -> bool:
            span = batch.space.range(("member", group))
            for key, _ in await batch.tr.snapshot.get_range(*span) if batch.has_members else ():
                await process.put(str((batch.space / ("member", group)).unpack(key)), body, batch)
            return await batch.cast(("group", group), body)

        await self._connection.arun(process.post(write, len(body)))

    async def flush(self) -> None:
        """Delete the messages and groups of this ``prefix``, in all processes."""

        async def write(batch: Batch) -> bool:
            for part in ("queue", "member"):
                batch.tr.clear_range(*batch.space.range(part))
            return await batch.cast(("all",), b"")

        await self._connection.arun(self._process.post(write))


def _encoded(message: object) -> bytes:
    if not isinstance(message, dict):
        msg = f"a message must be a dict, not {type(message).__name__}"
        raise TypeError(msg)
    if len(body := _CODEC.encode(message)) > MESSAGE_BYTES_MAX:
        msg = f"the message has {len(body):,} bytes; the limit is {MESSAGE_BYTES_MAX:,}"
        raise MessageTooLarge(msg)
    return body
