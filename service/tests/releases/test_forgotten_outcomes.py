"""Clients up to 0.5.0 don't know the code OUTCOME_FORGOTTEN."""

from __future__ import annotations

import pytest

from tests.releases.released import EARLIER, TODAY, alone, as_programs, output

PROGRAM = """
import asyncio, secrets, sys
from kvorum_client import KvorumClient, OutcomeUnknownError

same = secrets.token_bytes(16)
secrets.token_bytes = lambda _: same  # so the second client repeats the request ids of the first

async def main():
    async with KvorumClient(sys.argv[1:]) as first, KvorumClient(sys.argv[1:]) as second:
        for number in range(130):
            await first.set(same, b"%d" % number)
        await second.get(same)
        try:
            await second.set(same, b"0", timeout_s=1)
        except OutcomeUnknownError:
            print("unknown", (await second.get(same)).decode())

asyncio.run(main())
"""


@pytest.mark.parametrize("release", as_programs([*EARLIER, TODAY]))
def test_every_client_takes_a_forgotten_outcome_for_unknown(release, make_cluster):
    """The write is not applied again, and the client goes on."""
    endpoint = alone(make_cluster(1), TODAY).removeprefix("kvorum://")
    assert output(release.code(PROGRAM, endpoint)) == "unknown 129\n"
