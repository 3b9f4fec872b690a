"""Client managers for python-socketio and Flask-SocketIO. Every server gets every message of its channel."""

from __future__ import annotations

import asyncio
import os
import sys
from typing import TYPE_CHECKING, Any

from kvorum_client import KvorumError
from kvorum_client._base.outage import PAUSE_S_MAX
from kvorum_client.backends._base import subspaces
from kvorum_client.backends._base.settings import flag
from kvorum_client.backends._messages import settings
from kvorum_client.backends._messages.inbox import Inbox
from kvorum_client.backends._messages.topics import BYTES_PER_MINUTE, MESSAGE_BYTES_MAX, Batch, Heard, Topics, log
from kvorum_client.backends.connection import Connection, Source
from kvorum_client.backends.extras import extra
from kvorum_client.database import AsyncDatabase, TooLargeError
from kvorum_client.toolkit import Bridge, on_loop

with extra("socketio"):
    from socketio import PubSubManager
    from socketio.async_pubsub_manager import AsyncPubSubManager

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Coroutine, Iterator


class _Server(Topics):
    def __init__(self, db: AsyncDatabase, channel: str, inbox: Inbox, bytes_per_minute: int) -> None:
        super().__init__(db / subspaces.SOCKETIO / channel, 60, bytes_per_minute)
        self._inbox = inbox

    def deliver(self, heard: Heard) -> None:
        if (messages := [value for topic, value in heard if topic == ("all",)]) and Inbox.fill({self._inbox: messages}):
            self.drop("the Socket.IO server is too far behind")

    async def listen_soon(self) -> None:
        """Begin to listen in the background. A new socket, and a message with a callback, try again."""
        self.spawn(self._try_to_listen())

    async def _try_to_listen(self) -> None:
        try:
            await self.listen()
        except KvorumError as problem:
            log.warning("no messages arrive: %s", problem)


class _Manager:
    name = "kvorum"
    json: Any
    write_only: bool
    _is_initialized = False

    def __init__(
        self,
        url: Source = None,
        channel: str = "socketio",
        *,
        bytes_per_minute: int | str | None = BYTES_PER_MINUTE,
        **options: Any,
    ) -> None:
        if "redis_options" in options:
            msg = "remove redis_options: timeouts and logins are part of the URL, as in ?timeout=2&token_file=/path"
            raise TypeError(msg)
        settings.check_source(type(self).__name__, url)
        settings.check_name("channel", channel)
        super().__init__(channel=channel, **options)  # type: ignore[call-arg]
        self.write_only = flag("write_only", self.write_only)
        self._connection, self._inbox = Connection(url), Inbox(10_000, 60)
        self._arguments = channel, self._inbox, settings.bytes_per_minute_of(bytes_per_minute)

    def initialize(self) -> None:
        """Start the task that handles the messages of other processes."""
        super().initialize()  # type: ignore[misc]
        self._is_initialized = True

    @property
    def host_id(self) -> str:
        """A server skips the messages with its own id, so a forked one needs another."""
        return f"{self._host}-{os.getpid()}"

    @host_id.setter
    def host_id(self, value: str) -> None:
        self._host = value

    @property
    def _topics(self) -> _Server:
        """Managers that only write share one, because a program may make such a manager for each message."""
        name = str(self._arguments[::2]) if self.write_only else self._host
        return _Server.of(self._connection.db, name, *self._arguments)

    def _post(self, data: Any) -> Coroutine[Any, Any, object]:
        if len(body := self.json.dumps(data).encode()) > MESSAGE_BYTES_MAX:
            msg = f"the message has {len(body):,} bytes; the limit is {MESSAGE_BYTES_MAX:,}"
            raise TooLargeError(msg)
        topics = self._topics
        awaits_answer = bool(data.get("callback")) and self._is_initialized and not self.write_only

        async def write(batch: Batch) -> bool:
            if awaits_answer and not topics.watched:
                topics.listen_from(await batch.tr.get_read_version())
            return await batch.cast(("all",), body)

        return topics.post(write, len(body))


class KvorumManager(_Manager, PubSubManager):
    """For ``socketio.Server`` and Flask-SocketIO, with threads or gevent. Further options are those of its base."""

    def initialize(self) -> None:
        """Refuse a server that waiting for a message would block."""
        monkey, mode = sys.modules.get("gevent.monkey"), self.server.async_mode
        if mode != "threading" and not ("gevent" in mode and monkey and monkey.is_module_patched("threading")):
            msg = 'KvorumManager needs async_mode="threading", or gevent after its monkey.patch_all()'
            raise RuntimeError(msg)
        super().initialize()

    def pre_connect(self, *arguments: Any) -> Any:
        """Admit a client, once the server listens."""
        if not self.write_only and not self._topics.watched:
            self._connection.run(on_loop(self._topics.listen()))
        return super().pre_connect(*arguments)

    def _publish(self, data: Any) -> None:
        self._connection.run(on_loop(self._post(data)))

    def _listen(self) -> Iterator[str]:
        try:
            bridge = Bridge(self._connection.blocking)  # only for its loop, which all databases share
            bridge.call(self._topics.listen_soon())
        except Exception:
            self.server.sleep(PAUSE_S_MAX)  # the base logs the error, and calls again at once
            raise
        while True:
            yield bridge.call(self._inbox.get()).decode()


class AsyncKvorumManager(_Manager, AsyncPubSubManager):
    """The same for ``socketio.AsyncServer``."""

    async def pre_connect(self, *arguments: Any) -> Any:
        """Admit a client, once the server listens."""
        if not self.write_only and not self._topics.watched:
            await self._connection.arun(self._topics.listen())
        return await super().pre_connect(*arguments)

    async def _publish(self, data: Any) -> None:
        await self._connection.arun(self._post(data))

    async def _listen(self) -> AsyncIterator[str]:
        try:
            await self._connection.arun(self._topics.listen_soon())
        except Exception:
            await asyncio.sleep(PAUSE_S_MAX)  # the base logs the error, and calls again at once
            raise
        while True:
            yield (await self._inbox.get()).decode()
