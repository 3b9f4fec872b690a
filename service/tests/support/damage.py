"""Stores values on real nodes, flips bits of them in the nodes' files, and waits for scans."""

import random
import time
from contextlib import closing

from kvorum.statemachine.rows.layout import CURRENT_DEFAULT
from kvorum.storage.rocksdict_engine import RocksdictEngine
from kvorum_client import KvorumClient
from tests.support.harness import ask
from tests.support.waiting import eventually

COUNT = 600
BY_HAND = "[cluster]\nrebuild_damaged = false\n"
OFTEN = "[scan]\ninterval_seconds = 1\n"


def key_of(number):
    return b"cold/%05d" % number


def value_of(number):
    """It does not compress, so it can be found in a table file."""
    return random.Random(number).randbytes(1000)


async def fill(cluster):
    """Afterwards the values are in the table files of every node, and in no cache."""
    async with KvorumClient(cluster.endpoints) as client:

        async def store(transaction):
            for number in range(COUNT):
                transaction.set(key_of(number), value_of(number))

        await client.run(store, timeout_s=60)
    await cluster.same_state()
    for node in cluster.nodes:
        await ask(node, "log/compact")


def flip_value(directory, number):
    flip(directory.glob("state*/*.sst"), value_of(number)[400:432])


def flip(paths, wanted):
    """Flip one bit of these bytes, wherever the files hold them."""
    flipped = 0
    for path in paths:
        with path.open("r+b") as file:
            data, at = file.read(), -1
            while (at := data.find(wanted, at + 1)) >= 0:
                file.seek(at)
                file.write(bytes([data[at] ^ 1]))
                flipped += 1
    assert flipped, "no file holds the value"


async def outvote(cluster, number):
    """Take a key out of node 0's store, and wait until that node has its verdict and has stepped aside."""
    odd = cluster.nodes[0]
    odd.stop()
    (store,) = cluster.data_directory(0).glob("state*")
    with closing(RocksdictEngine.open(store)) as engine:
        batch = engine.batch()
        batch.delete(CURRENT_DEFAULT + key_of(number))
        engine.write(batch)
    odd.start()
    await eventually(odd.accepts, "the node listens")
    await eventually(lambda: is_damaged(odd) and odd.page()["members"][0]["aside"], "the node steps aside")
    return odd


def scan_of(node):
    return node.page()["scan"]


async def next_scan(nodes):
    """Wait until the nodes know of a complete scan that began after this call."""
    since_ms = time.time() * 1000

    def is_complete():
        return all((scan_of(node)["last_complete"] or {}).get("time_ms", 0) > since_ms for node in nodes)

    await eventually(is_complete, "a complete scan", pause=0.25)


def is_damaged(node):
    return node.metrics()["kvorum_node_damaged"] == 1
