"""Nodes of one cluster as child processes: their configuration, and what their HTTP ports show."""

from __future__ import annotations

import contextlib
import json
import ssl
import sys
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self
from urllib.parse import quote

from kvorum.testing.ports import find_free_ports
from kvorum.testing.process import START_S, Process, stop_all, wait_for
from kvorum.testing.settling import is_settled
from kvorum_idl.clock import monotonic
from kvorum_idl.endpoints import HTTP_PORT_DISTANCE

if TYPE_CHECKING:
    from collections.abc import Sequence
    from os import PathLike


class Certificates:
    """A new CA and one certificate for this machine, as files in a directory."""

    def __init__(self, directory: str | PathLike[str]) -> None:
        from kvorum.security import authority  # noqa: PLC0415 - slow to import, and part of the server only

        directory = _made(directory)
        made = authority.keep_certificate({}, authority.keep_authority({}, "local"), ["127.0.0.1", "localhost"])
        for name, content in made.items():
            (directory / name).write_bytes(content)
        names = authority.CERTIFICATE, authority.KEY, authority.AUTHORITY
        self.certificate, self.key, self.ca = (str(directory / name) for name in names)
        self.context = ssl.create_default_context(cafile=self.ca)
        """An SSL context for clients, which trusts the CA."""


class NodeProcess(Process):
    """A ``kvorum serve`` child process, on loopback by default. ``arguments`` must make it listen on ``port``."""

    def __init__(self, port: int, arguments: Sequence[str], output: Path) -> None:
        super().__init__([sys.executable, "-m", "kvorum"], arguments, output)
        self.port = port
        self.endpoint = f"127.0.0.1:{port}"
        self.http_endpoint = f"127.0.0.1:{port - HTTP_PORT_DISTANCE}"
        self.tls: ssl.SSLContext | None = None
        """The SSL context for requests to the node's HTTP port; None if that port has no TLS."""

    def _command(self) -> list[str]:
        return [*self.program, "serve", *self.arguments]

    def _defaults(self) -> dict[str, str]:
        return {"KVORUM_DEPLOYMENT__LISTEN": "localhost"}

    def http(self, path: str, timeout_s: float = 30.0) -> tuple[int, str]:
        """Status and body of one page of the HTTP port. Raises OSError if the node does not answer."""
        if self.tls is None:
            connection = HTTPConnection(self.http_endpoint, timeout=timeout_s)
        else:
            connection = HTTPSConnection(self.http_endpoint, timeout=timeout_s, context=self.tls)
        with contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def _page(self, path: str, timeout_s: float = 30.0) -> str:
        status, body = self.http(path, timeout_s)
        if status != HTTPStatus.OK:
            message = f"{self.http_endpoint}{path} answers {status}: {body}"
            raise HTTPException(message)
        return body

    def status(self, timeout_s: float = 30.0) -> dict[str, Any]:
        """Return the node's ``/status`` page as a dict."""
        page: dict[str, Any] = json.loads(self._page("/status", timeout_s))
        return page

    def metrics(self) -> dict[str, float]:
        """The samples of ``/metrics``, by name and labels as they are printed."""
        lines = (line for line in self._page("/metrics").splitlines() if line and not line.startswith("#"))
        return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines)}

    def leads(self) -> bool:
        """Return whether the node reports within five seconds that it is the leader. False for a paused node."""
        with contextlib.suppress(OSError, HTTPException):
            return self.running and self.status(5.0)["role"] == "leader"
        return False

    def ready(self) -> bool:
        """Return whether ``/readyz`` reports the node as ready. Raises OSError if the node does not answer."""
        return self.http("/readyz")[0] == HTTPStatus.OK


class LocalNode(NodeProcess):
    """One node of a `LocalCluster`: a child process with its data and logs below the cluster's directory."""

    detached = True

    def __init__(self, node_id: int, port: int, directory: Path, config: Path) -> None:
        self.node_id = node_id
        self.data_directory = directory / f"node_{node_id}"
        self.log_directory = directory / "logs" / f"node_{node_id}"
        arguments = ["--config", str(config), "--node-id", str(node_id), "--db-path", str(self.data_directory)]
        output = directory / "logs" / f"node_{node_id}.out"
        super().__init__(port, [*arguments, "--log-dir", str(self.log_directory)], output)


class LocalCluster:
    """A cluster of real nodes on this machine, for tests. As a context manager, it stops the nodes at the end."""

    _is_starting = True

    def __init__(
        self,
        directory: str | PathLike[str],
        *,
        size: int = 3,
        settings: str = "",
        certificates: Certificates | None = None,
        ports: Sequence[int] | None = None,
    ) -> None:
        """
        Choose ports and write the configuration file; nothing is started.

        Args:
            directory: Directory for all files; created if missing.
            size: Number of nodes.
            settings: More TOML, appended to the configuration file, whose last table is ``[database]``.
            certificates: Certificates for the nodes; if given, all ports require TLS.
            ports: The client port of each node, instead of ``size`` free ones.
        """
        self.directory = _made(directory)
        self.config = self.directory / "kvorum.toml"
        self.certificates = certificates
        self.nodes = [self.make_node(node_id, port) for node_id, port in enumerate(ports or find_free_ports(size))]
        text = f"[deployment]\nreplica_endpoints = {_toml(self.endpoints)}\n\n"
        if certificates is not None:
            text += f"[tls]\ncert_file = {_toml(certificates.certificate)}\nkey_file = {_toml(certificates.key)}\n"
            text += f'ca_file = {_toml(certificates.ca)}\npeers = "require"\nrequired = true\n\n'
        text += f"[database]\nbase_path = {_toml(str(self.data_directory(0).parent))}\n{settings}"
        self.config.write_text(text, encoding="utf-8")

    def make_node(self, node_id: int, port: int) -> LocalNode:
        """Return a new node of this cluster, without starting it."""
        node = LocalNode(node_id, port, self.directory, self.config)
        node.tls = self.certificates.context if self.certificates else None
        return node

    def data_directory(self, node_id: int) -> Path:
        """Where a node keeps its data."""
        return self.directory / f"node_{node_id}"

    @property
    def endpoints(self) -> list[str]:
        """Client endpoints in node-id order."""
        return [node.endpoint for node in self.nodes]

    @property
    def url(self) -> str:
        """The URL of the cluster, for `kvorum.connect`."""
        hosts = ",".join(self.endpoints)
        return f"kvorums://{hosts}?ca_file={quote(self.certificates.ca)}" if self.certificates else f"kvorum://{hosts}"

    def start(self) -> None:
        """Start every node that does not run."""
        self._is_starting = True
        for node in self.nodes:
            if not node.running:
                node.start()

    def leader(self, timeout_s: float = START_S) -> LocalNode:
        """
        Wait until a node is the leader, and return that node. Raises the errors of `wait_for`.

        The first call after `start` also waits for the cluster to settle: its cluster version has risen, and all
        running members are voters. Before that, the state changes by itself, and losing one node may stop the cluster.
        If the cluster does not settle in time, the leader is returned anyway.
        """
        deadline = monotonic() + timeout_s
        leader = wait_for(self._leading, "leader", self.nodes, timeout_s)
        if not self._is_starting:
            return leader
        self._is_starting = False
        with contextlib.suppress(TimeoutError):
            wait_for(self._is_settled, "settled cluster", self.nodes, deadline - monotonic())
        return self._leading() or leader

    def _leading(self) -> LocalNode | None:
        return next(filter(LocalNode.leads, self.nodes), None)

    def _is_settled(self) -> bool:
        pages = []
        for node in self.nodes:
            if node.running:
                with contextlib.suppress(TimeoutError):  # a paused node
                    pages.append(node.status(5.0))
        return is_settled(pages)

    def stop(self) -> None:
        """Stop every node, all at the same time."""
        stop_all(self.nodes)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def _made(directory: str | PathLike[str]) -> Path:
    path = Path(directory).absolute()
    path.mkdir(parents=True, exist_ok=True)
    return path


def _toml(value: str | list[str]) -> str:
    return json.dumps(value, ensure_ascii=False)
