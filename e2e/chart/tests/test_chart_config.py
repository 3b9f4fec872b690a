"""The chart gives a node only settings with which it starts. Needs the `helm` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
import yaml

from cluster.release import CHART
from cluster.rendering import needs_helm, one_worker, refusal, render
from kvorum.config.exposure import check_exposure
from kvorum.config.load import Flags, load_settings
from kvorum.config.names import PREDECESSORS_KEYS, SECTIONS, keys_of

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [needs_helm, one_worker]

POD = {"POD_NAME": "kvorum-0", "POD_NAMESPACE": "data"}


def test_chart_knows_the_keys_that_a_node_takes() -> None:
    """Add a new setting to files/settings.yaml."""
    taken = {name: [*keys_of(name), *PREDECESSORS_KEYS.get(name, ())] for name in (*SECTIONS, *PREDECESSORS_KEYS)}

    assert yaml.safe_load((CHART / "files/settings.yaml").read_text()) == taken


@pytest.mark.parametrize(
    ("value", "instead", "removal"),
    [
        ("config.mvcc.retention_second=60", "retention_seconds", "config.mvcc.retention_second=null"),
        ("config.auth.enabled=true", "access", "config.auth=null"),
    ],
)
def test_unknown_key_is_refused_before_any_pod_stops(value: str, instead: str, removal: str) -> None:
    """The refusal says how to take the key out of values that Helm reuses."""
    said = refusal(value, "upgrade.hook=false")

    assert instead in said.partition("write one of")[2]
    assert f"--set {removal}" in said
    assert render(value, removal)


@pytest.mark.parametrize(("values", "step"), [((), "require"), (("tls.mode=none",), "accept")])
def test_closed_pod_starts_and_listens_everywhere(tmp_path: Path, values: tuple[str, ...], step: str) -> None:
    """Also without TLS, which the values must ask for."""
    (statefulset,) = render(*values, flags=("--show-only", "templates/statefulset.yaml"))
    file = tmp_path / "kvorum.toml"
    file.write_text(statefulset["spec"]["template"]["metadata"]["annotations"]["kvorum.io/config"])

    settings, _ = load_settings(config_file=file, environment=POD, flags=Flags())
    check_exposure(settings)

    assert (settings.cluster.form_closed, settings.deployment.listen, settings.tls.peer_step) == (True, ("*",), step)
