"""Commands that use the HTTP port of the first node that answers, if their endpoints lead to two clusters."""

from __future__ import annotations

import pytest

from kvorum.testing import LocalCluster
from tests.support.harness import kvorum

pytestmark = pytest.mark.process


def test_commands_refuse_and_name_the_nodes(tmp_path):
    """A backup of an empty node must not pass for that of the cluster. A node that is away is no reason to refuse."""
    with LocalCluster(tmp_path / "one", size=1) as one, LocalCluster(tmp_path / "other", size=1) as other:
        for cluster in (one, other):
            cluster.start()
            cluster.leader()
        endpoints, backup = [*one.endpoints, *other.endpoints], tmp_path / "backup.snapshot"
        https = [cluster.nodes[0].http_endpoint for cluster in (one, other)]
        for command in (["snapshot", "save", str(backup)], ["member", "list"], ["access", "open"]):
            refused = kvorum(*command, "--endpoints", ",".join(endpoints))
            assert refused.returncode == 4, refused.stderr
            assert all(each in refused.stderr for each in ("different clusters", *endpoints))
            refused = kvorum(*command, "--http-endpoints", ",".join(https))
            assert refused.returncode == 4, refused.stderr
            assert all(each in refused.stderr for each in ("different clusters", *https))
        assert not backup.exists()

        one.stop()
        assert kvorum("member", "list", "--endpoints", ",".join(endpoints)).returncode == 0
        assert kvorum("member", "list", "--http-endpoints", ",".join(https)).returncode == 0
