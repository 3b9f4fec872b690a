"""Stores values on real nodes, and flips bits of them in the nodes' table files."""

import random

from kvorum_client import KvorumClient
from tests.support.harness import ask

COUNT = 600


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


def flip_value(directory, number, files="state*/*.sst"):
    """Flip one bit of a value, wherever the files hold it."""
    wanted, flipped = value_of(number)[400:432], 0
    for path in directory.glob(files):
        with path.open("r+b") as file:
            data, at = file.read(), -1
            while (at := data.find(wanted, at + 1)) >= 0:
                file.seek(at)
                file.write(bytes([data[at] ^ 1]))
                flipped += 1
    assert flipped, "no file holds the value"


def is_damaged(node):
    return node.metrics()["kvorum_node_damaged"] == 1
