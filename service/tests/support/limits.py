"""The client's short limits in real time, raised for tests that are not about them."""

from __future__ import annotations

import pytest

from tests.support.waiting import PATIENCE_S

LIMITS = [
    "kvorum_client._base.log_thread.PATIENCE_S",  # until a line is in caplog
    "kvorum_client.database.locks.aio.ASK_S",  # until a lock with a short timeout has an answer
    "kvorum_client.database.locks.aio.LEAVE_S",  # until a waiter has left a lock's queue
    "kvorum_client.database.opening.loop_thread.CANCEL_S",  # until an interrupted call is cancelled
    "kvorum_client.queues.taker.LEAVE_S",  # until a worker has put its jobs back
]


@pytest.fixture(autouse=True)
def _patient_client(request, monkeypatch):
    """A file imports this fixture for all its tests. Those on virtual time keep the true limits."""
    if getattr(request.function, "is_simulated", False):
        return
    for limit in LIMITS:
        monkeypatch.setattr(limit, PATIENCE_S)
