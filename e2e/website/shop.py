"""A Django site with logins, cached pages, a Celery task and a websocket. Only its settings know of kvorum."""

import secrets
from dataclasses import asdict
from pathlib import Path
from typing import Any

from asgiref.sync import async_to_sync
from celery import Celery
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import get_channel_layer
from channels.routing import ProtocolTypeRouter
from django.conf import settings
from django.contrib import auth
from django.core.asgi import get_asgi_application
from django.core.cache import cache
from django.http import HttpRequest, HttpResponse, HttpResponseForbidden, HttpResponseRedirect, JsonResponse
from django.urls import path
from django.views.decorators.cache import cache_page

PAGE_BYTES = 500_000
LOGIN = '<!doctype html><title>Log in</title><form method="post"><input name="name"><button>Log in</button></form>'

celery = Celery("shop", broker=settings.CELERY_BROKER_URL)
celery.config_from_object("django.conf:settings", namespace="CELERY")


def announce(text: str) -> None:
    """Tell every open page."""
    async_to_sync(get_channel_layer().group_send)("news", {"type": "news", "text": text})


@celery.task(name="ship")
def ship(number: str) -> str:
    """Its record is a file."""
    with (settings.FOLDER / "shipped").open("a") as record:
        record.write(f"{number}\n")
    announce(f"shipped {number}")
    return number


class News(AsyncWebsocketConsumer):
    """For users who have logged in."""

    async def connect(self) -> None:
        """Join the group."""
        await self.channel_layer.group_add("news", self.channel_name)
        await (self.accept() if self.scope["user"].is_authenticated else self.close())

    async def news(self, event: dict[str, Any]) -> None:
        """Pass a message on."""
        await self.send(event["text"])


def log_in(request: HttpRequest) -> HttpResponse:
    """A name is enough."""
    if request.method == "GET":
        return HttpResponse(LOGIN)
    auth.login(request, auth.get_user_model().objects.create_user(request.POST["name"]))
    return HttpResponseRedirect("/me")


def order(request: HttpRequest, number: str) -> HttpResponse:
    """Answers with the id of the task."""
    if not request.user.is_authenticated:
        return HttpResponseForbidden()
    request.session["last order"] = number
    announce(f"ordered {number}")
    return HttpResponse(ship.delay(number).id)


@cache_page(3600)
def article(_: HttpRequest, **__: int) -> HttpResponse:
    """New at each rendering, and of bytes that can't be compressed."""
    return HttpResponse(secrets.token_bytes(PAGE_BYTES))


urlpatterns = [
    path("", lambda _: HttpResponse(Path(__file__).with_name("shop.html").read_bytes())),
    path("login", log_in),
    path("me", lambda request: HttpResponse(f"<!doctype html><title>Me</title><h1>{request.user}</h1>")),
    path("order/<number>", order),
    path("result/<task>", lambda _, task: HttpResponse(str(celery.AsyncResult(task).result))),
    path("article/<int:number>", article),
    path("offer", article),
    path("stats", lambda _: JsonResponse(asdict(cache.stats()))),
]


def application() -> Any:
    """For uvicorn."""
    http = get_asgi_application()
    from channels.auth import AuthMiddlewareStack  # noqa: PLC0415 - needs the apps

    return ProtocolTypeRouter({"http": http, "websocket": AuthMiddlewareStack(News.as_asgi())})
