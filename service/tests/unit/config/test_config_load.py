"""What a node is told: file, environment, flags, and what follows from them (contract section 12)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from pydantic import ValidationError

from kvorum.config.load import Flags, Settings, load_settings
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    Load = Callable[..., tuple[Settings, list[str]]]

SEED_FILE = """
[deployment]
mode = "replicated"
instance_id = 0  # Node ID (0, 1, or 2)
replica_endpoints = ["localhost:9090", "localhost:9091", "localhost:9092"]

[consensus]
algorithm = "raft"
election_timeout_ms = 5000
heartbeat_interval_ms = 1000
max_batch_size = 100
max_outstanding_proposals = 1000

[reads]
consistency_level = "local"
allow_stale_reads = true
max_staleness_ms = 1000

[database]
base_path = "./data/replicated"

[rocksdb]
write_buffer_size_mb = 64
max_write_buffer_number = 4
block_cache_size_mb = 512
"""

WHOLE_FILE = f"""{SEED_FILE}
block_size_kb = 16
max_background_jobs = 6
bytes_per_sync = 1048576
dynamic_level_bytes = true

[bloom_filter]
enabled = true
bits_per_key = 10

[compression]
l0_compression = "lz4"
l1_compression = "lz4"
bottom_compression = "zstd"

[concurrency]
max_read_concurrency = 32

[compaction]
compaction_priority = "min_overlapping_ratio"
target_file_size_base_mb = 64
target_file_size_multiplier = 2
max_bytes_for_level_base_mb = 256
max_bytes_for_level_multiplier = 10

[cache]
cache_index_and_filter_blocks = true
pin_l0_filter_and_index_blocks_in_cache = true
high_priority_pool_ratio = 0.2

[memory]
write_buffer_manager_limit_mb = 256
enable_write_buffer_manager = true

[logging]
log_level = "info"
max_log_file_size_mb = 10
keep_log_file_num = 5

[performance]
statistics_level = "except_detailed_timers"
enable_statistics = true
stats_dump_period_sec = 600

[cluster]
health_check_interval_ms = 2000
leader_discovery_timeout_ms = 10000
node_timeout_ms = 5000
"""

THREE = '[deployment]\nreplica_endpoints = ["a:9090", "b:9091", "c:9092"]\n'


@pytest.fixture
def load(tmp_path: Path) -> Load:
    """Load settings from the text of a file."""

    def from_text(
        text: str | None = None, environment: Mapping[str, str] | None = None, **flags: object
    ) -> tuple[Settings, list[str]]:
        path = None
        if text is not None:
            path = tmp_path / "kvorum.toml"
            path.write_text(text)
        return load_settings(config_file=path, environment=environment or {}, flags=Flags(**flags))

    return from_text


def test_load_nothing_given_is_standalone(load: Load) -> None:
    """Without file, environment and flags a node is standalone on 9090, without peer and HTTP port."""
    settings, warnings = load()

    assert warnings == []
    assert not settings.multi_node
    assert (settings.node_id, settings.client_port, settings.http_port) == (0, 9090, None)
    assert (settings.peer_port, settings.peer_endpoints) == (None, ())
    assert (settings.client_endpoints, settings.advertise_endpoint) == (("localhost:9090",), "localhost:9090")
    assert settings.data_directory == Path("data/kvorum/node_0")
    assert settings.log_directory == Path("logs")
    assert settings.consensus.election_timeout_ms == 1000
    assert (settings.heartbeat_interval_ms, settings.consensus.max_batch_size) == (100, 1024)
    assert settings.reads.consistency_level == "read_index"
    assert (settings.request_timeout_s, settings.leader_wait_s, settings.future_version_wait_s) == (10, 4, 2)


def test_load_predecessors_file_starts_a_node(load: Load) -> None:
    """A file of the predecessor loads unchanged and without a warning."""
    settings, warnings = load(SEED_FILE)

    assert warnings == []
    assert settings.multi_node
    assert settings.client_endpoints == ("localhost:9090", "localhost:9091", "localhost:9092")
    assert settings.peer_endpoints == ("localhost:7090", "localhost:7091", "localhost:7092")
    assert (settings.client_port, settings.peer_port, settings.http_port) == (9090, 7090, 8090)
    assert settings.consensus.election_timeout_ms == 5000
    assert settings.reads.consistency_level == "local"
    assert settings.rocksdb.block_cache_size_mb == 512
    assert settings.data_directory == Path("data/replicated/node_0")


def test_load_section_cache_has_a_setting_beside_the_predecessors_knobs(load: Load) -> None:
    """The knobs stay ignored, and a slip in the setting's name is no knob."""
    knob = "[cache]\nhigh_priority_pool_ratio = 0.2\n"

    settings, (warning,) = load(knob + "max_bytes = 65536")

    assert settings.cache.max_bytes == 65536
    assert "high_priority_pool_ratio" in warning
    with pytest.raises(StartupError, match=r"unknown key maxbytes .* a key of \[cache\]: max_bytes"):
        load(knob + "maxbytes = 4096")
    with pytest.raises(StartupError, match="max_bytes = -1 is not allowed; it must be a whole number from 0"):
        load("[cache]\nmax_bytes = -1")


def test_load_heartbeat_is_cut_to_staleness_and_timeout(load: Load) -> None:
    """The configured heartbeat is an upper bound: a third of the staleness, a fifth of the election timeout."""
    assert load(SEED_FILE)[0].heartbeat_interval_ms == 333
    assert load("[consensus]\nelection_timeout_ms = 100")[0].heartbeat_interval_ms == 20


@pytest.mark.parametrize(
    ("environment", "flags", "port"),
    [
        ({"THRIFT_PORT": "5000"}, {"port": 6000}, 5000),
        ({}, {"port": 6000}, 6000),
        ({}, {}, 9091),
    ],
)
def test_load_client_port_has_its_order(
    load: Load, environment: dict[str, str], flags: dict[str, int], port: int
) -> None:
    """THRIFT_PORT beats the flag, the flag beats the own entry; a port others are not told of is worth a warning."""
    settings, warnings = load(THREE, environment, node_id=1, **flags)

    assert (settings.client_port, settings.http_port) == (port, port - 1000)
    assert settings.advertise_endpoint == f"b:{port}"
    assert [w for w in warnings if "9091" in w] == warnings
    assert len(warnings) == (port != 9091)


@pytest.mark.parametrize("said", ["", "http", "0", "65536", "tcp://10.0.0.1:9090"])
def test_load_thrift_port_that_is_no_port_is_refused(load: Load, said: str) -> None:
    """A THRIFT_PORT that is not a port number ends the start."""
    with pytest.raises(StartupError, match="THRIFT_PORT"):
        load(environment={"THRIFT_PORT": said})


def test_load_sources_win_in_order(load: Load) -> None:
    """Flags win over the environment, the environment over the file, the file over defaults."""
    text = f'{THREE}instance_id = 0\n[logging]\nlog_level = "error"\n[reads]\nmax_staleness_ms = 30\n'
    environment = {"KVORUM_DEPLOYMENT__INSTANCE_ID": "1", "KVORUM_LOGGING__LOG_LEVEL": "warn"}

    assert load(text)[0].node_id == 0
    assert load(text, environment)[0].node_id == 1
    assert load(text, environment)[0].logging.log_level == "warning"
    assert load(text, environment, node_id=2, verbose=True)[0].node_id == 2
    assert load(text, environment, node_id=2, verbose=True)[0].logging.log_level == "debug"
    assert load(text, environment)[0].reads.max_staleness_ms == 30
    assert load(text, {"KVORUM_READS__ALLOW_STALE_READS": "off"})[0].reads.allow_stale_reads is False


def test_load_endpoints_from_the_environment(load: Load) -> None:
    """A list in a variable is separated by commas."""
    environment = {"KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS": "a:9090, [::1]:9090", "KVORUM_DEPLOYMENT__INSTANCE_ID": "1"}

    settings, warnings = load(environment=environment)

    assert warnings == []
    assert settings.client_endpoints == ("a:9090", "[::1]:9090")
    assert settings.peer_endpoints == ("a:7090", "[::1]:7090")


def test_load_path_that_no_system_takes_is_refused(load: Load) -> None:
    """Before the node starts, and not by the system call."""
    with pytest.raises(StartupError, match="base_path"):
        load('[database]\nbase_path = "a\\u0000b"')


@pytest.mark.parametrize(
    ("text", "unknown", "instead"),
    [
        ('[database]\nbase_pth = "/data"', "key base_pth in [database]", "a key of [database]: base_path, engine"),
        ('[database]\ndata_dir = "/data"', "key data_dir in [database]", "base_path"),
        ("[access]\nclosed = true", "key closed in [access]", "a key of [access]: file"),
        ('[cluster]\nreplica_endpoints = ["a:9090"]', "key replica_endpoints", "move it to [deployment]"),
        ('[deployment.net]\nlisten = "a"', "key net in [deployment]", "listen"),
        ("[rocksdb]\nblock_cache_mb = 512", "key block_cache_mb", "block_cache_size_mb"),
        ("[memory]\nmax_bytes = 1", "key max_bytes in [memory]", "move it to [cache]"),
        ("[compression]\nlevel = 1", "key level in [compression]", "one of the sections deployment"),
        ("[ssl]\nrequired = true", "section [ssl]", "tls"),
        ("[auth]", "section [auth]", "access"),
        ("[TLS]\nrequired = true", "section [TLS]", "tls"),
        ('listen = ["localhost"]', "listen stands outside of every section", "move it to [deployment]"),
        ("[[nodes]]\nport = 1", "nodes stands outside of every section", "one of the sections"),
        ("scan = true", "scan = true is not allowed", "begins with [scan]"),
        ("[[tls]]\nrequired = true", "is not allowed", "begins with [tls]"),
    ],
)
def test_load_unknown_names_are_refused(load: Load, text: str, unknown: str, instead: str) -> None:
    """A node that ignored them would start with a default that nobody chose."""
    with pytest.raises(StartupError) as caught:
        load(text)

    problem, _, advice = str(caught.value).partition(unknown)
    assert "kvorum.toml" in problem
    assert instead in advice


@pytest.mark.parametrize(
    ("name", "instead"),
    [
        ("KVORUM_DEPLOYMENT__REPLICA_ENDPOINT", "replica_endpoints"),
        ("KVORUM_DEPLOYMNT__REPLICA_ENDPOINTS", "move it to [deployment]"),
        ("KVORUM_READS__COLOUR", "consistency_level"),
        ("KVORUM_AUTH__ENABLED", "move it to [faults] or [http]"),
        ("KVORUM_TLS__", "cert_file"),
        ("KVORUM_DEPLOYMENT_REPLICA_ENDPOINTS", "write KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS"),
        ("KVORUM_REPLICA_ENDPOINTS", "write KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS"),
        ("KVORUM_TLS_REQUIRED", "write KVORUM_TLS__REQUIRED"),
        ("KVORUM__TLS___REQUIRED", "write KVORUM_TLS__REQUIRED"),
        ("kvorum_tls__required", "write KVORUM_TLS__REQUIRED"),
        ("KVORUM_HTTP_PORT", "write KVORUM_HTTP__PORT"),
        ("KVORUM_LISTEN", "write KVORUM_DEPLOYMENT__LISTEN"),
    ],
)
def test_load_unknown_variables_are_refused(load: Load, name: str, instead: str) -> None:
    """So is the name of a setting with other underscores, or without its section."""
    with pytest.raises(StartupError, match=f"unknown environment variable {name}") as caught:
        load(environment={name: "8000"})

    assert instead in str(caught.value)


def test_load_variables_of_others_are_left_alone(load: Load) -> None:
    """The command line has some, and Kubernetes makes some for every Service, also for one called kvorum-http."""
    service = {"SERVICE_HOST": "10.0.0.1", "SERVICE_PORT": "80", "PORT": "tcp://10.0.0.1:80", "PORT_80_TCP_PORT": "80"}
    links = {f"{prefix}_{name}": value for prefix in ("KVORUM", "KVORUM_HTTP") for name, value in service.items()}

    options = ("URL", "ENDPOINTS", "HTTP_ENDPOINTS", "TOKEN_FILE", "CLOUD_CREDENTIALS", "CREDENTIALS_DIRECTORY")
    own = {"KVORUM_PORT": "9091", "KVORUM_NAMESPACE": "shop", "KVORUM_DATABASE_URL": "kvorum://a"}

    assert load(environment=links | {f"KVORUM_{name}": "1" for name in options}) == load()
    assert load(environment=own) == load()


def test_load_whole_file_of_the_predecessor(load: Load) -> None:
    """Every key that its files have starts a node, known to kvorum or not; storage tuning is warned of."""
    settings, warnings = load(WHOLE_FILE)

    assert settings.client_endpoints == ("localhost:9090", "localhost:9091", "localhost:9092")
    assert [w for w in warnings if "engine has no such knob" not in w] == []
    assert len(warnings) == 8


@pytest.mark.parametrize(
    ("section", "key", "value", "allowed"),
    [
        ("consensus", "election_timeout_ms", '"soon"', "whole number from 50 to 600000"),
        ("consensus", "election_timeout_ms", '"5000"', "whole number from 50 to 600000"),
        ("consensus", "max_batch_size", "0", "whole number from 1"),
        ("consensus", "max_batch_size", "true", "whole number from 1"),
        ("consensus", "algorithm", '"zab"', "one of raft"),
        ("reads", "consistency_level", '"maybe"', "one of local, leader, read_index"),
        ("reads", "allow_stale_reads", "1", "true or false"),
        ("routing", "follower_writes", '"drop"', '"forward" or "redirect"'),
        ("rocksdb", "block_cache_size_mb", '"4Gi"', "whole number from 1"),
        ("http", "port", "70000", "whole number from 1 to 65535"),
        ("limits", "max_transaction_operations", "65537", "to 65536"),
        ("logging", "log_level", '"loud"', "one of debug, info, warning, error"),
        ("discovery", "method", '"gossip"', '"static" or "kubernetes"'),
        ("deployment", "mode", '"cluster"', '"standalone" or "replicated"'),
        ("deployment", "replica_endpoints", '"a:9090"', "list of"),
        ("deployment", "replica_endpoints", "[]", "at least one"),
    ],
)
def test_load_bad_value_names_everything(load: Load, section: str, key: str, value: str, allowed: str) -> None:
    """A known key with a bad value is one error with file, section, key, value and what is allowed."""
    with pytest.raises(StartupError) as caught:
        load(f"[{section}]\n{key} = {value}\n")

    text = str(caught.value)
    for part in ("kvorum.toml", f"[{section}]", key, value, allowed):
        assert part in text
    assert "\n" not in text


def test_load_bad_variable_names_the_variable(load: Load) -> None:
    """A bad value from the environment is blamed on its variable."""
    with pytest.raises(StartupError, match="KVORUM_CONSENSUS__MAX_BATCH_SIZE.*many"):
        load(environment={"KVORUM_CONSENSUS__MAX_BATCH_SIZE": "many"})


@pytest.mark.parametrize("endpoint", ["localhost", ":9090", "a:b", "a:0", "a:70000", "::1:9090", "a:９０"])
def test_load_bad_endpoint_is_refused(load: Load, endpoint: str) -> None:
    """An endpoint that is not host:port is refused by name."""
    with pytest.raises(StartupError, match="replica_endpoints"):
        load(f'[deployment]\ninstance_id = 0\nreplica_endpoints = ["a:9090", "{endpoint}"]')


def test_load_same_endpoint_twice_is_refused(load: Load) -> None:
    """Two nodes cannot share an endpoint."""
    with pytest.raises(StartupError, match="twice"):
        load('[deployment]\ninstance_id = 0\nreplica_endpoints = ["a:9090", "a:9090"]')


def test_load_node_id_is_needed_with_peers(load: Load) -> None:
    """More than one endpoint and no id: the error says what to set."""
    with pytest.raises(StartupError, match="instance_id or --node-id.*from 0 to 2"):
        load(THREE)


@pytest.mark.parametrize("node_id", [-1, 3])
def test_load_node_id_out_of_range_is_refused(load: Load, node_id: int) -> None:
    """A node id outside the list ends the start."""
    with pytest.raises(StartupError, match="from 0 to 2"):
        load(THREE, node_id=node_id)


@pytest.mark.parametrize(
    ("node_id", "without", "said"),
    [
        (1, (2,), "only the first node of replica_endpoints, node 0, forms the cluster"),
        (0, (1, 2), "a majority of the 3 nodes must be there"),
        (0, (3,), "there is no such node beside this one; replica_endpoints has 1 to 2"),
        (0, (0,), "there is no such node beside this one; replica_endpoints has 1 to 2"),
    ],
)
def test_load_cluster_without_nodes_that_are_needed_is_refused(
    load: Load, node_id: int, without: tuple[int, ...], said: str
) -> None:
    """Only a minority can be left out, and only the founder is told so."""
    with pytest.raises(StartupError, match=f"--form-without {without[0]}.*{said}"):
        load(THREE, node_id=node_id, form_without=without)


def test_load_single_endpoint_needs_no_node_id(load: Load) -> None:
    """A list of one is node 0, and is a cluster: its peer and HTTP ports are open for more to come."""
    settings, _ = load('[deployment]\nreplica_endpoints = ["a:9090"]')

    assert (settings.node_id, settings.multi_node, settings.peer_port, settings.http_port) == (0, True, 7090, 8090)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('[deployment]\nmode = "replicated"', "no nodes are listed. List them in replica_endpoints"),
        ("[deployment]\ninstance_id = 2", "no nodes are listed.*remove instance_id"),
        (f'{THREE}instance_id = 0\nmode = "standalone"', 'has peers. Write "replicated"'),
    ],
)
def test_load_role_that_contradicts_the_list_is_refused(load: Load, text: str, said: str) -> None:
    """A member whose file has lost the list would acknowledge writes alone."""
    with pytest.raises(StartupError, match=said):
        load(text)


def test_load_node_id_flag_without_endpoints_is_refused(load: Load) -> None:
    """A standalone node cannot be node 1."""
    with pytest.raises(StartupError, match="node 0"):
        load(node_id=1)


def test_load_low_client_port_needs_peer_endpoints(load: Load) -> None:
    """At 2000 or below the peer port cannot be derived and must be given."""
    text = '[deployment]\nreplica_endpoints = ["a:2000"]\n'
    with pytest.raises(StartupError, match="endpoints must be given"):
        load(text)

    settings, _ = load(f'{text}[consensus]\nendpoints = ["a:7000"]')
    assert settings.peer_port == 7000


@pytest.mark.parametrize(
    ("listed", "node_id", "said"),
    [
        ('"localhost:9290", "127.0.0.1:8290"', 0, ("client port of node 1", "HTTP port of node 0")),
        ('"localhost:9290", "localhost:7290"', 1, ("client port of node 1", "peer port of node 0")),
        ('"localhost:9290", "127.0.0.1:9290"', 0, ("client port of node 0", "client port of node 1")),
        ('"a:9290", "b:8290", "c:7290"', 0, ()),
    ],
)
def test_load_two_ports_in_one_place_are_refused(load: Load, listed: str, node_id: int, said: tuple[str, ...]) -> None:
    """Nodes of one machine must not be given each other's ports; the error names both uses."""
    text = f"[deployment]\nreplica_endpoints = [{listed}]\n"
    if not said:
        assert load(text, node_id=node_id)[0].multi_node
        return
    with pytest.raises(StartupError) as refused:
        load(text, node_id=node_id)
    assert all(use in str(refused.value) for use in said)


def test_load_peer_endpoints_must_match_in_number(load: Load) -> None:
    """A list of peers of another length than the list of nodes is refused."""
    with pytest.raises(StartupError, match=r"\(3\)"):
        load(f'{THREE}instance_id = 0\n[consensus]\nendpoints = ["a:1", "b:1"]')


def test_load_http_port_follows_its_rules(load: Load) -> None:
    """On with peers, off standalone unless set in any way, never derived below 1001."""
    assert load(http_port=8000)[0].http_port == 8000
    assert load("[http]\nport = 8001")[0].http_port == 8001
    assert load("[http]\nenabled = true")[0].http_port == 8090
    assert load(f"{THREE}[http]\nenabled = false", node_id=0)[0].http_port is None
    with pytest.raises(StartupError, match=r"\[http\] port must be given"):
        load("[http]\nenabled = true", port=1000)


@pytest.mark.parametrize(
    ("said", "meant"), [("true", "local"), ("false", "nobody"), ('"anyone"', "anyone"), ('"Local"', "local")]
)
def test_load_who_may_administer(load: Load, said: str, meant: str) -> None:
    """Earlier releases knew on and off; on never means more than the machine itself by now."""
    assert load()[0].http.admin == "local"
    assert load(f"[http]\nadmin = {said}")[0].http.admin == meant
    assert load(environment={"KVORUM_HTTP__ADMIN": said.strip('"')})[0].http.admin == meant


def test_load_one_port_for_two_uses_is_refused(load: Load) -> None:
    """A port cannot serve clients and HTTP."""
    with pytest.raises(StartupError, match="9090"):
        load(http_port=9090)


def test_load_db_path_is_used_as_it_is(load: Load) -> None:
    """--db-path is the data directory; without it nodes that share a file get one each."""
    assert load(THREE, node_id=1, db_path=Path("/data/x"))[0].data_directory == Path("/data/x")
    assert load(f'{THREE}[database]\nbase_path = "/data"', node_id=1)[0].data_directory == Path("/data/node_1")


@pytest.mark.parametrize("endpoint", ["0.0.0.0:9090", "[::]:9090", "node", "${HOST}:9090"])
def test_load_advertised_wildcard_is_refused(load: Load, endpoint: str) -> None:
    """Clients must never be told an address that means every address."""
    with pytest.raises(StartupError, match="advertise_endpoint"):
        load(f'[deployment]\nadvertise_endpoint = "{endpoint}"')


@pytest.mark.parametrize(
    "text",
    [
        "max_message_bytes = 10485760",
        "max_message_bytes = 8388608\nmax_transaction_bytes = 1048576",
        "max_response_bytes = 4194304",
        "max_value_bytes = 8388608",
    ],
)
def test_load_contradictory_limits_are_refused(load: Load, text: str) -> None:
    """A message must carry a transaction and a response, and a response one largest pair."""
    with pytest.raises(StartupError, match=r"\[limits\] max_"):
        load(f"[limits]\n{text}")


def test_load_waits_never_exceed_the_deadline(load: Load) -> None:
    """Leader wait and future-version wait are cut to the request deadline."""
    settings, _ = load("[limits]\nrequest_timeout_ms = 1500")

    assert (settings.leader_wait_s, settings.future_version_wait_s) == (1.5, 1.5)


@pytest.mark.parametrize(
    "said",
    [
        'cipher_suites = "x"',
        'cert_file = "tls.crt"',
        'ca_file = "ca.crt"',
        "required = true",
    ],
)
def test_load_half_a_section_on_tls_is_refused_rather_than_ignored(load: Load, said: str) -> None:
    """A node that cannot do what is asked for must not pretend."""
    with pytest.raises(StartupError, match="tls"):
        load(f"[tls]\n{said}")


def test_load_files_of_tls(load: Load) -> None:
    """Certificate and key are enough."""
    settings, warnings = load('[tls]\ncert_file = "tls.crt"\nkey_file = "tls.key"')

    assert (settings.tls.cert_file, settings.tls.key_file, settings.tls.required) == ("tls.crt", "tls.key", False)
    assert warnings == []


@pytest.mark.parametrize(
    ("more", "step"), [("", "accept"), ('ca_file = "ca"', "require"), ('ca_file = "ca"\npeers = "accept"', "accept")]
)
def test_load_peers_must_prove_themselves_if_there_is_a_ca(load: Load, more: str, step: str) -> None:
    """Unless the file says otherwise."""
    assert load(f'[tls]\ncert_file = "crt"\nkey_file = "key"\n{more}')[0].tls.peer_step == step


def test_load_mock_algorithm_is_raft_with_a_warning(load: Load) -> None:
    """The predecessor's mock engine is taken as raft."""
    _, warnings = load('[consensus]\nalgorithm = "mock"')

    assert len(warnings) == 1


def test_load_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    """A missing file and bad TOML are one clear error each."""
    bad = tmp_path / "bad.toml"
    bad.write_text("[reads\n")

    with pytest.raises(StartupError, match="absent.toml"):
        load_settings(config_file=tmp_path / "absent.toml", environment={}, flags=Flags())
    with pytest.raises(StartupError, match="bad.toml is not valid TOML.*line 1"):
        load_settings(config_file=bad, environment={}, flags=Flags())


def test_load_section_that_is_no_table_is_refused(load: Load) -> None:
    """`reads = 3` is refused, not skipped."""
    with pytest.raises(StartupError, match=r"\[reads\]"):
        load("reads = 3")


def test_settings_cannot_be_changed(load: Load) -> None:
    """Settings are frozen, sections included."""
    settings, _ = load()

    with pytest.raises(ValidationError):
        settings.node_id = 1
    with pytest.raises(ValidationError):
        settings.reads.max_staleness_ms = 1
