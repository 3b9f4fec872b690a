"""A program of the previous release leaves an outvoted node."""

import asyncio

import pytest

from tests.releases.released import PREVIOUS, TODAY, output
from tests.support.damage import OFTEN, fill, key_of, outvote

pytestmark = pytest.mark.process

PROGRAM = """
import asyncio, sys, kvorum_client

async def main():
    async with kvorum_client.KvorumClient([sys.argv[1]], timeout_s=60) as client:
        found = await client.get(sys.argv[2].encode())
        async with client.watch(b"new") as watch:
            await client.set(b"new", b"value")
            print(found is not None, (await anext(watch)).value)

asyncio.run(main())
"""


@pytest.mark.extended
@pytest.mark.parametrize("release", [PREVIOUS, TODAY], ids=str)
async def test_program_that_knows_only_the_outvoted_node_goes_on(make_cluster, release):
    """It finds the key that this node lacks, although a sound node is down."""
    cluster = make_cluster(3, OFTEN, patient=False)
    await cluster.serve()
    await fill(cluster)
    odd = await outvote(cluster, 7)
    cluster.nodes[1].stop()

    said = await asyncio.to_thread(output, [*release.python, "-c", PROGRAM, odd.endpoint, key_of(7).decode()])

    assert said.split() == ["True", "b'value'"]
