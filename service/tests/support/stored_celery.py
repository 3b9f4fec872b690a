"""The keys of Celery's broker, as docs/internals/formats/celery.md describes format 1. Writing them needs no Celery."""

import json

from kvorum_client.tuples import unpack

DIED = "5 workers died while they held it"


def stamp(number):
    return unpack(b"\x33" + number.to_bytes(12))[0]


def broker(queue, at, task="shop.resize", aside=2):
    """
    Pairs for ``set_many``, with bytes as values. No worker lives.

    Two messages wait, and the older has the lower priority. A dead worker holds one. A reply waits in its own queue.
    """

    def entry(number, at=at, deaths=0, why="", ttl=None):
        return json.dumps([f"b{number}", at, 4, ttl, 0, task, f"task-{number}", deaths, False, why]).encode()

    keys = {
        ("format",): b"1",
        ("count", queue, "waiting"): (2).to_bytes(8, "little"),
        ("count", queue, "held"): (1).to_bytes(8, "little"),
        ("queue", queue, 1, 0, stamp(2)): entry(2, at + 500),
        ("queue", queue, 1, 9, stamp(1)): entry(1),
        ("consumer", "gone"): b"live",
        ("held", "gone", False, queue, 0, stamp(3)): entry(3),
        ("queue", "7f.reply.celery.pidbox", 1, 0, stamp(4)): entry(4, ttl=300),
        **{("aside", queue, 0, stamp(n)): entry(n, deaths=5, why=DIED) for n in range(5, 5 + aside)},
        **{("body", f"b{n}"): b"{}\n\x80" for n in range(1, 5 + aside)},
    }
    return {("kvorum.celery", *key): value for key, value in keys.items()}
