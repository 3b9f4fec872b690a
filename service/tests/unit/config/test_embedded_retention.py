"""The retention of a ``file:`` or ``memory:`` database, as the manual gives it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.embedded.node import _from_environment

if TYPE_CHECKING:
    import pytest


def test_an_embedded_database_keeps_the_default_retention(monkeypatch: pytest.MonkeyPatch) -> None:
    """The variable may be meant for a server, so the history still reaches back five minutes."""
    monkeypatch.setenv("KVORUM_MVCC__RETENTION_SECONDS", "2")

    *_, mvcc = _from_environment()

    assert mvcc.retention_seconds == 300
