"""kombu's channel: declares, publishes, consumes and acks."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kombu.exceptions import OperationalError
from kombu.transport import base, virtual

from kvorum_client import QuotaExceededError
from kvorum_client.celery import _answers, _casts, _insides, _publishing
from kvorum_client.celery._insides import workers
from kvorum_client.celery._line import Line
from kvorum_client.celery._link import Link, log, part_for_work
from kvorum_client.celery.stored import PAGE, READY, Entry, Store

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

TEMPORARY_S_MIN: Final = 300
UNBOUND_S: Final = 365 * 86400
"""For so long after a binding was deleted on purpose, senders don't restore the bindings of its exchange."""


class QoS(virtual.QoS):
    """Only has the prefetch count. The channel knows what is held."""

    restore_at_shutdown = False


class Channel(virtual.Channel):
    """``self.connection`` is the transport."""

    QoS, supports_fanout, body_encoding = QoS, True, None
    from_transport_options = ("deadletter_queue",)

    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self._qos = QoS(self)
        self.held: dict[str, Entry] = {}
        self._killers: set[str] = set()
        """The tags of messages whose child process has died."""
        self._is_workers = False
        """Whether a worker takes its tasks here. A task may have channels of its own."""
        self._ends: dict[str, list[Callable[[], object]]] = {}

    @property
    def takes_one(self) -> bool:
        """Whether messages are claimed one by one: with ``worker_disable_prefetch``, or if nobody asked for more."""
        return _insides.forbids_prefetch(self.qos) or not (self._is_workers or self.qos.prefetch_count)

    def basic_qos(self, *arguments: Any, **options: Any) -> None:
        super().basic_qos(*arguments, **options)
        self._is_workers = bool(workers())

    def prepare_queue_arguments(self, arguments: Any, **options: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def _new_queue(self, queue: str, *, auto_delete: bool = False, arguments: Any = None, **_: Any) -> None:
        ttl = max((arguments or {}).get("x-expires", 0) / 1000 or _publishing.TEMPORARY_S, TEMPORARY_S_MIN)
        self.connection.ttls[queue] = ttl if auto_delete or queue.endswith(".pidbox") else None

    def _size(self, queue: str) -> int:
        if self.connection.ttls.get(queue):
            return self.connection.link.call(lambda store: store.tr.count(*store.space.range(("queue", queue, READY))))
        return self.connection.link.call(lambda store: store.number(queue, "waiting"))

    def queue_bind(
        self, queue: str, exchange: str = "", routing_key: str = "", arguments: Any = None, **_: Any
    ) -> None:
        self.state.binding_declare(queue, exchange or "amq.direct", routing_key or "", arguments)
        if self.typeof(exchange).type != "fanout":
            self.connection.link.call(self._binder(queue))
        elif self.state.exchanges[exchange]["durable"]:  # Celery sends to a Broadcast without declaring its exchange
            self.connection.link.call(partial(_bind, {("binding", exchange, "", ""): b"[null, null]"}, "", None))

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:  # noqa: FBT001, FBT002
        declared = super().queue_declare(queue, passive, **options)
        if not passive and self.connection.ttls[declared[0]] and not declared[0].endswith(".pidbox"):
            self.connection.link.call(self._binder(declared[0]))  # so that senders without an exchange learn the TTL
        return declared

    def _bindings(self, queue: str) -> dict[tuple[str, ...], bytes]:
        ttl = self.connection.ttls.get(queue)
        rows: dict[tuple[str, ...], Any] = {("binding", "", queue, queue): None} if ttl else {}
        for exchange, key, arguments in self.state.queue_bindings(queue):
            if (kind := self.typeof(exchange)).type != "fanout":
                rows["binding", exchange, key, queue] = kind.prepare_bind(queue, exchange, key, arguments)[1]
        return {key: json.dumps([pattern, ttl]).encode() for key, pattern in rows.items()}

    def _binder(self, queue: str) -> Callable[[Store], Any]:
        return partial(_bind, self._bindings(queue), queue, self.connection.ttls.get(queue))

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", *_: Any, **__: Any) -> None:
        self.state.binding_delete(queue, exchange, routing_key)
        self._delete_keys([("binding", exchange, routing_key or "", queue)])

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:  # noqa: ARG002, FBT001, FBT002
        if not (if_empty and self._size(queue)):
            self._purge(queue)
            self._delete_keys([*self._bindings(queue), ("queue", queue)], queue)
            self.state.queue_bindings_delete(queue)

    def _delete_keys(self, keys: list[tuple[str, ...]], queue: str = "") -> None:
        async def delete(store: Store) -> None:
            states = ("waiting", "held") if queue and not self.connection.ttls.get(queue) else ()
            for key in keys + [("count", queue, state) for state in states if not await store.number(queue, state)]:
                store.tr.delete(store.space.pack(key))

        async def note_unbound(store: Store) -> None:
            for exchange in {key[1] for key in keys if key[0] == "binding"}:
                store.tr.set(store.space.pack(("unbound", exchange)), b"", ttl_s=UNBOUND_S)

        if not self.connection.ttls.get(queue):
            self.connection.link.run(_unless_full(self.connection.link.transact(note_unbound)))
        self.connection.link.call(delete)

    def _purge(self, queue: str) -> int:
        return self.connection.link.run(_purge(self.connection.link, queue))

    def get_table(self, exchange: str) -> list[Any]:
        return [each[:3] for each in self.connection.link.call(partial(_publishing.bound, exchange, None)) if each[2]]

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        link, key = self.connection.link, routing_key or ""
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        message["properties"].pop("body_encoding", None)  # a message from another broker has it, but is decoded by now
        is_transient = message["properties"].get("delivery_mode") == 1
        if (queues := self._route(link, exchange, key, is_transient=is_transient)) is not None:
            if queues := queues or ({self.deadletter_queue: None} if self.deadletter_queue else {}):
                self._store(link, queues, message)
        elif workers() and key and is_transient:
            self.connection.events = _casts.Events(link)
            self.connection.events.send((exchange, key, _publishing.encode(message)))
        else:
            cast = partial(_casts.cast, [(exchange, key, _publishing.encode(message))])
            link.call(cast, part="acks" if exchange.endswith(".pidbox") else part_for_work())

    def _store(self, link: Link, queues: dict[str, float | None], message: dict[str, Any]) -> None:
        priority = _insides.priority_of(self, message)
        if workers() and _answers.are_for_answers(queues):
            _answers.send(link, queues, message, priority)
        else:
            _publishing.put(queues, message, priority, _publishing.patiently(link))

    def _route(self, link: Link, exchange: str, key: str, *, is_transient: bool) -> dict[str, float | None] | None:
        if exchange:
            kind = self.state.exchanges.get(exchange, {}).get("type")
            queues = None if kind == "fanout" else link.call(partial(_publishing.route, exchange, key, kind))
            return None if queues is None else self._restore_bindings(link, exchange, key, queues) | queues
        if key in self.connection.ttls:
            return {key: self.connection.ttls[key]}
        return {key: link.call(partial(_publishing.lifetime, key, is_transient=is_transient))}

    def _restore_bindings(
        self, link: Link, exchange: str, key: str, stored: dict[str, float | None]
    ) -> dict[str, float | None]:
        """Bind the queues again that this connection has bound and the store has lost. kombu declares only once."""
        own = [
            (routing_key, self.typeof(exchange).prepare_bind(queue, exchange, routing_key, arguments)[1], queue, None)
            for (queue, bound_to, routing_key), arguments in self.state.bindings.copy().items()
            if bound_to == exchange and queue not in stored and not self.connection.ttls.get(queue)
        ]
        lost = _publishing.matching(own, key)
        if not lost or link.call(lambda store: store.tr.exists(store.space.pack(("unbound", exchange)))):
            return {}
        log.warning("the store has lost the bindings of the queues %s, so they are declared again", [*lost])
        for queue in lost:
            link.call(self._binder(queue))
        return lost

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **_: Any) -> None:  # noqa: FBT001
        transport, link, ttl = self.connection, self.connection.link, self.connection.ttls.get(queue)
        super().basic_consume(queue, no_ack, callback, consumer_tag)
        transport.consumers[queue], ends = (self, no_ack, callback), self._ends.setdefault(consumer_tag, [])
        bindings = [each[:2] for each in self.state.queue_bindings(queue)]
        fanouts = [each for each in bindings if self.typeof(each[0]).type == "fanout"]
        for each in fanouts:
            version = link.call(lambda store: store.tr.get_read_version())
            ends.append(link.start(_casts.listen(link, transport.inbox, queue, each, version)))
        if not fanouts or len(fanouts) < len(bindings):
            transport.pump.consume(Line(queue, self, is_permanent=not ttl, bind=self._binder(queue)))
            ends.append(partial(transport.pump.cancel, queue))
            if ttl:
                ends.append(link.start(_keep_bound(link, self._binder(queue), ttl)))

    def basic_cancel(self, consumer_tag: str) -> None:
        if (queue := _insides.queue_of(self, consumer_tag)) is not None:
            self.connection.consumers.pop(queue, None)
            for end in self._ends.pop(consumer_tag) if self.connection.process == os.getpid() else ():
                end()
        super().basic_cancel(consumer_tag)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:  # noqa: FBT001, FBT002
        pump = self.connection.pump
        while found := pump.link.run(
            pump.turn(Line(queue, self, is_permanent=not self.connection.ttls.get(queue))), on_loop=True
        ):
            if message := self.unpack(*found[0], no_ack=no_ack):
                return message
        return None

    def unpack(self, tag: str, stored: bytes | None, *, no_ack: bool) -> Any:
        """Make kombu's message. An unreadable one is set aside; one whose body has expired is dropped."""
        entry = self.held.get(tag)
        try:
            if stored and entry and entry.ttl and len(stored) < entry.size:
                stored += self.connection.link.call(partial(_publishing.further_parts, entry))
            raw = _publishing.decode(stored or b"")
            raw["properties"]["delivery_tag"] = tag
            if entry and entry.redelivered:
                raw["headers"]["redelivered"] = raw["properties"]["delivery_info"]["redelivered"] = True
            message = self.Message(raw, channel=self)
        except Exception as problem:  # noqa: BLE001 - any bytes may be there
            self.set_aside(tag, problem)
            return None
        if no_ack:
            with contextlib.suppress(OperationalError):  # the pump goes on trying
                self.basic_ack(tag)
        return message

    def is_still_held(self, tag: str) -> bool:
        """A worker that stood still beyond its lease begins no task that has gone to another."""
        if tag in self.held and (pump := self.connection.pump).life.may_have_ended:
            pump.link.run(pump.verify(), on_loop=True)
        return tag in self.held

    def note_waiting(self, tag: str) -> None:
        """A task that has not begun has killed nobody. Saying so costs two writes, so a first death always counts."""
        if (entry := self.held.get(tag)) and entry.deaths:
            self.connection.pump.mark(self, tag, is_spared=True)

    def note_begin(self, tag: str) -> None:
        """Wait until a death would count again."""
        if (entry := self.held.get(tag)) and entry.deaths:
            (pump := self.connection.pump).mark(self, tag, is_spared=False)
            pump.link.run(pump.flush(), on_loop=True)

    def note_death(self, tag: str) -> None:
        """Count a death if the message is requeued."""
        if tag in self.held:
            self._killers.add(tag)

    def set_aside(self, tag: str, problem: Exception) -> None:
        """Keep a message that cannot be handled from coming again."""
        log.error("cannot handle %s", self.held.get(tag, "a broadcast"), exc_info=problem)
        self._settle([tag], why=f"it cannot be handled: {problem!r}"[:200])

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:  # noqa: FBT001, FBT002
        self._settle([tag for tag in [*self.held] if int(tag) <= int(delivery_tag)] if multiple else [delivery_tag])

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:  # noqa: FBT001, FBT002
        if entry := self.held.get(delivery_tag):
            # As on Redis, it goes to the queue's end, so that it holds up no others. A killer keeps its place.
            changes = {"deaths": entry.deaths + 1} if delivery_tag in self._killers else {"place": entry.place[:2]}
            self._settle([delivery_tag], **{"redelivered": True, **changes} if requeue else {})

    def basic_recover(self, requeue: bool = False) -> None:  # noqa: ARG002, FBT001, FBT002
        self._settle([*self.held], redelivered=True)

    def _settle(self, tags: list[str], **changes: Any) -> None:
        """A worker goes on at once. Any other program waits for the commit, because it may end next."""
        if self.connection and (tags := [tag for tag in tags if tag in self.held]):
            pump = self.connection.pump
            for tag in tags:
                self._killers.discard(tag)
                pump.settle(self, tag, **changes)
            if not self._is_workers and not self.closed:
                pump.link.run(pump.turn(), on_loop=True)

    def close(self) -> None:
        transport = self.connection
        super().close()
        for tag in [*self.held] if transport and transport.process == os.getpid() else ():
            transport.pump.unseen.pop(tag, None)
            transport.pump.settle(self, tag, redelivered=True)


async def _bind(rows: dict[tuple[str, ...], bytes], queue: str, ttl: float | None, store: Store) -> None:
    keys = [*map(store.space.pack, rows)]
    if ttl or await store.tr.get_many(keys) != [*rows.values()]:
        for key, value in zip(keys, rows.values(), strict=True):
            store.tr.set(key, value, ttl_s=ttl)
        if queue and not ttl:
            store.tr.add(store.space.pack(("count", queue, "held")), 0)


async def _unless_full(write: Awaitable[None]) -> None:
    with contextlib.suppress(QuotaExceededError):
        await write


async def _purge(link: Link, queue: str) -> int:
    counts, full = [PAGE], False
    while counts[-1] == PAGE:
        try:
            counts.append(await link.transact(partial(Store.purge, queue=queue, full=full), wait=False))
        except QuotaExceededError:
            full = True
    return sum(counts[1:])


async def _keep_bound(link: Link, bind: Callable[[Store], Any], ttl: float) -> None:
    while True:
        await asyncio.sleep(ttl / 3)
        await link.transact(bind, wait=True)
