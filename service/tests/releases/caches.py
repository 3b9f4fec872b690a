"""A user's program with budgets and websockets, for releases from 0.7.0 on: python caches.py URL."""

# ruff: noqa: T201

import asyncio
import json
import sys
import time

from django.conf import settings

from kvorum_client.backends import django, flask
from kvorum_client.backends.cache import Cache
from kvorum_client.backends.channels import KvorumChannelLayer
from kvorum_client.backends.socketio import KvorumManager

DAY_S = 86_400
BUDGET = 20
PAGES = {f"page-{number}": ["text", number] for number in range(30)}
"""More than the budget, so the release has counted and evicted."""
TO_WORKER = {"type": "mail.send", "attachment": b"\xff"}
TO_GROUP = {"type": "news.item", "text": "tea"}


def cache(url, kind):
    if kind == "django":
        return django.KvorumCache(url, {"KEY_PREFIX": "small", "TIMEOUT": DAY_S, "OPTIONS": {"MAX_ENTRIES": BUDGET}})
    if kind == "flask":
        return flask.KvorumCache(url, "flask_cache_", BUDGET, default_timeout=DAY_S)
    return Cache(url, "pages", max_entries=BUDGET)


def layer(url):
    return KvorumChannelLayer(url, expiry=DAY_S)


def emit(url):
    KvorumManager(url, write_only=True).emit("news", {"text": "tea"}, room="shop")


async def send(url):
    """The channel `mailer` is one that workers share, and no worker runs."""
    sender = layer(url)
    await sender.group_add("news", await sender.new_channel())
    await sender.group_add("news", "mailer")
    await sender.send("mailer", TO_WORKER)
    await sender.group_send("news", TO_GROUP)


def main(url):
    settings.configure()
    kept = {}
    for kind in ("django", "flask", "plain"):
        pages = cache(url, kind)
        for name, page in PAGES.items():
            pages.set(name, page)
        kept[kind] = [name for name in PAGES if pages.get(name)]
    assert cache(url, "django").lock("report", timeout=DAY_S).acquire(token=b"of the report")
    asyncio.run(send(url))
    emit(url)
    print(json.dumps({"time": time.time(), "kept": kept}))


if __name__ == "__main__":
    main(*sys.argv[1:])
