"""``[deployment] listen``: how it may be written, and which sockets it gives."""

import socket

import pytest

from kvorum.config.listening import listening_sockets
from kvorum.config.load import Flags, load_settings
from kvorum.core.errors import StartupError
from kvorum.testing import find_free_ports


def load(tmp_path, text="", environment=None, **flags):
    (tmp_path / "node.toml").write_text(f"[deployment]\n{text}")
    return load_settings(config_file=tmp_path / "node.toml", environment=environment or {}, flags=Flags(**flags))


def addresses(*hosts):
    """The IPv4 addresses that are listened on; not every machine has IPv6."""
    sockets = listening_sockets(hosts, 0)
    names = [each.getsockname() for each in sockets]
    for each in sockets:
        each.close()
    assert len({name[1] for name in names}) == 1
    return [name[0] for name in names if name[0] not in ("::", "::1")]


@pytest.mark.parametrize(
    ("given", "hosts"),
    [
        ({}, ("localhost",)),
        ({"text": 'replica_endpoints = ["127.0.0.2:9090"]'}, ("localhost", "127.0.0.2")),
        ({"text": 'replica_endpoints = ["[::1]:9090"]'}, ("localhost", "::1")),  # no start without IPv6
        ({"environment": {"KVORUM_DISCOVERY__METHOD": "kubernetes", "POD_NAME": "kv-0", "POD_NAMESPACE": "a"}}, ("*",)),
        ({"text": 'listen = "localhost"'}, ("localhost",)),
        ({"text": 'listen = ["127.0.0.1", "[::1]"]'}, ("127.0.0.1", "::1")),
        ({"environment": {"KVORUM_DEPLOYMENT__LISTEN": "127.0.0.1, ::1"}}, ("127.0.0.1", "::1")),
        ({"text": 'listen = ["*"]', "listen": ("a,b", "c")}, ("a", "b", "c")),
    ],
)
def test_listen_is_read_from_file_environment_and_flag(tmp_path, given, hosts):
    """The default is loopback, except in a pod."""
    assert load(tmp_path, **given)[0].deployment.listen == hosts


@pytest.mark.parametrize(
    "value", ["[]", '""', "true", "[1]", '"0"', '"127.0.0.1:9090"', '"[::1]:9090"', '"10.0.0.0/8"']
)
def test_what_is_no_host_is_refused(tmp_path, value):
    """None of these may come to mean every interface."""
    with pytest.raises(StartupError, match=r"\[deployment\] listen = .* without ports"):
        load(tmp_path, f"listen = {value}")


@pytest.mark.parametrize("service", ["LISTEN", "LISTENER", "BIND", "TLS__LISTEN"])
def test_variables_of_a_service_are_no_mistakes(tmp_path, service):
    """Kubernetes sets them for each Service of the namespace. Neither are those of other programs."""
    link = "tcp://10.0.0.1:80"
    made = {"SERVICE_HOST": "10.0.0.1", "SERVICE_PORT_LISTEN": "80", "PORT": link, "PORT_80_TCP_ADDR": "10.0.0.1"}
    environment = {f"KVORUM_{service}_{name}": value for name, value in made.items()}
    environment |= dict.fromkeys(("KVORUM_LINGER", "KVORUM_LIST", "KVORUM_LICENSE", "KVORUM_HOST", "LISTEN"), "1")
    assert load(tmp_path, environment=environment)[1] == []


@pytest.mark.parametrize(
    ("listen", "host"),
    [
        ("*", "localhost"),
        ("0.0.0.0", "localhost"),
        ("127.0.0.1", "localhost"),
        ("127.0.0.2,localhost", "localhost"),
        ("127.0.0.2", "127.0.0.2"),
        ("::1", "[::1]"),
        ("::", "[::1]"),
        ("::,127.0.0.2", "127.0.0.2"),
        ("fd00::5", "[fd00::5]"),
        ("localhost,10.0.0.5,10.0.0.6", "10.0.0.5"),
        ("db.example", "db.example"),
    ],
)
def test_single_node_advertises_an_address_at_which_it_listens(tmp_path, listen, host):
    """Never a wildcard; and `advertise_endpoint` goes first."""
    assert load(tmp_path, listen=(listen,))[0].client_endpoints == (f"{host}:9090",)
    assert load(tmp_path, 'advertise_endpoint = "lb:1"', listen=(listen,))[0].client_endpoints == ("lb:1",)


def test_each_address_gets_one_socket_on_the_same_port():
    """However often it is named, also by a wildcard."""
    assert addresses("localhost") == addresses("127.0.0.1", "localhost") == ["127.0.0.1"]
    assert addresses("127.0.0.2", "127.0.0.3") == ["127.0.0.2", "127.0.0.3"]
    assert addresses("*") == addresses("localhost", "0.0.0.0") == ["0.0.0.0"]


def test_address_of_another_machine_is_an_error_and_leaves_nothing_open():
    """The address is one of those that are reserved for documentation."""
    (port,) = find_free_ports(1)

    with pytest.raises(StartupError, match=r"cannot listen on 203\.0\.113\.9: .*--listen"):
        listening_sockets(["127.0.0.1", "203.0.113.9"], port)
    socket.create_server(("127.0.0.1", port)).close()


@pytest.mark.parametrize("host", ["fe80::1", "::ffff:127.0.0.1"])
def test_address_that_the_system_cannot_take_is_named(host):
    """The advice is to correct `listen`, not to choose another port."""
    with pytest.raises(StartupError, match=f"cannot listen on {host}: .*--listen"):
        listening_sockets([host], 0)
