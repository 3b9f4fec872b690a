"""Messages to all open pages, from any replica or worker."""

import logging

from asgiref.sync import async_to_sync
from channels.generic.websocket import AsyncJsonWebsocketConsumer
from channels.layers import get_channel_layer

from kvorum import KvorumError

GROUP = "news"


def announce(topic: str, text: str) -> None:
    """Tell every open page. News that an outage stops must not fail the order that it tells of."""
    try:
        async_to_sync(get_channel_layer().group_send)(GROUP, {"type": "news", "topic": topic, "text": text})
    except KvorumError as problem:
        logging.getLogger(__name__).warning("the news %r may be lost: %s", text, problem)


class News(AsyncJsonWebsocketConsumer):
    """The websocket of one page."""

    groups = (GROUP,)

    async def connect(self) -> None:
        """Accept only users who have logged in."""
        await (self.accept() if self.scope["user"].is_authenticated else self.close())

    async def news(self, event: dict[str, str]) -> None:
        """Pass a message on."""
        await self.send_json(event)
