"""The site of the benchmark `sockets`: every socket joins one group. The variable LAYER has its layer, as JSON."""

import json
import os
from typing import Any

from channels.generic.websocket import AsyncWebsocketConsumer
from django.conf import settings

settings.configure(CHANNEL_LAYERS={"default": json.loads(os.environ["LAYER"])})


class Chat(AsyncWebsocketConsumer):  # type: ignore[misc]
    """What one socket says, all hear."""

    groups = ("chat",)

    async def receive(self, text_data: str) -> None:
        """From the socket."""
        await self.channel_layer.group_send("chat", {"type": "said", "text": text_data})

    async def said(self, event: dict[str, Any]) -> None:
        """From the group."""
        await self.send(event["text"])


application = Chat.as_asgi()
