"""What a node says when its list of members overrides a setting, or lacks a removed node."""

from __future__ import annotations

import pytest

from kvorum.app.room_settings import first_configuration
from kvorum.cluster.place import check_place
from kvorum.config.load import Flags, load_settings
from kvorum.config.member_list import effective_endpoint
from kvorum.core.cluster import Configuration, Member
from kvorum.core.errors import StartupError

LIST = "KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS"
POD = {"KVORUM_DISCOVERY__METHOD": "kubernetes", "POD_NAME": "kv-0", "POD_NAMESPACE": "shop"}


def advertising(environment):
    environment = environment | {"KVORUM_DEPLOYMENT__ADVERTISE_ENDPOINT": "public:9090"}
    return load_settings(config_file=None, environment=environment, flags=Flags())[0]


@pytest.mark.parametrize("environment", [{}, {LIST: "public:9090"}])
def test_advertise_endpoint_is_what_the_cluster_stores(environment):
    """Clients get that address."""
    assert first_configuration(advertising(environment)).member(0).client_endpoint == "public:9090"


@pytest.mark.parametrize(
    ("environment", "stored"), [({LIST: "a:9090"}, "a:9090"), ({LIST: "public:9091"}, "public:9091"), (POD, "kv-0.")]
)
def test_advertise_endpoint_without_effect_is_refused(environment, stored):
    """The refusal names the address that clients would get."""
    with pytest.raises(StartupError, match=f"has no effect: clients get {stored}"):
        advertising(environment)


def test_other_spelling_of_the_listed_address_is_kept():
    """Scripts read that address from the output of check-config."""
    environment = {LIST: "localhost:9090", "KVORUM_DEPLOYMENT__ADVERTISE_ENDPOINT": "127.0.0.1:9090"}
    settings, warnings = load_settings(config_file=None, environment=environment, flags=Flags())

    assert effective_endpoint(settings) == "127.0.0.1:9090"
    assert warnings == []


def test_id_beyond_the_list_is_explained():
    """The members are nodes 0 and 2, and the list names only those two."""
    with pytest.raises(StartupError, match=r"replica_endpoints.*a removed node keeps its place"):
        load_settings(config_file=None, environment={LIST: "a:9090,c:9090"}, flags=Flags(node_id=2))


def refusal(ids, started_as):
    """What the directory of node 2 says at a new address."""
    members = Configuration.of(Member(n, f"db{n}:9090", f"db{n}:7090", incarnation=100 + n) for n in ids)
    with pytest.raises(StartupError) as refused:
        check_place(members, 102, started_as, Member(started_as, "new:9090", "new:7090"), listed=True)
    return str(refused.value)


@pytest.mark.parametrize("started_as", [1, 2])
def test_shifted_list_is_explained(started_as):
    """Only a gap before the node shifts its place."""
    assert "a removed node keeps its place" in refusal([0, 2, 3], started_as)
    assert "removed" not in refusal([0, 1, 2, 4], started_as)


def test_only_voter_is_never_advised_to_start_empty():
    """No other node could fill its directory."""
    assert "empty" in refusal([0, 1, 2], 2)
    assert "empty" not in refusal([2], 2)
