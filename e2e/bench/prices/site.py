"""The calls of a Django site that `prices` counts. They have a cluster of their own, so they move no other price."""

import asyncio
import itertools
import time
from typing import Final

from celery import Celery
from django.core.cache import caches

from bench.cache_site import MEDIUM, Site, on_kvorum
from bench.prices.calls import CALLS, RECORD, ROLES, SECONDS, WAIT_S, Counting, main
from kvorum_client.backends.channels import KvorumChannelLayer

PAGES: Final = 32
USERS: Final = 16
MESSAGES: Final = 32


def cache(counting: Counting) -> None:
    """Django's cache, with values of 2 kB."""
    url = counting.cluster.url
    settings = on_kvorum(f"{url}/memory", in_memory=True)
    settings["CACHES"]["durable"] = on_kvorum(f"{url}/durable", in_memory=False)["CACHES"]["default"]
    site, durable = Site(settings, users=USERS), caches["durable"]
    site.log_in()
    site.fill()
    counting.paced("cache.get", lambda _: site.get(), CALLS, {"caller", "leader"})
    counting.paced("cache.set", lambda _: site.set_2k(), CALLS)
    counting.paced("page", lambda _: site.page(), PAGES)
    numbers = itertools.count()
    counting.paced("durable cache.set", lambda _: durable.set(f"new:{next(numbers)}", MEDIUM), CALLS)
    assert not site.cache.stats().dropped
    assert not durable.stats().dropped


def delay(counting: Counting) -> None:
    """Celery sends tasks without results, which no worker takes."""
    app = Celery(broker=f"{counting.cluster.url}/celery")

    @app.task(name="mail", ignore_result=True)
    def mail(user: int) -> None:
        """Never runs."""

    counting.paced("delay()", mail.delay, CALLS)


async def group_send(counting: Counting) -> None:
    """A message to a group, until its one member has it. That member has a layer of its own, as on another replica."""
    sender, receiver = (KvorumChannelLayer(url=f"{counting.cluster.url}/channels") for _ in range(2))
    channel = await receiver.new_channel()
    await receiver.group_add("news", channel)

    async def send() -> None:
        began = time.monotonic()
        for done in range(1, MESSAGES + 1):
            message = {"type": "news", **RECORD, "n": done}
            await sender.group_send("news", message)
            assert await asyncio.wait_for(receiver.receive(channel), WAIT_S) == message
            await asyncio.sleep(began + done / MESSAGES - time.monotonic())

    await send()
    with counting.count("group_send", MESSAGES * SECONDS, ROLES):
        for _ in range(SECONDS):
            await send()


def site_calls(counting: Counting) -> None:
    """The calls of this program."""
    cache(counting)
    delay(counting)
    asyncio.run(group_send(counting))


if __name__ == "__main__":
    main(site_calls)
