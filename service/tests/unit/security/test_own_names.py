"""A node judges the names in its certificate as its peers do."""

import pytest

from kvorum.app.offline.precheck import check_certificates
from kvorum.config.load import Flags, load_settings
from tests.support.certificates import Authority


@pytest.mark.parametrize(
    ("name", "host"),
    [
        ("node.shop.example", "node.shop.example."),
        ("node.shop.example", "Node.Shop.example"),
        ("*.kvorum-headless.data.svc.cluster.local", "kvorum-0.kvorum-headless.data.svc.cluster.local"),
        ("127.0.0.1", "127.0.0.1"),
        ("::1", "[::1]"),
    ],
)
def test_name_that_peers_accept_gets_no_warning(tmp_path, name, host):
    """A warning would also raise the alert."""
    config = tmp_path / "kvorum.toml"
    nodes = f'[deployment]\nreplica_endpoints = ["{host}:9090", "{host}:9091", "{host}:9092"]\n'
    config.write_text(nodes + Authority(tmp_path).settings(name, peers='"require"'))
    settings, _ = load_settings(config_file=config, environment={}, flags=Flags(node_id=0))

    assert check_certificates(settings) == []
