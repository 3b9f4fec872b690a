"""The chart below a parent, and under names that YAML would take for numbers. Needs the `helm` command."""

from __future__ import annotations

import json
import re
import shutil
import tomllib

import pytest
import yaml

from cluster.release import CHART
from cluster.rendering import needs_helm, refusal, render

pytestmark = needs_helm

MANUAL = CHART.parents[1] / "docs" / "operations" / "other-tools.md"
TOKEN = {"serviceAccountToken": {"audience": "kvorum", "path": "token"}}
CA = [{"key": "ca.crt", "path": "ca.crt"}]


def below_parent(folder, *values, alias="kvorum", subspace="shop"):
    """The objects of a parent chart that has the manual's values and pod, by kind and name."""
    given, pod = re.findall(r"```yaml\n(.*?)```", MANUAL.read_text(), re.DOTALL)[:2]
    pod = pod.replace("Subcharts.kvorum", f"Subcharts.{alias}").replace('"shop"', json.dumps(subspace))
    dependency = {"name": "kvorum", "version": "*", "alias": alias}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    shutil.copytree(CHART, folder / "charts" / "kvorum")
    (folder / "Chart.yaml").write_text(yaml.safe_dump(parent))
    (folder / "values.yaml").write_text(given.replace("kvorum:", f"{alias}:"))
    (folder / "templates").mkdir()
    (folder / "templates" / "pod.yaml").write_text("apiVersion: v1\nkind: Pod\nmetadata: {name: web}\n" + pod)
    found = render(*values, chart=folder, name="shop", flags=("--namespace", "review"))
    return {(each["kind"], each["metadata"]["name"]): each for each in found}


def connection(made):
    """The URL of the parent's pod, and the sources of what it mounts."""
    pod = made["Pod", "web"]["spec"]
    (container,), (volume,) = pod["containers"], pod["volumes"]
    assert container["volumeMounts"] == [
        {"name": volume["name"], "mountPath": "/var/run/secrets/kvorum", "readOnly": True}
    ]
    return container["env"][0]["value"], volume["projected"]["sources"]


@pytest.mark.parametrize("alias", ["kvorum", "store"])
def test_manuals_parent_chart_admits_and_connects_its_pod(tmp_path, alias):
    """The helpers name objects that the release has, and the bare account is in the release's namespace."""
    made = below_parent(tmp_path, alias=alias)

    url, sources = connection(made)

    name = f"shop-{alias}"
    assert url == f"kvorums://{name}.review.svc.cluster.local:9090/shop?ca_file=/var/run/secrets/kvorum/ca.crt"
    assert sources == [TOKEN, {"configMap": {"name": f"{name}-review-ca", "items": CA}}]
    assert ("Service", name) in made
    assert made["ConfigMap", f"{name}-review-ca"]["metadata"]["namespace"] == "review"
    declared = tomllib.loads(made["ConfigMap", f"{name}-access"]["data"]["access.toml"])
    assert declared["users"]["shop"]["service_accounts"] == ["review/web"]
    assert declared["ca_config_maps"] == [f"review/{name}-review-ca"]


def test_volume_has_the_ca_where_no_config_map_is_published(tmp_path):
    """Of the Secret, the pod gets no key."""
    _, sources = connection(below_parent(tmp_path, "kvorum.access.publishCa=false"))

    assert sources == [TOKEN, {"secret": {"name": "shop-kvorum-tls", "items": CA}}]


def test_helpers_follow_a_cluster_without_tls(tmp_path):
    """A volume that named a CA would keep the pod from starting. The subspace stays a path, whatever it holds."""
    made = below_parent(tmp_path, "kvorum.tls.mode=none", "kvorum.service.port=7000", subspace="/shop/a b?#/")

    assert connection(made) == ("kvorum://shop-kvorum.review.svc.cluster.local:7000/shop/a%20b%3F%23", [TOKEN])


def test_tokens_have_the_audience_that_the_nodes_demand(tmp_path):
    """The nodes would refuse the parent's pod, and that of `helm test`."""
    made = below_parent(tmp_path, "kvorum.config.discovery.audience=shop-store")

    pods = [each for (kind, _), each in made.items() if kind == "Pod"]
    assert [re.findall(r'"audience": "(.*?)"', json.dumps(pod)) for pod in pods] == [["shop-store"]] * 2


def test_bare_account_is_the_same_as_its_full_name():
    """Two users can't share an account by spelling it differently."""
    users = {"one": {"serviceAccounts": ["web"]}, "two": {"serviceAccounts": ["data/web"]}}

    assert "data/web is the user one already" in refusal(file=yaml.dump({"access": {"users": users}}))


def under_name(name, tls, monitor):
    """Every kind of object, with ``name`` as the release, as its namespace, and in each value that names something."""
    override = name if name.isalpha() else ""  # a Service's name begins with a letter
    volume = {"storageClassName": name, "accessModes": ["ReadWriteMany"]}
    values = {
        "nameOverride": override,
        "fullnameOverride": override,
        "serviceAccount": {"name": name},
        "priorityClassName": name,
        "runtimeClassName": name,
        "reviewTokens": True,
        "tls": {"mode": tls, "secretName": name, "required": True},
        "storage": {"storageClassName": name},
        "access": {"users": {"shop": {"serviceAccounts": [name]}}},
        "backup": {"schedule": "0 * * * *", "archive": {"enabled": True}, "volume": volume},
        "metrics": {monitor: {"enabled": True}},
    }
    return render(name=name, flags=("--namespace", name), file=json.dumps(values))


def leaves(node):
    if isinstance(node, dict | list):
        return [leaf for each in (node.values() if isinstance(node, dict) else node) for leaf in leaves(each)]
    return [node]


@pytest.mark.parametrize(("tls", "monitor"), [("generated", "serviceMonitor"), ("cert-manager", "podMonitor")])
@pytest.mark.parametrize(("name", "misread"), [("4711", 4711), ("null", None)])
def test_names_that_look_like_other_values_stay_text(name, misread, tls, monitor):
    """A review site is named after its pull request, and Kubernetes takes only text for a name or a label."""
    found = leaves(under_name(name, tls, monitor))

    assert name in found
    assert found.count(misread) == leaves(under_name("plain", tls, monitor)).count(misread)


def test_storage_class_may_bring_its_own_quotes():
    """That is how a value asks for the empty class, which binds only volumes that exist."""
    (servers,) = (each for each in render(file="storage: {storageClassName: '\"\"'}") if each["kind"] == "StatefulSet")

    assert servers["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] == ""
