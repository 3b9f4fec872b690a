"""What a node says when its list of members overrides a setting, or lacks a removed node."""

from __future__ import annotations

import pytest

from kvorum.app.room_settings import first_configuration
from kvorum.cluster.place import check_place
from kvorum.config._member_list import effective_endpoint
from kvorum.config.load import Flags, load_settings
from kvorum.core.cluster import Configuration, Member
from kvorum.core.errors import StartupError

LIST = "KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS"
POD = {"KVORUM_DISCOVERY__METHOD": "kubernetes", "POD_NAME": "kv-0", "POD_NAMESPACE": "shop"}


@pytest.mark.parametrize(
    ("environment", "is_ignored"),
    [({}, False), ({LIST: "public:9090"}, False), ({LIST: "a:9090"}, True), ({LIST: "public:9091"}, True), (POD, True)],
)
def test_ignored_advertise_endpoint_gets_a_warning(environment, is_ignored):
    """The warning names the address that the cluster stores."""
    environment = environment | {"KVORUM_DEPLOYMENT__ADVERTISE_ENDPOINT": "public:9090"}
    settings, warnings = load_settings(config_file=None, environment=environment, flags=Flags())
    stored = first_configuration(settings).member(0).client_endpoint

    assert effective_endpoint(settings) == stored
    assert (f'advertise_endpoint = "public:9090" is ignored: clients get {stored}' in "".join(warnings)) == is_ignored


def test_other_spelling_of_the_listed_address_is_kept():
    """Scripts read that address from the output of check-config."""
    environment = {LIST: "localhost:9090", "KVORUM_DEPLOYMENT__ADVERTISE_ENDPOINT": "127.0.0.1:9090"}
    settings, warnings = load_settings(config_file=None, environment=environment, flags=Flags())

    assert effective_endpoint(settings) == "127.0.0.1:9090"
    assert "is ignored" not in "".join(warnings)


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
