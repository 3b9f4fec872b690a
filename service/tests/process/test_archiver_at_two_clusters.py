"""The archiver's endpoints may lead to two clusters, as when a member was restarted empty and alone."""

from __future__ import annotations

import pytest

from kvorum.admin.client import AdminClient, AdminError
from kvorum.archiver.nodes import Nodes
from kvorum.testing import LocalCluster

pytestmark = pytest.mark.process


def test_archiver_follows_one_cluster(tmp_path):
    """It stays with its own while that answers, begins with none of two, and follows a successor."""
    with LocalCluster(tmp_path / "own", size=1) as own, LocalCluster(tmp_path / "other", size=1) as other:
        https = [cluster.nodes[0].http_endpoint for cluster in (other, own)]

        def archiver():
            return Nodes(https, lambda timeout_s, some: AdminClient(some, timeout_s))

        own.start()
        own.leader()
        running = archiver()
        own_id = running.entries(None).cluster_id
        other.start()
        other.leader()

        running._https = https  # as if its node had become the empty one
        assert running.entries(None).cluster_id == own_id
        with pytest.raises(AdminError, match="different clusters") as refused:
            archiver().entries(None)
        assert all(each in str(refused.value) for each in https)

        own.stop()
        assert running.entries(None).cluster_id != own_id
