"""The status in the middle of an upgrade."""

import asyncio
import json

import pytest

from kvorum.core.cluster_version import NEWEST
from tests.process.console_page import Page
from tests.releases.released import PREVIOUS, output
from tests.support.harness import administer

pytestmark = pytest.mark.process


@pytest.mark.extended
async def test_each_release_reads_the_pages_of_the_other(make_cluster):
    """The commands and the consoles find nothing wrong but the mix of releases."""
    cluster = make_cluster()
    new, _, old = cluster.nodes
    old.program = PREVIOUS.program
    await cluster.serve()
    await cluster.all_vote()

    for node in (new, old):
        view = await Page.of(node).problems("KvorumVersionSkew")
        assert [member["health"] for member in view["members"]] == ["healthy"] * 3
    problems = json.loads(await administer(old, "status", "-o", "json"))["problems"]
    assert {problem["alert"] for problem in problems} - {"KvorumVolumeLow"} == {"KvorumVersionSkew"}
    assert ("it is held back by node 2" in await administer(old, "status")) is (PREVIOUS.cluster_version < NEWEST)
    assert "storage engine" in await asyncio.to_thread(output, [*PREVIOUS.program, "status", "-e", new.endpoint])
