"""How long the console keeps the clients of its visitors."""

import pytest

from kvorum.console import kept
from kvorum.console.source import Visitor
from tests.support.waiting import eventually

ANA, BO, CY = (Visitor("127.0.0.1", token) for token in ("a", "b", "c"))


class Client:
    def __init__(self, _visitor):
        self.is_closed = False

    async def close(self):
        self.is_closed = True


@pytest.fixture
async def clients():
    made = kept.Kept(Client, 2)
    yield made
    await made.close()


async def test_client_of_a_closed_tab_ends_by_itself(clients, monkeypatch):
    """Only the latest request counts, and a visitor who comes back gets a new client."""
    monkeypatch.setattr(kept, "IDLE_S", 0)
    asking, silent = clients.use(ANA), clients.use(BO)
    monkeypatch.setattr(kept, "IDLE_S", 3600)
    clients.use(ANA)

    await eventually(lambda: silent.is_closed, "the client is closed")

    assert (clients.things, asking.is_closed) == ({ANA: asking}, False)
    assert clients.use(BO) is not silent


async def test_least_recently_used_client_makes_room(clients):
    """The end of the console closes the others."""
    used = [clients.use(each) for each in (ANA, BO, ANA, CY)]
    assert set(clients.things) == {ANA, CY}

    await clients.close()

    assert all(each.is_closed for each in used)
