"""A node that needs a login, and a user whose token is in a file. Import the fixtures `closed` and `shop`."""

import asyncio

import pytest

from kvorum_client._connections import tokens
from tests.support.certificates import Authority
from tests.support.harness import Cluster, administer, shared
from tests.support.waiting import PATIENCE_S


class Shop:
    """A user of its own on the closed node."""

    def __init__(self, node, authority, folder):
        self.node, self.authority, self.name, self.file = node, authority, folder.name, folder / "token"
        self.base = f"kvorums://{node.endpoint}/{self.name}?timeout={PATIENCE_S}&ca_file={authority.file}"
        self.url = f"{self.base}&token_file={self.file}"

    async def add(self, name, *options):
        token = await administer(self.node, "user", "add", name, *options)
        for right in ("read", "write"):
            await administer(self.node, "grant", name, right, self.name)
        return token

    async def new_token(self):
        """The former one is invalid afterwards."""
        token = await administer(self.node, "user", "token", self.name)
        await administer(self.node, "user", "end-tokens", self.name)
        return token


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("rotations")
    authority = Authority(folder / "tls")
    settings = authority.settings("localhost", "127.0.0.1") + "[http]\nenabled = true\n"
    with shared(Cluster(folder, 1, settings=settings)) as cluster:
        asyncio.run(administer(cluster.nodes[0], "access", "close"))
        yield cluster.nodes[0], authority


@pytest.fixture
async def shop(closed, tmp_path, monkeypatch):
    monkeypatch.setattr(tokens, "LOOK_S", 1e9)  # only a refusal makes the client read the file
    made = Shop(*closed, tmp_path)
    made.file.write_text(await made.add(made.name))
    return made
