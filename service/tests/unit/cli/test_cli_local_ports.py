"""Ports for nodes on this machine."""

from __future__ import annotations

import subprocess
import sys

import pytest

from kvorum.config.listening import listening_sockets
from kvorum.testing import ports


def test_port_is_not_given_again_before_its_node_listens(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fifty of two hundred ports would hardly ever differ by chance."""
    monkeypatch.setattr(ports, "PORTS", [*ports.PORTS[:200]] * 5)

    assert len({ports.find_free_ports(1)[0] for _ in range(50)}) == 50


@pytest.mark.slow
def test_port_is_not_given_to_another_process_before_its_node_listens():
    """Two test runs on one machine. The other one has only the ports of this one to choose from."""
    mine = ports.find_free_ports(3)
    program = f"from kvorum.testing import ports; ports.PORTS = {mine} * 400; print(ports.find_free_ports(1))"

    other = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)

    assert (other.stdout, "no 1 client ports" in other.stderr) == ("", True)


def test_port_that_is_taken_for_ipv6_only_is_not_free():
    """A node opens it for both families. Without IPv6, the port is taken for IPv4."""
    *others, taken = listening_sockets(["localhost"], 0)
    for each in others:
        each.close()
    with taken:
        assert not ports._is_free(taken.getsockname()[1])
