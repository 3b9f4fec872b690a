"""
A user's application of Celery, for releases from 0.8.0 on: python celery_shop.py. KVORUM_URL names its database.

It dies with its worker, and leaves results, half a chord, and messages that wait, are held, or were set aside.
"""

# ruff: noqa: T201

import json
import multiprocessing
import os
import signal
import threading
import time
from datetime import UTC, datetime

from celery import Celery, chord, group
from kombu import Exchange, Queue

import kvorum

FAR = datetime(2100, 1, 1, tzinfo=UTC)
DEATHS_MAX = 5
"""After so many, a message is set aside."""
URL = f"kvorum+{os.environ['KVORUM_URL']}"
LARGE_REPLY = "tea " * 2**20
"""With its envelope, it needs a second part."""
REPLIES = Queue("replies", Exchange("replies"), "replies", auto_delete=True)
GIVEN_UP = Queue("given up", Exchange("given up"), "given up")

app = Celery("celery_shop", broker=URL, backend=URL)
app.conf.update(broker_transport_options={"lease": 2}, task_acks_late=True, broker_connection_retry_on_startup=True)


@app.task(name="add")
def add(a, b):
    return a + b


@app.task(name="total")
def total(values):
    return sum(values)


@app.task(name="hang", track_started=True)
def hang():
    threading.Event().wait()


def take_and_die():
    channel = app.connection_for_read().default_channel
    while not channel.basic_get("poison"):
        time.sleep(0.1)
    os._exit(0)


def work():
    os.setsid()
    app.worker_main(["--quiet", "worker", "--pool=threads", "--queues=celery,far", "--without-mingle"])


def forked(function):
    process = multiprocessing.get_context("fork").Process(target=function)
    process.start()
    return process


def send():
    """The worker does not take the queue `later`. Returns the results by their names."""
    saved = group(add.s(1, 1), add.s(2, 2)).delay()
    saved.save()
    return {
        "done": add.delay(1, 2),
        "failed": add.delay(1, "two"),
        "group": saved,
        "finished chord": chord([add.s(1, 2), add.s(3, 4)], total.s().set(queue="later")).delay(),
        "half a chord": chord([add.s(5, 6), add.s(7, 8).set(queue="later")], total.s()).delay(),
        "far": add.apply_async((0, 0), queue="far", eta=FAR),
        "second": add.apply_async((2, 0), queue="ranked", priority=9),
        "first": add.apply_async((1, 0), queue="ranked", priority=0),
        "running": hang.delay(),
    }


def use_kombu():
    """The keys that came with 0.8.0: a body in parts, and the note of a binding that was deleted."""
    with app.connection_for_write() as connection:
        connection.Producer().publish(LARGE_REPLY, "replies", exchange="replies", declare=[REPLIES, GIVEN_UP])
        GIVEN_UP(connection.default_channel).delete()


def has_settled(results):
    """Whether the worker has done all that it can, and holds only `far` and `running`."""
    with kvorum.connect(os.environ["KVORUM_URL"]) as db:
        keys = list((db / "kvorum.celery").keys())
    waiting = {key[1] for key in keys if key[0] == "queue" and key[2:3] == (1,)}
    held = sorted(key[3] for key in keys if key[0] == "held")
    return (waiting, held) == ({"later", "ranked"}, ["celery", "far"]) and results["running"].state == "STARTED"


def main():
    poison = add.apply_async((9, 9), queue="poison")
    for _ in range(DEATHS_MAX):
        forked(take_and_die).join()
    results = send() | {"dead letter": poison}
    worker = forked(work)
    try:
        while not has_settled(results):
            time.sleep(0.1)
        assert app.control.ping(timeout=60, limit=1)
    finally:
        os.killpg(worker.pid, signal.SIGKILL)
    use_kombu()
    print(json.dumps({name: result.id for name, result in results.items()}), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
