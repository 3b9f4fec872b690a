"""``[deployment] listen``: how it may be written, and which sockets it gives."""

import socket

import pytest

from kvorum.config.listening import listening_sockets
from kvorum.config.load import Flags, load_settings
from kvorum.core.errors import StartupError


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
        ({}, ("*",)),
        ({"text": 'listen = "localhost"'}, ("localhost",)),
        ({"text": 'listen = ["127.0.0.1", "[::1]"]'}, ("127.0.0.1", "::1")),
        ({"environment": {"KVORUM_DEPLOYMENT__LISTEN": "127.0.0.1, ::1"}}, ("127.0.0.1", "::1")),
        ({"text": 'listen = ["*"]', "listen": ("a,b", "c")}, ("a", "b", "c")),
    ],
)
def test_listen_is_read_from_file_environment_and_flag(tmp_path, given, hosts):
    """The default is every interface."""
    assert load(tmp_path, **given)[0].deployment.listen == hosts


@pytest.mark.parametrize(
    "value", ["[]", '""', "true", "[1]", '"0"', '"127.0.0.1:9090"', '"[::1]:9090"', '"10.0.0.0/8"']
)
def test_what_is_no_host_is_refused(tmp_path, value):
    """None of these may come to mean every interface."""
    with pytest.raises(StartupError, match=r"\[deployment\] listen = .* without ports"):
        load(tmp_path, f"listen = {value}")


def test_misplaced_or_unreachable_listen_gives_a_warning(tmp_path):
    """The node starts, but not as its operator thinks."""
    assert "did you mean [deployment] listen" in load(tmp_path, '[http]\nlisten = "localhost"')[1][0]
    text = 'replica_endpoints = ["node-0:9090"]\nlisten = "localhost"'
    assert "its peers call it at node-0" in load(tmp_path, text)[1][0]


def test_each_address_gets_one_socket_on_the_same_port():
    """However often it is named, also by a wildcard."""
    assert addresses("localhost") == addresses("127.0.0.1", "localhost") == ["127.0.0.1"]
    assert addresses("127.0.0.2", "127.0.0.3") == ["127.0.0.2", "127.0.0.3"]
    assert addresses("*") == addresses("localhost", "0.0.0.0") == ["0.0.0.0"]


def test_address_of_another_machine_is_an_error_and_leaves_nothing_open():
    """The address is one of those that are reserved for documentation."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]

    with pytest.raises(StartupError, match=r"cannot listen on 203\.0\.113\.9: .*--listen"):
        listening_sockets(["127.0.0.1", "203.0.113.9"], port)
    socket.create_server(("127.0.0.1", port)).close()


@pytest.mark.parametrize("host", ["fe80::1", "::ffff:127.0.0.1"])
def test_address_that_the_system_cannot_take_is_named(host):
    """The advice is to correct `listen`, not to choose another port."""
    with pytest.raises(StartupError, match=f"cannot listen on {host}: .*--listen"):
        listening_sockets([host], 0)
