"""
From file, environment and flags to one `Settings`.

Flags win over the environment, the environment over the file, and the file over defaults. Only the client port differs:
``THRIFT_PORT`` wins over ``--port``, because the predecessor's tools set it (contract section 12).
"""

from __future__ import annotations

import os
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kvorum.config.access_file import read_access_file
from kvorum.config.endpoints import LOOPBACK, dialable, same_endpoint
from kvorum.config.environment import find_pod
from kvorum.config.listening import EVERYWHERE, WILDCARDS, is_loopback
from kvorum.config.member_list import KEEPS_ITS_PLACE, check_advertised_endpoint
from kvorum.config.settings import Flags, Settings, Tls
from kvorum.config.sources import Value, Values, bad_value, build_sections, read_environment, read_file
from kvorum.config.text import directory_slip
from kvorum.core.algorithms import DEFAULT
from kvorum.core.errors import StartupError
from kvorum_idl.endpoints import (
    DEFAULT_PORT,
    HTTP_PORT_DISTANCE,
    PEER_PORT_DISTANCE,
    PORT_MAX,
    join_endpoint,
)
from kvorum_idl.text import clean

if TYPE_CHECKING:
    from collections.abc import Mapping

__all__ = ["Flags", "Settings", "load_settings"]

NO_LOG_FILES: Final = Path("-")


def load_settings(
    *, config_file: Path | None, environment: Mapping[str, str], flags: Flags
) -> tuple[Settings, list[str]]:
    """
    Read a node's configuration, and derive its id, endpoints, ports and directories.

    Returns:
        The settings, and one sentence for each thing that was ignored or looks wrong; the caller logs them.

    Raises:
        StartupError: A file that cannot be read, an unknown name, a bad value, or settings that contradict each other.
    """
    warnings: list[str] = []
    values: Values = read_file(config_file, warnings) if config_file else {}
    values.update(read_environment(environment))
    if flags.verbose:
        values["logging", "log_level"] = Value("debug", "flag --verbose")
    if flags.listen:
        values["deployment", "listen"] = Value(flags.listen, "flag --listen")
    if flags.http_port is not None:
        values["http", "port"] = Value(flags.http_port, "flag --http-port")
        values["http", "enabled"] = Value(value=True, source="flag --http-port")
    sections: dict[str, Any] = dict(build_sections(values, warnings))
    given = Settings(**sections)
    base_path = _base_path(given.database.base_path, warnings)
    given = given.model_copy(update={"database": given.database.model_copy(update={"base_path": base_path})})
    if flags.db_path is None:
        _check_path(base_path, "[database] base_path")
    else:
        _check_path(str(flags.db_path), "--db-path")
    settings = _with_default_listen(_Resolver(given, values, environment, flags, warnings).resolve())
    _check_mode(settings, values)
    check_advertised_endpoint(settings)
    _check_limits(settings, values)
    _check_tls(settings.tls)
    if settings.restore.at is not None and settings.restore.at_version is not None:
        msg = "[restore] at and at_version exclude each other; remove one"
        raise StartupError(msg)
    return settings.model_copy(update={"is_declared_closed": _is_declared_closed(settings)}), warnings


def _is_declared_closed(settings: Settings) -> bool:
    if settings.access.file is None:
        return False
    try:
        return read_access_file(Path(settings.access.file)).closed
    except ValueError:
        return False  # `serve` refuses such a file, and a pod reports it


def _base_path(said: str, warnings: list[str]) -> str:
    """Expand ``~``, unless an earlier release has made a directory of that name: it holds the data."""
    if not said.startswith("~"):
        return said
    if not os.path.isdir(said):  # noqa: PTH112 - never raises
        return os.path.expanduser(said)  # noqa: PTH111 - nor does this
    warnings.append(f'[database] base_path "{said}" is the existing {Path(said).absolute()}, not a home directory')
    return said


def _check_path(path: str, setting: str) -> None:
    if slip := directory_slip(path):
        msg = f"{setting} {slip}"
        raise StartupError(msg)


def _with_default_listen(settings: Settings) -> Settings:
    """Without ``listen``, a pod listens everywhere. Another node adds the loopback addresses at which it is called."""
    if "listen" in settings.deployment.model_fields_set:
        return settings
    own = [host for host in settings.own_hosts if is_loopback(host) and host.lower() not in ("localhost", "127.0.0.1")]
    listen = EVERYWHERE if settings.pod is not None else (*settings.deployment.listen, *own)
    deployment = settings.deployment.model_copy(update={"listen": listen})
    return settings.model_copy(update={"deployment": deployment, "is_listen_default": True})


def _check_mode(settings: Settings, values: Values) -> None:
    mode = settings.deployment.mode
    if mode == "replicated" and not settings.multi_node:
        problem = 'no nodes are listed. List them in replica_endpoints, or write "standalone"'
    elif mode == "standalone" and settings.multi_node:
        problem = 'this node has peers. Write "replicated", or remove mode'
    else:
        return
    msg = f'{values["deployment", "mode"].source}: [deployment] mode = "{mode}", but {problem}'
    raise StartupError(msg)


def _own_host(listen: tuple[str, ...]) -> str:
    """The host that a node without peers advertises: one at which it listens, if possible one that others reach too."""
    named = [host for host in listen if host not in (*EVERYWHERE, *WILDCARDS)]
    if reachable := [host for host in named if not is_loopback(host)]:
        return reachable[0]
    if not {*EVERYWHERE, "0.0.0.0", "127.0.0.1", "localhost"}.isdisjoint(map(str.lower, listen)):
        return "localhost"
    return named[0] if named else "::1"


class _Resolver:
    """Works out node id, endpoints, ports and directories; each method reads what the ones before it found."""

    def __init__(
        self, given: Settings, values: Values, environment: Mapping[str, str], flags: Flags, warnings: list[str]
    ) -> None:
        self._given = given
        self._values = values
        self._environment = environment
        self._flags = flags
        self._warnings = warnings
        self._endpoints = given.deployment.replica_endpoints
        if given.consensus.algorithm == "mock":
            warnings.append(f"{self._source('consensus', 'algorithm')}: algorithm mock is taken as {DEFAULT}")
            consensus = given.consensus.model_copy(update={"algorithm": DEFAULT})
            self._given = given.model_copy(update={"consensus": consensus})

    def _source(self, section: str, key: str) -> str:
        said = self._values.get((section, key))
        return said.source if said else "defaults"

    def resolve(self) -> Settings:
        if self._given.discovery.method == "kubernetes":
            return self._resolved_pod()
        parsed = self._parsed("deployment", "replica_endpoints", self._endpoints)
        node_id = self._listed_node_id(len(parsed)) if parsed else self._standalone_node_id()
        port = self._client_port(parsed[node_id][1] if parsed else None)
        advertise = self._advertise(parsed[node_id][0] if parsed else _own_host(self._given.deployment.listen), port)
        database = Path(self._given.database.base_path)
        peers = self._peers(parsed) if parsed else ()
        settings = self._given.model_copy(
            update={
                "node_id": node_id,
                "form_without": self._form_without(node_id, len(parsed)),
                "multi_node": bool(parsed),
                "client_port": port,
                "advertise_endpoint": advertise,
                "client_endpoints": tuple(join_endpoint(*pair) for pair in parsed) or (advertise,),
                "peer_endpoints": tuple(join_endpoint(*pair) for pair in peers),
                "http_port": self._http_port(port, multi_node=bool(parsed)),
                "data_directory": self._flags.db_path or database / f"node_{node_id}",
                "log_directory": self._log_directory(),
            }
        )
        self._check_own_ports(settings)
        self._check_places(settings)
        return settings

    def _log_directory(self) -> Path | None:
        return None if self._flags.log_dir == NO_LOG_FILES else self._flags.log_dir or Path("logs")

    def _resolved_pod(self) -> Settings:
        """Settings of a pod in a StatefulSet: all names follow from its own."""
        if self._endpoints is not None:
            msg = (
                f"{self._source('deployment', 'replica_endpoints')}: replica_endpoints and [discovery] method = "
                '"kubernetes" exclude each other: remove one of them'
            )
            raise StartupError(msg)
        port = self._client_port(None)
        pod = find_pod(self._given.discovery, self._environment, port, self._pod_peer_port(port))
        for said, source in (
            (self._flags.node_id, "flag --node-id"),
            (self._given.deployment.instance_id, "instance_id"),
        ):
            if said not in (None, pod.ordinal):
                msg = f"{source} {said}: pod {pod.name} is node {pod.ordinal}; leave it out"
                raise StartupError(msg)
        advertise = self._advertise(pod.host(pod.ordinal), port)
        settings = self._given.model_copy(
            update={
                "node_id": pod.ordinal,
                "multi_node": True,
                "client_port": port,
                "advertise_endpoint": advertise,
                "client_endpoints": (advertise,),
                "pod": pod,
                "http_port": self._http_port(port, multi_node=True),
                "data_directory": self._flags.db_path or Path(self._given.database.base_path) / f"node_{pod.ordinal}",
                "log_directory": self._log_directory(),
            }
        )
        self._check_own_ports(settings)
        return settings

    def _pod_peer_port(self, client_port: int) -> int:
        if client_port <= PEER_PORT_DISTANCE:
            msg = (
                f"the peer port would be {client_port} - {PEER_PORT_DISTANCE}; under Kubernetes the client port must "
                f"be above {PEER_PORT_DISTANCE}"
            )
            raise StartupError(msg)
        return client_port - PEER_PORT_DISTANCE

    def _parsed(self, section: str, key: str, endpoints: tuple[str, ...] | None) -> list[tuple[str, int]]:
        if endpoints is None:
            return []
        source = self._source(section, key)
        if not endpoints:
            raise bad_value(source, section, key, [], 'a list with at least one "host:port", or absent')
        found: list[tuple[str, int]] = []
        for text in endpoints:
            try:
                pair = dialable(text)
            except ValueError as error:
                msg = f'{source}: [{section}] {key} holds "{text}"; {error}'
                raise StartupError(msg) from None
            if pair in found:
                msg = f'{source}: [{section}] {key} names "{text}" twice; each node needs an endpoint of its own'
                raise StartupError(msg)
            found.append(pair)
        return found

    def _standalone_node_id(self) -> int:
        flag, instance = self._flags.node_id, self._given.deployment.instance_id
        if flag:
            msg = f"flag --node-id {flag}: without [deployment] replica_endpoints there is only node 0"
            raise StartupError(msg)
        if instance:
            msg = (
                f"{self._source('deployment', 'instance_id')}: instance_id is {instance}, but no nodes are listed. "
                "List them in [deployment] replica_endpoints. To run alone as node 0, remove instance_id"
            )
            raise StartupError(msg)
        return 0

    def _listed_node_id(self, nodes: int) -> int:
        flag, instance = self._flags.node_id, self._given.deployment.instance_id
        if flag is None and instance is None and nodes > 1:
            msg = (
                f"{self._source('deployment', 'replica_endpoints')} names {nodes} nodes but not which one this is; "
                f"set [deployment] instance_id or --node-id to a number from 0 to {nodes - 1}"
            )
            raise StartupError(msg)
        node_id = flag if flag is not None else instance or 0
        if not 0 <= node_id < nodes:
            source = "flag --node-id" if flag is not None else self._source("deployment", "instance_id")
            must_be = f"a whole number from 0 to {nodes - 1}, because {KEEPS_ITS_PLACE}"
            raise bad_value(source, "deployment", "instance_id", node_id, must_be)
        return node_id

    def _form_without(self, node_id: int, nodes: int) -> tuple[int, ...]:
        without = tuple(sorted(set(self._flags.form_without)))
        if not without:
            return ()
        named = " ".join(f"--form-without {node}" for node in without)
        if nodes < 2:
            msg = f"{named}: this node runs alone; name the nodes of the cluster in replica_endpoints (--config)"
        elif node_id != 0:
            msg = f"{named}: only the first node of replica_endpoints, node 0, forms the cluster; give it there"
        elif not all(0 < node < nodes for node in without):
            msg = f"{named}: there is no such node beside this one; replica_endpoints has 1 to {nodes - 1}"
        elif 2 * len(without) >= nodes:
            msg = f"{named}: a majority of the {nodes} nodes must be there to form the cluster"
        else:
            return without
        raise StartupError(msg)

    def _client_port(self, own: int | None) -> int:
        said = self._environment.get("THRIFT_PORT")
        if said is not None:
            word = clean(said)
            if not (word.isascii() and word.isdigit() and 1 <= int(word) <= PORT_MAX):
                msg = f'environment variable THRIFT_PORT = "{said}" is not a port; it must be from 1 to {PORT_MAX}'
                raise StartupError(msg)
            port, source = int(word), "environment variable THRIFT_PORT"
        elif self._flags.port is not None:
            port, source = self._flags.port, "flag --port"
            if not 1 <= port <= PORT_MAX:
                msg = f"flag --port {port} is not a port; it must be from 1 to {PORT_MAX}"
                raise StartupError(msg)
        else:
            return own or DEFAULT_PORT
        if own is not None and port != own:
            self._warnings.append(f"{source}: listening on port {port}, though replica_endpoints tells others {own}")
        return port

    def _advertise(self, host: str, port: int) -> str:
        said = self._given.deployment.advertise_endpoint
        if said is None:
            return join_endpoint(host, port)
        source = self._source("deployment", "advertise_endpoint")
        try:
            said_host, said_port = dialable(said)
        except ValueError as error:
            msg = f'{source}: [deployment] advertise_endpoint holds "{said}"; {error}'
            raise StartupError(msg) from None
        if said_host in ("0.0.0.0", "::"):
            raise bad_value(source, "deployment", "advertise_endpoint", said, "an address that clients can reach")
        return join_endpoint(said_host, said_port)

    def _peers(self, clients: list[tuple[str, int]]) -> list[tuple[str, int]]:
        given = self._given.consensus.endpoints
        if given is not None:
            peers = self._parsed("consensus", "endpoints", given)
            if len(peers) != len(clients):
                source = self._source("consensus", "endpoints")
                must_be = f"as many peer endpoints as replica_endpoints has nodes ({len(clients)})"
                raise bad_value(source, "consensus", "endpoints", list(given), must_be)
            return peers
        for host, port in clients:
            if port <= PEER_PORT_DISTANCE:
                msg = (
                    f"{self._source('deployment', 'replica_endpoints')}: the peer port of {join_endpoint(host, port)} "
                    f"would be {port} - {PEER_PORT_DISTANCE}; with a client port of {PEER_PORT_DISTANCE} or below, "
                    "[consensus] endpoints must be given"
                )
                raise StartupError(msg)
        return [(host, port - PEER_PORT_DISTANCE) for host, port in clients]

    def _http_port(self, client_port: int, *, multi_node: bool) -> int | None:
        http = self._given.http
        wanted = http.enabled if http.enabled is not None else multi_node or http.port is not None
        if not wanted:
            return None
        if http.port is not None:
            return http.port
        if client_port <= HTTP_PORT_DISTANCE:
            msg = (
                f"the HTTP port would be {client_port} - {HTTP_PORT_DISTANCE}; with a client port of "
                f"{HTTP_PORT_DISTANCE} or below, [http] port must be given, or [http] enabled = false"
            )
            raise StartupError(msg)
        return client_port - HTTP_PORT_DISTANCE

    @staticmethod
    def _check_own_ports(settings: Settings) -> None:
        ports = {"client": settings.client_port, "peer": settings.peer_port, "HTTP": settings.http_port}
        taken: dict[int, str] = {}
        for use, port in ports.items():
            if port is None:
                continue
            if port in taken:
                msg = (
                    f"port {port} is meant for {taken[port]} and for {use} connections; "
                    "give [http] port or [consensus] endpoints another one"
                )
                raise StartupError(msg)
            taken[port] = use

    def _check_places(self, settings: Settings) -> None:
        """Refuse two ports at the same address. Of the HTTP ports only this node's own is known."""
        places = [(f"the client port of node {n}", place) for n, place in enumerate(settings.client_endpoints)]
        places += [(f"the peer port of node {n}", place) for n, place in enumerate(settings.peer_endpoints)]
        own_host, own_port = dialable(settings.client_endpoints[settings.node_id])
        # Behind port translation, this node does not know at which port others reach its HTTP server.
        if settings.multi_node and settings.http_port is not None and settings.client_port == own_port:
            places.append((f"the HTTP port of node {settings.node_id}", join_endpoint(own_host, settings.http_port)))
        for (one, place), (other, other_place) in combinations(places, 2):
            if same_endpoint(place, other_place):
                msg = (
                    f"{self._source('deployment', 'replica_endpoints')}: {place} is {one} and also {other}; give each "
                    f"a port of its own (unless they are set, HTTP has the client port - {HTTP_PORT_DISTANCE}, peers "
                    f"- {PEER_PORT_DISTANCE})"
                )
                # One name may stand for a load balancer, which passes on no HTTP.
                if not other.startswith("the HTTP") or own_host.lower() in LOOPBACK:
                    raise StartupError(msg)
                self._warnings.append(msg)


def _said(values: Values, section: str, key: str, value: object) -> str:
    said = values.get((section, key))
    return f"[{section}] {key} = {value} ({said.source if said else 'default'})"


def _check_tls(tls: Tls) -> None:
    if (tls.cert_file is None) != (tls.key_file is None):
        msg = "[tls] cert_file and key_file belong together: set both or none"
    elif tls.cert_file is None and (tls.ca_file is not None or tls.required or tls.peer_step != "accept"):
        msg = "[tls] is not complete: set cert_file and key_file, the certificate and the key of this node"
    elif tls.ca_file is None and tls.peer_step != "accept":
        msg = f'[tls] peers = "{tls.peers}" needs ca_file, by which nodes recognise each other'
    else:
        return
    raise StartupError(msg)


def _check_limits(settings: Settings, values: Values) -> None:
    limits = settings.limits
    key_and_value = limits.max_key_bytes + limits.max_value_bytes

    def said(key: str) -> str:
        return _said(values, "limits", key, getattr(limits, key))

    for key in ("max_transaction_bytes", "max_response_bytes"):
        if limits.max_message_bytes <= getattr(limits, key):
            msg = f"{said('max_message_bytes')} must be above {said(key)}, or one message cannot carry it"
            raise StartupError(msg)
    if limits.max_response_bytes < key_and_value:
        msg = (
            f"{said('max_response_bytes')} must hold one largest pair: {said('max_key_bytes')} "
            f"plus {said('max_value_bytes')}"
        )
        raise StartupError(msg)
