"""The chart gives a node only settings with which it starts. Needs the `helm` command."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from cluster.rendering import needs_helm, objects, one_worker, render
from kvorum.config.exposure import check_exposure
from kvorum.config.load import Flags, load_settings

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [needs_helm, one_worker]

POD = {"POD_NAME": "kvorum-0", "POD_NAMESPACE": "data"}


def job(*values: str) -> dict:
    """The pod that runs before an upgrade."""
    return objects(*values)["Job", "kvorum-pull-image-and-check"]["spec"]["template"]["spec"]


def run_job(*values: str) -> tuple[int, str]:
    """Exit code and log of the job's own command, where it has no Kubernetes API to ask."""
    (container,) = job(*values, "rbac.create=false")["containers"]
    command = [sys.executable, *container["command"][1:], *container["args"]]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


@pytest.mark.extended(after=2)
@pytest.mark.parametrize(
    ("value", "reason", "removal"),
    [
        ("config.mvcc.retention_second=60", "retention_seconds", "config.mvcc.retention_second=null"),
        ("config.auth.enabled=true", "unknown section [auth]", "config.auth=null"),
        ("config.rocksdb.block_cache_size_mb=lots", 'mb = "lots"', "config.rocksdb.block_cache_size_mb=null"),
        ("config.deployment.mode=standalone", "this node has peers", "config.deployment.mode=null"),
        ("config.deployment.listen=localhost", "loopback only", "config.deployment=null"),
    ],
)
def test_wrong_setting_is_refused_before_any_pod_stops(value: str, reason: str, removal: str) -> None:
    """The refusal has the node's reason, and says how to take a key out of values that Helm reuses."""
    code, said = run_job(value)

    assert (code, reason in said, "--set config.SECTION.KEY=null" in said) == (1, True, True), said
    assert run_job(value, removal) == (0, "")


@pytest.mark.extended(after=1)
@pytest.mark.parametrize(
    ("name", "value", "code"),
    [
        ("KVORUM_MVCC__RETENTION", "value=60s", 1),
        ("KVORUM_MVCC__RETENTION_SECONDS", "value=60s", 0),
        ("KVORUM_MVCC__RETENTION_SECONDS", "value=$(OTHER)", 0),
        ("KVORUM_MVCC__RETENTION_SECONDS", "valueFrom.secretKeyRef.name=later", 0),
    ],
)
def test_job_checks_the_variables_whose_values_it_knows(name: str, value: str, code: int) -> None:
    """It does not wait for a Secret that this upgrade may create."""
    assert run_job(f"extraEnv[0].name={name}", f"extraEnv[0].{value}")[0] == code


@pytest.mark.parametrize("value", ["checkConfig=false", "diagnosticMode=true"])
def test_job_checks_no_settings_where_the_pods_do_not(value: str) -> None:
    """So a wrong setting does not keep an operator from looking into the pods."""
    (container,) = job(value)["containers"]

    assert "settings" not in json.loads(container["args"][0])


@pytest.mark.parametrize("value", ["rbac.create=false", "scaling.useApi=false"])
def test_job_without_a_role_needs_no_token_and_no_account_of_the_chart(value: str) -> None:
    """At an installation, that account does not exist yet. The operator's own one may hold the keys to the image."""
    own = job(value, "serviceAccount.create=false", "serviceAccount.name=ours")

    assert (job(value).get("serviceAccountName"), job(value)["automountServiceAccountToken"]) == (None, False)
    assert own["serviceAccountName"] == "ours"


@pytest.mark.parametrize(("values", "step"), [((), "require"), (("tls.mode=none",), "accept")])
def test_closed_pod_starts_and_listens_everywhere(tmp_path: Path, values: tuple[str, ...], step: str) -> None:
    """Also without TLS, which the values must ask for."""
    (statefulset,) = render(*values, flags=("--show-only", "templates/statefulset.yaml"))
    file = tmp_path / "kvorum.toml"
    file.write_text(statefulset["spec"]["template"]["metadata"]["annotations"]["kvorum.io/config"])

    settings, _ = load_settings(config_file=file, environment=POD, flags=Flags())
    check_exposure(settings)

    assert (settings.cluster.form_closed, settings.deployment.listen, settings.tls.peer_step) == (True, ("*",), step)
