"""Locks in real time."""

from __future__ import annotations

import pytest

from kvorum_client.database._aio import leases
from tests.support.waiting import PATIENCE_S


@pytest.fixture(autouse=True)
def _patient_locks(monkeypatch):
    """Import it: a lock with a short timeout then waits for the answers of a busy machine, also when it leaves."""
    monkeypatch.setattr(leases, "ASK_S", PATIENCE_S)
    monkeypatch.setattr(leases, "LEAVE_S", PATIENCE_S)
