"""
Runs nodes as child processes on this machine: writes their configuration, starts, kills and stops them.

Used by the demo and by tests. Not asynchronous, so that signals are sent at once.
"""

from __future__ import annotations

import contextlib
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections import deque
from typing import TYPE_CHECKING, Final, Self

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path
    from types import TracebackType

PEER_PORT_DISTANCE: Final = 2000
HTTP_PORT_DISTANCE: Final = 1000

PORTS: Sequence[int] = range(14_000, 32_000)
"""Client ports. Peer and HTTP ports are still above the well-known ones, and all are below those of outgoing
connections."""

_STOP_S: Final = 10.0
_TAIL_BYTES: Final = 4000

_given: Final[deque[int]] = deque(maxlen=300)
"""The latest ports that were given out. They look free while their node starts or is down."""


class LocalNode:
    """One node: its ports, files and, while it runs, its process."""

    def __init__(self, node_id: int, port: int, directory: Path, config: Path) -> None:
        self.node_id = node_id
        self.port = port
        self.endpoint = f"127.0.0.1:{port}"
        self.http_endpoint = f"127.0.0.1:{port - HTTP_PORT_DISTANCE}"
        self.data_directory = directory / f"node_{node_id}"
        self.log_directory = directory / "logs" / f"node_{node_id}"
        self.output = directory / "logs" / f"node_{node_id}.out"
        self._config = config
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int | None:
        """Process id while it runs."""
        return self._process.pid if self._process is not None and self.running else None

    @property
    def running(self) -> bool:
        """Whether the process runs."""
        return self._process is not None and self._process.poll() is None

    def start(self) -> None:
        """Start the process and return at once."""
        assert not self.running, "started twice"
        self.log_directory.mkdir(parents=True, exist_ok=True)
        command = [sys.executable, "-m", "kvorum", "serve", "--config", str(self._config)]
        command += ["--node-id", str(self.node_id), "--db-path", str(self.data_directory)]
        command += ["--log-dir", str(self.log_directory)]
        # Settings in the caller's environment must not apply to this node.
        environment = {
            name: value for name, value in os.environ.items() if not name.startswith(("KVORUM_", "THRIFT_PORT"))
        }
        with self.output.open("ab") as output:
            # A new session, so that Ctrl-C reaches only the caller, which then stops its nodes.
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment, start_new_session=True
            )

    def kill(self) -> None:
        """SIGKILL, and wait until the process is gone."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def pause(self) -> None:
        """Send SIGSTOP: the node stands still with open connections."""
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        """SIGCONT."""
        self._signal(signal.SIGCONT)

    def terminate(self) -> None:
        """SIGTERM, without waiting."""
        self._signal(signal.SIGTERM)

    def _signal(self, number: signal.Signals) -> None:
        if self._process is not None and self.running:
            self._process.send_signal(number)

    def stop(self, timeout_s: float = _STOP_S) -> int | None:
        """SIGTERM, SIGKILL if that does not end it in time; returns the exit code."""
        if self._process is None:
            return None
        self.resume()
        self.terminate()
        try:
            return self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self.kill()
            return self._process.returncode

    def tail(self) -> str:
        """The end of what the process printed."""
        with contextlib.suppress(OSError):
            return self.output.read_bytes()[-_TAIL_BYTES:].decode(errors="replace")
        return ""


class LocalCluster:
    """Nodes of one cluster below one directory. As a context manager it stops what still runs."""

    def __init__(self, directory: Path, *, size: int = 3, settings: str = "") -> None:
        """
        Choose ports and write the configuration file; nothing is started.

        Args:
            directory: Directory for all files; created if missing.
            size: Number of nodes.
            settings: More TOML, appended to the configuration file, whose last table is ``[database]``.
        """
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.config = directory / "kvorum.toml"
        ports = find_free_ports(size)
        endpoints = ", ".join(f'"127.0.0.1:{port}"' for port in ports)
        self.config.write_text(
            f'[deployment]\nreplica_endpoints = [{endpoints}]\n\n[database]\nbase_path = "{directory}"\n{settings}',
            encoding="utf-8",
        )
        self.nodes = [LocalNode(node_id, port, directory, self.config) for node_id, port in enumerate(ports)]

    @property
    def endpoints(self) -> list[str]:
        """Client endpoints in node-id order."""
        return [node.endpoint for node in self.nodes]

    def start(self) -> None:
        """Start every node that does not run."""
        for node in self.nodes:
            if not node.running:
                node.start()

    def stop(self) -> None:
        """Stop every node, all at the same time."""
        for node in self.nodes:
            node.resume()
            node.terminate()
        deadline = time.monotonic() + _STOP_S
        for node in self.nodes:
            node.stop(max(0.1, deadline - time.monotonic()))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.stop()


def find_free_ports(count: int) -> list[int]:
    """
    Client ports whose peer and HTTP ports are free as well.

    Raises:
        OSError: There are not enough.
    """
    found: list[int] = []
    for port in random.SystemRandom().sample(PORTS, 1000):
        trio = {port, port - HTTP_PORT_DISTANCE, port - PEER_PORT_DISTANCE}
        if trio.isdisjoint(_given) and all(map(_is_free, trio)):
            found.append(port)
            _given.extend(trio)
            if len(found) == count:
                return found
    message = f"no {count} client ports with free peer and HTTP ports between {PORTS[0]} and {PORTS[-1]}"
    raise OSError(message)


def _is_free(port: int) -> bool:
    with socket.socket(socket.AF_INET) as probe:
        try:
            probe.bind(("", port))
        except OSError:
            return False
    return True
