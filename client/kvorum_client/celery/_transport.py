"""kombu's transport on kvorum. DESIGN.md beside this file says how it works."""

from __future__ import annotations

import contextlib
import functools
import math
import os
from typing import TYPE_CHECKING, Any

from celery import signals
from kombu.exceptions import ConnectionError as ConnectionLost
from kombu.transport import virtual

from kvorum_client import KvorumError, QuotaExceededError
from kvorum_client.celery import _backend, _insides, _urls
from kvorum_client.celery._channel import Channel
from kvorum_client.celery._inbox import Inbox
from kvorum_client.celery._insides import workers
from kvorum_client.celery._link import Link, link_to
from kvorum_client.celery._pump import Pump
from kvorum_client.celery.stored import FORMAT, Store
from kvorum_idl import load as load_idl
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable


def _follow(request: Any, **_: Any) -> None:
    channel, tag = request.message.channel, request.message.delivery_tag
    if isinstance(channel, Channel) and tag in channel.held:
        _insides.follow(request, channel, tag)


def _check_hooks(sender: Any, **_: Any) -> None:
    if isinstance(sender.connection.transport, Transport):
        _insides.check_hooks()


signals.task_received.connect(_follow)
signals.worker_ready.connect(_check_hooks)


class Transport(virtual.Transport):
    """The broker of the URLs ``kvorum://``, ``kvorums://`` and ``kvorum+file://``."""

    Channel, can_parse_url, driver_name = Channel, True, "kvorum"
    driver_type = _insides.DRIVER_TYPE
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset({"direct", "topic", "fanout"})
    )

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.options, self.process = client.transport_options, os.getpid()
        self.ttls: dict[str, float | None] = {}
        self.consumers: dict[str, tuple[Channel, bool, Callable[[Any], object]]] = {}
        self.events: Any = None
        self._undo: list[Callable[[], object]] = []

    @property
    def link(self) -> Link:
        """Looked up for each use, because processes fork and tests exchange the database of a URL."""
        url = _urls.broker_url(self.client)
        return link_to(_urls.database(url), url, self.options.get("global_keyprefix") or "", os.getpid())

    @functools.cached_property
    def inbox(self) -> Inbox:
        """Made for the first consumer."""
        return Inbox()

    @functools.cached_property
    def pump(self) -> Pump:
        """Made for the first consumer of a stored queue."""
        return Pump(self.link, self.inbox, self.options)

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:  # noqa: ARG002, FBT001, FBT002
        """The URL for logs."""
        return uri if include_password else _urls.shown(uri)

    def driver_version(self) -> str:
        """The version of the stored keys."""
        return str(FORMAT)

    def verify_connection(self, connection: Any) -> bool:  # noqa: ARG002
        """False in a forked child, and if the database was exchanged: kombu then connects anew."""
        return self.process == os.getpid() and ("pump" not in self.__dict__ or self.pump.link is self.link)

    def establish_connection(self) -> Any:
        """Check the keys' format. While a worker starts, Celery does the waiting, and so heeds signals."""
        self.close_connection(self)
        link, self.process = self.link, os.getpid()
        wait = bool(workers()) and (link.has_answered or os.getpid() not in workers().values())
        try:
            if not wait:
                link.bridge.run(_mark_format(link))
                _backend.check_logins()
            elif not link.has_answered:
                link.call(Store.check_format)
        except KvorumError as problem:
            raise ConnectionLost(f"kvorum: {problem}") from problem  # noqa: EM102, TRY003
        link.has_answered = True
        return super().establish_connection()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:  # noqa: ARG002
        """Deliver in the loop of Celery's worker."""
        loop.add_reader(self.inbox.reader.fileno(), self._deliver_next)
        loop.on_tick.add(self._listen)
        self._undo += [
            functools.partial(loop.on_tick.discard, self._listen),
            functools.partial(loop.remove, self.inbox.reader.fileno()),
        ]

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:  # noqa: ARG002
        """Deliver one message, or raise TimeoutError."""
        end = monotonic() + (math.inf if timeout is None else timeout)
        while not self._deliver_next():
            self._listen()
            # With worker_disable_prefetch, nothing tells that a task has ended.
            is_blind = any(not channel.qos.can_consume() for channel in self.channels)
            left = max(0, end - monotonic())
            if not self.inbox.wait(min(left, 0.05 if is_blind else 60)) and not left:
                raise TimeoutError

    def _listen(self) -> None:
        self.inbox.listening = True
        if pump := vars(self).get("pump"):
            pump.nudge()

    def _deliver_next(self) -> bool:
        if error := self.inbox.error:
            self.inbox.error = None
            raise error
        if not (item := self.inbox.take()):
            return False
        queue, tag, stored = item
        self.inbox.listening = False
        if (tag and not self.pump.unseen.pop(tag, None)) or queue not in self.consumers:
            return False
        channel, no_ack, callback = self.consumers[queue]
        if not (message := channel.unpack(tag, stored, no_ack=no_ack)):
            return False
        try:
            callback(message)
        except Exception as problem:
            if not workers() or isinstance(problem, self.connection_errors):
                raise
            channel.set_aside(tag, problem)  # it would end this worker, and then the next
        return True

    def close_connection(self, connection: Any) -> None:
        """Give back what is held. A forked child leaves that to its parent."""
        super().close_connection(connection)
        while self.process == os.getpid() and self._undo:
            self._undo.pop()()
        pump, inbox = self.__dict__.pop("pump", None), self.__dict__.pop("inbox", None)
        if self.process == os.getpid():
            if pump:
                pump.link.run(pump.close(), on_loop=True)
            if self.events:
                self.link.run(self.events.flush(), on_loop=True)
        if inbox:
            inbox.close()


@functools.cache
def preload() -> None:
    """
    Read the IDL, so that forked children inherit it.

    thriftpy2's codecs are left to each child: they import `ssl.SSLContext` by name, which gevent could no longer patch.
    """
    load_idl()


async def _mark_format(link: Link) -> None:
    if not await link.transact(Store.check_format):
        with contextlib.suppress(QuotaExceededError):
            await link.client.set_if_absent(link.space.pack("format"), b"%d" % FORMAT)
