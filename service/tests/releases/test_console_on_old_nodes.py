"""The console with real nodes of 0.2.0."""

from __future__ import annotations

import pytest

from tests.process.console_page import Page
from tests.releases.released import SECOND
from tests.unit.console.conftest import console


@pytest.mark.extended
async def test_old_nodes_show_their_members_and_no_keys(make_cluster) -> None:
    """During the upgrade, a new node shows the old ones too."""
    cluster = make_cluster(2, patient=False)
    old, new = cluster.nodes
    old.program = SECOND.program
    await cluster.serve()
    async with console(f"kvorum://{old.endpoint}") as page:
        for each in (page, Page.of(new)):
            view = await each.problems("KvorumVersionSkew", "KvorumNoFaultTolerance")
            assert [member["health"] for member in view["members"]] == ["healthy"] * 2
        assert "0.3.0" in (await page.answer("keys"))["error"]["text"]
