"""Commands about a cluster whose member's address leads to another cluster from here, as it does behind a tunnel."""

from __future__ import annotations

import pytest

from kvorum import connect
from kvorum.testing import LocalCluster
from tests.support.harness import kvorum

pytestmark = pytest.mark.process


def test_commands_leave_the_other_cluster_alone(tmp_path):
    """Neither is a check written to it, nor does its hash pass for that of the cluster that was named."""
    with LocalCluster(tmp_path / "near", size=1) as near, LocalCluster(tmp_path / "far", size=1) as far:
        # A node without a list of members serves no HTTP, as if only its client port were forwarded.
        far.config.write_text(f'[deployment]\nadvertise_endpoint = "{near.endpoints[0]}"\n')
        far.nodes[0].arguments = [*far.nodes[0].arguments, "--port", str(far.nodes[0].port)]
        near.start()
        far.start()
        near.leader()
        with connect(f"{near.url}?timeout=120") as here, connect(f"{far.url}?timeout=120") as there:
            here.set("who", "near")
            there.set("who", "far")

        checked = kvorum("check", "--url", far.url)
        assert checked.returncode == 1, checked.stdout
        assert "another cluster" in checked.stdout
        verified = kvorum("verify", "--url", far.url)
        assert verified.returncode == 4, verified.stdout
        assert "another cluster" in verified.stderr
