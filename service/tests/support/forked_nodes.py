"""The fixture by which the nodes of a `LocalCluster` start from the fork server. A conftest.py imports it."""

import pytest

from kvorum.testing.cluster import LocalNode
from tests.support import fork_server


def spawn(process, command, environment, output):
    """In place of `Process._spawn`."""
    return fork_server.spawn(command, env=environment, stdout=output, stderr=output, cwd=process.cwd)


@pytest.fixture(scope="session", autouse=True)
def forked_nodes():
    """Workers and web servers still get an interpreter of their own, because the order of their imports matters."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LocalNode, "_spawn", spawn)
        yield
