"""Ports for nodes on this machine."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.testing import ports

if TYPE_CHECKING:
    import pytest


def test_port_is_not_given_again_before_its_node_listens(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fifty of two hundred ports would hardly ever differ by chance."""
    monkeypatch.setattr(ports, "PORTS", [*ports.PORTS[:200]] * 5)

    assert len({ports.find_free_ports(1)[0] for _ in range(50)}) == 50
