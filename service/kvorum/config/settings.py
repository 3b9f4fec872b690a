"""
Every section and key a node understands, with its default and its bounds, as frozen values.

`Settings` is what the rest of kvorum sees: the sections as configured, and what follows from them, such as node id,
ports and data directory. `load.load_settings` builds it; it never changes afterwards.
"""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal, cast

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, create_model

from kvorum.config.endpoints import listen_host
from kvorum.config.listening import LOCALHOST
from kvorum.config.moment import END, is_end, read_time_ms
from kvorum.config.pod import Pod
from kvorum.core import limits
from kvorum.core.algorithms import ALGORITHMS, DEFAULT
from kvorum.core.cluster_version import FLOOR
from kvorum.core.engines import DEFAULT as DEFAULT_ENGINE
from kvorum.core.engines import ENGINES
from kvorum.core.operations import CONSISTENCY_ALIASES, Consistency
from kvorum_idl.endpoints import DEFAULT_PORT, split_endpoint
from kvorum_idl.text import BOOLEANS

if TYPE_CHECKING:
    # Type checkers cannot read the registries.
    type AlgorithmName = str
    type EngineName = str
else:
    AlgorithmName = Literal[(*ALGORITHMS, "mock")]
    """``mock`` is an engine of the predecessor, taken as the default one."""
    EngineName = Literal[tuple(ENGINES)]

_MIB = 1024 * 1024
_DAY_MS = 86_400_000


def _lower(value: object) -> object:
    return value.lower() if isinstance(value, str) else value


def _level(value: object) -> object:
    return CONSISTENCY_ALIASES.get(value.lower(), value) if isinstance(value, str) else value


_LOG_LEVELS = {"trace": "debug", "warn": "warning", "fatal": "error", "critical": "error"}


def _log_level(value: object) -> object:
    return _LOG_LEVELS.get(value.lower(), value.lower()) if isinstance(value, str) else value


def _callers(value: object) -> object:
    """Accept true and false, which the manual of 0.14.0 offers."""
    word = str(value).lower()
    return ("local" if BOOLEANS[word] else "nobody") if word in BOOLEANS else word


def _hosts(value: object) -> object:
    """Accept one text for a list, and commas in a text."""
    texts = (value,) if isinstance(value, str) else value
    if not isinstance(texts, tuple) or not all(isinstance(text, str) for text in texts):
        return value
    return tuple(listen_host(host) for text in texts for host in text.split(","))


_HOSTS = 'a list of addresses or host names without ports, such as ["localhost", "10.0.0.5"]; "*" is every interface'

Milliseconds = Annotated[int, Field(ge=1, le=_DAY_MS)]
Seconds = Annotated[int, Field(ge=1, le=366 * 86_400)]
Port = Annotated[int, Field(ge=1, le=65_535)]


class Section(BaseModel):
    """One table of the file. Values are strict: a number in quotes is a mistake, not a number."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)


class Deployment(Section):
    """Who this node is. `replica_endpoints` decides whether there are peers; `mode` must agree with that."""

    mode: Annotated[Literal["standalone", "replicated"], BeforeValidator(_lower)] | None = None
    instance_id: Annotated[int, Field(ge=0)] | None = None
    replica_endpoints: tuple[str, ...] | None = None
    advertise_endpoint: str | None = None
    listen: Annotated[tuple[str, ...], BeforeValidator(_hosts), Field(min_length=1, description=_HOSTS)] = LOCALHOST
    """The addresses on which the client, peer and HTTP ports are opened. Unset in a pod: every interface."""


class Database(Section):
    """Where data is stored."""

    base_path: Annotated[str, Field(pattern=r"^[^\x00]+$")] = "./data/kvorum"
    engine: Annotated[EngineName, BeforeValidator(_lower)] = DEFAULT_ENGINE
    """The package through which this node uses RocksDB. To change it, the node must start with an empty directory."""
    reserve_bytes: Annotated[int, Field(ge=0, le=1024 * 1024 * _MIB)] = 64 * _MIB
    """With less free space than this (5 % on a small volume) the node gives up leadership and takes no writes. The
    reserve lets log and store finish what they have begun."""


class Consensus(Section):
    """The replicated log. The election timeout is the upper end of a random interval."""

    algorithm: Annotated[AlgorithmName, BeforeValidator(_lower)] = DEFAULT
    """Fixed when the cluster is formed."""
    endpoints: tuple[str, ...] | None = None
    election_timeout_ms: Annotated[int, Field(ge=50, le=600_000)] = 1000
    heartbeat_interval_ms: Annotated[int, Field(ge=5, le=60_000)] = 100
    max_batch_size: Annotated[int, Field(ge=1, le=65_536)] = 1024
    max_outstanding_proposals: Annotated[int, Field(ge=1, le=1_000_000)] = 1000


class Reads(Section):
    """Consistency of reads that do not choose a level."""

    consistency_level: Annotated[Literal["local", "leader", "read_index"], BeforeValidator(_level)] = (
        Consistency.READ_INDEX
    )
    allow_stale_reads: bool = True
    max_staleness_ms: Milliseconds = 5000


class RocksDb(Section):
    """Tuning of the storage engine."""

    write_buffer_size_mb: Annotated[int, Field(ge=1, le=4096)] = 64
    max_write_buffer_number: Annotated[int, Field(ge=2, le=64)] = 4
    block_cache_size_mb: Annotated[int, Field(ge=1, le=1_048_576)] = 256


class Cluster(Section):
    """How long peers may be silent and requests may wait for a leader."""

    node_timeout_ms: Milliseconds = 10_000
    health_check_interval_ms: Milliseconds = 1000
    leader_discovery_timeout_ms: Milliseconds = 4000
    step_aside: bool = True
    """Whether a node that is slower than a healthy majority hands leadership over and sends its clients away."""
    rebuild_damaged: bool = True
    """Whether a node replaces its store by itself: after a wrong checksum, or if the store has filled the volume."""
    version_max: Annotated[int, Field(ge=FLOOR, le=2**32 - 1)] | None = None
    """Highest cluster version to rise to. Holding it back keeps a downgrade to the previous release possible."""
    form_closed: bool = False
    """Whether a cluster that this node forms refuses from the start what no grant allows. Existing ones stay as is."""


class Logging(Section):
    """kvorum's own log level; the two sizes are for the storage engine's log files."""

    log_level: Annotated[Literal["debug", "info", "warning", "error"], BeforeValidator(_log_level)] = "info"
    max_log_file_size_mb: Annotated[int, Field(ge=0)] | None = None
    keep_log_file_num: Annotated[int, Field(ge=0)] | None = None


class Routing(Section):
    """What a follower does with a write."""

    follower_writes: Annotated[Literal["forward", "redirect"], BeforeValidator(_lower)] = "forward"


class Faults(Section):
    """Whether `setFaultInjection` does anything."""

    enabled: bool = False


class Http(Section):
    """Metrics, health, status page and administration. `enabled` unset: on with peers, off standalone."""

    enabled: bool | None = None
    port: Port | None = None
    admin: Annotated[Literal["local", "anyone", "nobody"], BeforeValidator(_callers)] = "local"
    """Who may change members, move the leader, cut the log and take snapshots. Anybody may read status and metrics."""
    queue_metrics_max: Annotated[int, Field(ge=0, le=2000)] = 200
    """Queues that have metrics, and as many schedules. 0: the node does not look for any."""
    queue_names: Annotated[Literal["open", "always", "never"], BeforeValidator(_lower)] = "open"
    """When the metrics of queues and caches have names, and not digests. `open`: while the cluster is open."""


class Console(Section):
    """Who sees data in the console on the HTTP port. The state of the cluster is shown to anybody."""

    keys: Annotated[Literal["users", "anyone", "nobody"], BeforeValidator(_lower)] = "users"
    """`users`: those who log in to a closed cluster. `anyone`: also others, with the rights that everybody has."""
    local_only: bool = False
    """Only requests from this machine, such as through a port-forward, get data."""
    hosts: Annotated[
        tuple[Annotated[str, Field(pattern=r"^[A-Za-z0-9._-]+$")], ...], Field(description="a list of host names")
    ] = ()
    """Further names by which a browser may call this node without a login."""


File = Annotated[str, Field(pattern=r"^[^\x00]+$")]


class Tls(Section):
    """Encryption. Without `cert_file` there is none."""

    cert_file: File | None = None
    """PEM: this node's certificate, and those between it and the CA."""
    key_file: File | None = None
    ca_file: File | None = None
    """PEM: the CAs whose certificates this node accepts from others."""
    required: bool = False
    """Take no requests on plain connections, over Thrift and HTTP."""
    peers: Annotated[Literal["accept", "use", "require"], BeforeValidator(_lower)] | None = None
    """Between nodes: take TLS from others, also use it, or take nothing else. See `peer_step`."""

    @property
    def peer_step(self) -> str:
        """The value of `peers` in use. With a CA, peers must prove themselves unless the setting says otherwise."""
        return self.peers or ("accept" if self.ca_file is None else "require")


_MOMENT = f'a time with its zone, such as "2030-01-31T14:05:00Z" or "2030-01-31 14:05 Europe/Berlin", or "{END}"'


def _moment(value: object) -> object:
    """TOML has times of its own. ``10m ago`` is refused: it would be another moment at each attempt."""
    value = value.isoformat() if isinstance(value, datetime) else value
    if isinstance(value, str):
        if is_end(value):
            return END
        read_time_ms(value)
    return value


if TYPE_CHECKING:
    _From = Section
else:
    # No attribute of a class can be declared under this name.
    _From = create_model("_From", __base__=Section, **{"from": (File | None, None)})


class Restore(_From):
    """The backup from which a new cluster is formed. A node that has data, or whose peers have, ignores it."""

    or_empty: bool = False
    """Form an empty cluster if `source` is a prefix without backups."""
    identity_file: File | None = None
    credentials_directory: File | None = None
    """Holds a file for each variable of the object store, as a mounted Secret does."""
    cloud_credentials: bool = False
    keep_expired: bool = False
    at: Annotated[str | None, BeforeValidator(_moment), Field(description=_MOMENT)] = None
    """Replay the archive up to this time. Unset: to its end, if `source` is a prefix."""
    at_version: Annotated[int, Field(ge=1)] | None = None

    @property
    def source(self) -> str | None:
        """The key ``from``: a path or a URL; if it ends in ``/``, the newest backup there."""
        return cast("str | None", getattr(self, "from"))


Name = Annotated[str, Field(min_length=1, max_length=253)]


class Discovery(Section):
    """How peers are found: from the list of endpoints, or as the pods of a StatefulSet."""

    method: Annotated[Literal["static", "kubernetes"], BeforeValidator(_lower)] = "static"
    statefulset: Name | None = None
    """Unset: the pod's name without its ordinal."""
    service: Name | None = None
    """The headless Service; unset: the StatefulSet's name with ``-headless``."""
    namespace: Name | None = None
    """Unset: the environment's POD_NAMESPACE."""
    cluster_domain: Name = "cluster.local"
    api: bool = True
    """False: do not use the Kubernetes API. Pods then do not leave by themselves, and `replicas_file` says how many are
    wanted."""
    audience: Name = "kvorum"
    """Whom the tokens of ServiceAccounts must be made for that clients show."""
    review_tokens: bool = False
    """Whether to ask the API server if tokens that were shown still count. It must allow that."""
    service_account: Name | None = None
    """The pods' own, as ``namespace/name``: in a closed cluster it may use the keys of ``kvorum check``."""
    replicas_file: Name | None = None
    genesis_config_map: Name | None = None
    """ConfigMap that records that the cluster was formed. Unset: every wanted pod must first say that it is empty."""
    leader_endpoint_slice: Name | None = None
    """EndpointSlice that the leader points to itself, for a Service that leads to the leader only."""
    auto_join: bool = True
    auto_leave: bool = True
    remove_after_seconds: Annotated[int, Field(ge=10, le=86_400)] = 60
    """How long a surplus member must be silent, and its pod absent, before the leader removes it."""
    drain_seconds: Annotated[int, Field(ge=0, le=300)] = 3
    """How long a stopping pod goes on serving after it has become unready, until its Service has noticed."""


class Access(Section):
    """Declared users, and whose tokens stand for ServiceAccounts."""

    file: File | None = None
    """Declares users and their grants; the node follows its changes."""
    issuers: Annotated[tuple[Annotated[str, Field(pattern=r"^\S+$")], ...], Field(description="a list of texts")] = ()
    """Accepted in tokens, besides the one that the API server names."""
    key_sources: Annotated[
        tuple[Annotated[str, Field(pattern=r"^(https://\S+|[^:\x00]+)$")], ...],
        Field(description="a list of https URLs and files"),
    ] = ()
    """JSON Web Key Sets whose keys may sign tokens, besides those of the API server."""


class Wal(Section):
    """Files of the consensus log."""

    segment_bytes: Annotated[int, Field(ge=_MIB, le=1024 * _MIB)] = 64 * _MIB
    retain_entries: Annotated[int, Field(ge=0, le=100_000_000)] = 10_000
    """Entries kept for slow followers although the store no longer needs them."""
    retain_bytes: Annotated[int, Field(ge=_MIB, le=1024 * 1024 * _MIB)] = 256 * _MIB
    """A longer log is cut even if slow followers need it; they then get a snapshot."""


class Quota(Section):
    """How large the store of a node may grow. The lower of the two limits counts; 0 means no limit."""

    soft_limit_bytes: Annotated[int, Field(ge=0, le=1024 * 1024 * 1024 * _MIB)] = 0
    volume_share: Annotated[float, Field(ge=0, le=0.95)] = 0.0
    """Share of the data volume that store and log may use together."""


class Cache(Section):
    """The memory cache, which only the leader fills."""

    max_bytes: Annotated[int, Field(ge=0, le=1024 * 1024 * _MIB)] = limits.CACHE_BYTES_MAX
    """Of all caches together; 0 refuses their calls."""


class Limits(Section):
    """What one request may ask for (contract sections 1.3 and 9)."""

    max_key_bytes: Annotated[int, Field(ge=16, le=_MIB)] = limits.KEY_BYTES_MAX
    max_value_bytes: Annotated[int, Field(ge=16, le=limits.ENTRY_BYTES_MAX)] = limits.VALUE_BYTES_MAX
    max_transaction_bytes: Annotated[int, Field(ge=1024, le=limits.ENTRY_BYTES_MAX)] = limits.TRANSACTION_BYTES_MAX
    max_transaction_operations: Annotated[int, Field(ge=1, le=limits.TRANSACTION_OPERATIONS_CEILING)] = (
        limits.TRANSACTION_OPERATIONS_MAX
    )
    max_conflict_items: Annotated[int, Field(ge=1, le=10_000_000)] = limits.CONFLICT_ITEMS_MAX
    # A message becomes one log entry at most, and the entry's own header must still fit.
    max_message_bytes: Annotated[int, Field(ge=2048, le=limits.ENTRY_BYTES_MAX - _MIB)] = limits.MESSAGE_BYTES_MAX
    max_response_bytes: Annotated[int, Field(ge=1024, le=1024 * _MIB)] = limits.RESPONSE_BYTES_MAX
    max_connections: Annotated[int, Field(ge=1, le=1_000_000)] = limits.CONNECTIONS_MAX
    request_timeout_ms: Milliseconds = 10_000


class Mvcc(Section):
    """History of old versions."""

    retention_seconds: Seconds = 300
    erase_after_seconds: Seconds = 86_400
    """How long a value that nobody can read any more may stay in the files of store and log."""
    future_version_wait_ms: Annotated[int, Field(ge=0, le=_DAY_MS)] = 2000


class Expiry(Section):
    """Which time counts for the TTLs of keys and for retention."""

    count_downtime: bool = True
    """Time in which the cluster was down or had no leader counts, as far as the wall clocks of a majority agree. False:
    only time under a leader counts."""


class Scan(Section):
    """The cluster's check of its own data."""

    interval_seconds: Annotated[int, Field(ge=0, le=366 * 86_400)] = 86_400
    """0 switches the scan off."""


class Sessions(Section):
    """How long, and for how many clients, the outcomes of writes with a `client_id` are kept."""

    idle_timeout_seconds: Seconds = 3600
    max_sessions: Annotated[int, Field(ge=1, le=100_000_000)] = 100_000


class Flags(BaseModel):
    """Command-line flags; None if not given."""

    model_config = ConfigDict(frozen=True)

    port: int | None = None
    node_id: int | None = None
    db_path: Path | None = None
    log_dir: Path | None = None
    """``-``: no files."""
    http_port: int | None = None
    listen: tuple[str, ...] = ()
    verbose: bool = False
    form_without: tuple[int, ...] = ()


class Settings(BaseModel):
    """Everything a node is started with. Sections as configured, then what follows from them."""

    model_config = ConfigDict(frozen=True)

    deployment: Deployment = Deployment()
    database: Database = Database()
    consensus: Consensus = Consensus()
    reads: Reads = Reads()
    rocksdb: RocksDb = RocksDb()
    cluster: Cluster = Cluster()
    logging: Logging = Logging()
    routing: Routing = Routing()
    faults: Faults = Faults()
    http: Http = Http()
    console: Console = Console()
    tls: Tls = Tls()
    discovery: Discovery = Discovery()
    access: Access = Access()
    restore: Restore = Restore()
    wal: Wal = Wal()
    quota: Quota = Quota()
    cache: Cache = Cache()
    limits: Limits = Limits()
    mvcc: Mvcc = Mvcc()
    expiry: Expiry = Expiry()
    sessions: Sessions = Sessions()
    scan: Scan = Scan()

    node_id: int = 0
    form_without: tuple[int, ...] = ()
    """Listed nodes that will never start; this node forms the cluster without waiting for them."""
    multi_node: bool = False
    """True iff `replica_endpoints` is present; a standalone node opens no peer port."""
    client_port: int = DEFAULT_PORT
    """Port to listen on, at the addresses of `Deployment.listen`."""
    is_listen_default: bool = False
    """Whether no setting or flag has given `Deployment.listen`."""
    advertise_endpoint: str = "localhost:9090"
    """The address that clients and peers are given for this node."""
    client_endpoints: tuple[str, ...] = ("localhost:9090",)
    """``host:port`` of every member in node-id order; equal on all nodes that share a file."""
    peer_endpoints: tuple[str, ...] = ()
    """Peer ``host:port`` of every member in node-id order; empty standalone."""
    pod: Pod | None = None
    """The node's identity in Kubernetes. Its peers are then the other pods, and no endpoints are listed."""
    http_port: int | None = None
    """Port of metrics, health and status page; None when off."""
    data_directory: Path = Path("data/kvorum/node_0")
    log_directory: Path | None = Path("logs")
    """None: log lines go to standard error alone."""
    is_declared_closed: bool = False
    """Whether `Access.file` said ``closed = true`` at the start."""

    @property
    def forms_closed(self) -> bool:
        """Whether a cluster that this node forms or restores is closed from its start."""
        return self.cluster.form_closed or self.is_declared_closed

    @property
    def peer_port(self) -> int | None:
        """Port to listen on for peers; None standalone."""
        if self.pod is not None:
            return self.pod.peer_port
        return int(self.peer_endpoints[self.node_id].rpartition(":")[2]) if self.peer_endpoints else None

    @property
    def own_peer_host(self) -> str:
        """Name or address at which peers reach this node."""
        if self.pod is not None:
            return self.pod.host(self.pod.ordinal)
        return split_endpoint(self.peer_endpoints[self.node_id])[0] if self.peer_endpoints else "localhost"

    @property
    def own_hosts(self) -> tuple[str, ...]:
        """Names or addresses at which clients and peers call this node."""
        if self.pod is not None:
            return (self.own_peer_host,)
        endpoints = (self.client_endpoints[self.node_id], *self.peer_endpoints[self.node_id : self.node_id + 1])
        return tuple(dict.fromkeys(split_endpoint(endpoint)[0] for endpoint in endpoints))

    @property
    def heartbeat_interval_ms(self) -> int:
        """
        The interval in use; the configured one is an upper bound.

        At most a third of the staleness bound, or `local` reads on followers would fail from time to time. At most a
        fifth of the election timeout: a follower may stand for election after half of it, and one late heartbeat must
        not cause that.
        """
        staleness, timeout = self.reads.max_staleness_ms, self.consensus.election_timeout_ms
        return max(1, min(self.consensus.heartbeat_interval_ms, staleness // 3, timeout // 5))

    @property
    def request_timeout_s(self) -> float:
        """The request deadline D."""
        return self.limits.request_timeout_ms / 1000

    @property
    def leader_wait_s(self) -> float:
        """How long a request waits for a leader or a quorum; at most D."""
        return min(self.cluster.leader_discovery_timeout_ms / 1000, self.request_timeout_s)

    @property
    def future_version_wait_s(self) -> float:
        """How long a read waits for a version not applied here yet; at most D."""
        return min(self.mvcc.future_version_wait_ms / 1000, self.request_timeout_s)
