"""The Deployment of docs/workers.md names what the chart makes from that page's values. Needs the `helm` command."""

from __future__ import annotations

import json
import tomllib
from pathlib import PurePosixPath

import yaml

from cluster.programs import worker_examples
from cluster.release import ROOT
from cluster.rendering import needs_helm, render
from kvorum_client._connections.tokens import POD_FILE
from kvorum_client.database.opening.url import parse

pytestmark = needs_helm


def test_the_workers_of_the_page_fit_the_defaults_of_the_chart():
    """Service, port, CA, token, ServiceAccount and subspace."""
    page = worker_examples()
    made = {(each["kind"], each["metadata"]["name"]): each for each in render(file=json.dumps(page["values"]))}
    home, pod = page["Deployment"]["metadata"]["namespace"], page["Deployment"]["spec"]["template"]["spec"]
    (worker,), (volume,) = pod["containers"], pod["volumes"]
    (url,), (mount,), (token, ca) = worker["env"], worker["volumeMounts"], volume["projected"]["sources"]
    address, folder, service = parse(url["value"]), PurePosixPath(mount["mountPath"]), made["Service", "kvorum"]

    hosts = {f"kvorum.{service['metadata']['namespace']}.svc:{port['port']}" for port in service["spec"]["ports"]}
    assert (url["name"], mount["name"]) == ("KVORUM_URL", volume["name"])
    assert {*address.endpoints} <= hosts
    assert made["ConfigMap", ca["configMap"]["name"]]["metadata"]["namespace"] == home
    assert str(address.tls.ca_file) == str(folder / ca["configMap"]["items"][0]["path"])
    assert token["serviceAccountToken"] == {"audience": "kvorum", "path": str(POD_FILE.relative_to(folder))}

    user = tomllib.loads(made["ConfigMap", "kvorum-access"]["data"]["access.toml"])["users"]["shop"]
    assert page["ServiceAccount"]["metadata"] == {"name": pod["serviceAccountName"], "namespace": home}
    assert f"{home}/{pod['serviceAccountName']}" in user["service_accounts"]
    assert user["grants"] == [{"rights": ["read", "write"], "subspace": "/".join(address.path)}]


def test_deployments_leave_a_dead_machine_and_the_servers_stay():
    """The archiver leaves even if the chart's tolerations would keep it for ever."""
    own = [{"operator": "Exists", "effect": "NoExecute"}]
    made = render(file=json.dumps({"tolerations": own, "backup": {"archive": {"enabled": True}}}))
    chart = {each["kind"]: each for each in made}
    *_, shop = yaml.safe_load_all((ROOT / "docs/shop/manifest.yaml").read_text(encoding="utf-8"))
    brief = [
        {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}
        for key, seconds in (("not-ready", 30), ("unreachable", 0))
    ]

    owners = chart["StatefulSet"], chart["Deployment"], worker_examples()["Deployment"], shop
    assert [each["spec"]["template"]["spec"]["tolerations"] for each in owners] == [own, brief + own, brief, brief]


def test_archiver_that_tolerates_every_taint_is_not_evicted():
    """Kubernetes could place each successor on the dead machine."""
    own = [{"operator": "Exists"}]
    made = render(file=json.dumps({"tolerations": own, "backup": {"archive": {"enabled": True}}}))

    assert [each["spec"]["template"]["spec"]["tolerations"] for each in made if each["kind"] == "Deployment"] == [own]
