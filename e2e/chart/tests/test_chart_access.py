"""Declared users from the values to what a node reads, and the CA's way to programs. Needs the `helm` command."""

from __future__ import annotations

import re
import textwrap
import tomllib

import pytest
import yaml

from cluster.rendering import needs_helm, notes, refusal, render
from kvorum.cli.target import POD_FILES
from kvorum.security.accounts import Grant, hash_of
from kvorum.security.declared import read_declared
from kvorum_client.subspace import Subspace

pytestmark = needs_helm

SHOP = {"serviceAccounts": ["shop/web", "123/job"], "grants": [{"rights": ["read"], "subspace": "shop/eu"}]}
BLOG = {"tokenSecrets": [{"name": "blog"}], "grants": [{"rights": ["read"], "subspace": "/blog/"}]}
OPS = {"serviceAccounts": ["ops"], "grants": [{"rights": ["admin"]}]}


def objects(values):
    found = render(file=yaml.dump(values))
    return {(each["kind"], each["metadata"]["namespace"], each["metadata"]["name"]): each for each in found}


def test_node_reads_what_the_values_declare(tmp_path):
    """The volume is laid out as the kubelet would; a user set to null is left out."""
    ops = {"tokenSecrets": [{"name": "ops"}], "grants": [{"rights": ["write"], "prefix": 'a"<é', "family": "f"}]}
    users = {"shop": SHOP, "ops.x@y": ops, "gone": None}
    made = objects({"access": {"users": users, "closeExisting": True}, "backup": {"schedule": "0 * * * *"}})
    volumes = made["StatefulSet", "data", "kvorum"]["spec"]["template"]["spec"]["volumes"]
    declaration, secret = next(each for each in volumes if each["name"] == "access")["projected"]["sources"]
    file, token = tmp_path / "access.toml", tmp_path / secret["secret"]["items"][0]["path"]
    file.write_text(made["ConfigMap", "data", declaration["configMap"]["name"]]["data"]["access.toml"], "utf-8")
    token.parent.mkdir(parents=True)
    token.write_text("t" * 32)

    declared = read_declared(file)

    assert declared.closed
    assert sorted(declared.users) == ["kvorum-backup", "kvorum-pods", "ops.x@y", "shop"]
    assert declared.users["shop"].grants[0].begin == Subspace(("shop", "eu")).prefix
    assert declared.users["ops.x@y"].tokens == (hash_of("t" * 32),)
    assert declared.users["ops.x@y"].grants == (Grant("write", b"f", 'a"<é'.encode(), 'a"<ê'.encode()),)
    assert declared.users["kvorum-backup"].grants == (Grant("backup"),)
    assert ("ServiceAccount", *declared.users["kvorum-backup"].service_accounts[0].split("/")) in made
    assert declared.ca_config_maps == ("123/kvorum-data-ca", "shop/kvorum-data-ca")


def test_new_user_restarts_no_pod_and_gets_the_ca_with_least_rights():
    """And the pod that the notes print mounts that ConfigMap."""
    values = {"access": {"users": {"shop": SHOP}}}
    made, server = objects(values), ("StatefulSet", "data", "kvorum")
    assert made[server] == objects({})[server]
    assert "data" not in made["ConfigMap", "shop", "kvorum-data-ca"]
    assert made["Role", "shop", "kvorum-data-ca"]["rules"] == [
        {
            "apiGroups": [""],
            "resources": ["configmaps"],
            "resourceNames": ["kvorum-data-ca"],
            "verbs": ["get", "update"],
        }
    ]
    parts = notes(file=yaml.dump(values)).split("\n\n")
    pod = yaml.safe_load(textwrap.dedent(next(part for part in parts if part.startswith("  spec:"))))
    assert pod["spec"]["serviceAccountName"] == "web"
    assert pod["spec"]["volumes"][0]["projected"]["sources"][1]["configMap"]["name"] == "kvorum-data-ca"
    assert {key[1] for key in objects({"access": {"users": {"shop": SHOP}, "publishCa": False}})} == {"data"}


@pytest.mark.parametrize(
    ("values", "administer"),
    [
        ({}, True),
        ({"http": {"admin": "nobody"}}, False),
        ({"http": {"admin": False}}, False),
        ({"config": {"http": {"admin": "nobody"}}}, False),
        ({"config": {"http": {"admin": False}}}, False),
        ({"extraEnv": [{"name": "KVORUM_HTTP__ADMIN", "value": "nobody"}]}, False),
        ({"extraEnv": [{"name": "KVORUM_TLS__CA_FILE", "value": "/etc/company/ca.crt"}]}, False),
        ({"extraEnv": [{"name": "KVORUM_HTTP__ADMIN", "valueFrom": {"secretKeyRef": {"name": "ours"}}}]}, False),
        ({"extraEnvFrom": [{"configMapRef": {"name": "ours"}}]}, False),
        ({"access": {"users": {"kvorum-pods": {}}}}, False),
        ({"access": {"users": {"kvorum-pods": None}}}, True),
        ({"tls": {"mode": "secret", "secretName": "ours"}}, False),
        ({"tls": {"mode": "cert-manager", "issuerRef": {"name": "shared"}}}, False),
    ],
)
def test_certificate_of_the_pods_is_an_administrators_only_with_a_ca_of_their_own(values, administer):
    """Commands look for it beside the CA that a program's URL names."""
    made = objects(values)
    (container,) = made["StatefulSet", "data", "kvorum"]["spec"]["template"]["spec"]["containers"]
    declared = tomllib.loads(made["ConfigMap", "data", "kvorum-access"]["data"]["access.toml"])["users"]

    assert ({"name": "tls", "mountPath": str(POD_FILES), "readOnly": True} in container["volumeMounts"]) is administer
    assert [name for user in declared.values() for name in user["certificates"]] == [
        "kvorum-headless.data.svc.cluster.local"
    ] * administer


@pytest.mark.parametrize(
    ("users", "account", "path"),
    [
        ({"a": OPS, "z": BLOG | {"serviceAccounts": ["blog/site"]}}, "site", "blog"),
        ({"a": OPS | {"grants": BLOG["grants"] + OPS["grants"]}, "shop": SHOP}, "web", "shop/eu"),
        ({"a": OPS | {"grants": [{"rights": ["backup"]}]}}, "web", "shop"),
        ({"a": OPS | {"grants": [{"rights": ["read"], "prefix": "a"}]}, "shop": SHOP}, "web", "shop/eu"),
        ({"a": OPS}, "web", "shop"),
    ],
)
def test_pod_in_the_notes_is_one_programs_and_never_an_administrators(users, account, path):
    """The account and the subspace are of the same user, whichever name comes first."""
    text = notes(file=yaml.dump({"access": {"users": users}}))
    assert re.findall(r"serviceAccountName: (\w+).*?:9090/(\S+)\?", text, re.DOTALL) == [(account, path)]


@pytest.mark.parametrize(
    ("users", "paths"),
    [
        ({}, ["shop", "shop"]),
        ({"blog": BLOG, "gone": None, "shop": SHOP}, ["shop/eu", "shop/eu"]),
        ({"blog": BLOG}, ["blog", "shop"]),  # without a ServiceAccount, the pod belongs to the notes' own example
    ],
)
def test_urls_in_the_notes_name_a_declared_subspace(users, paths):
    """The first URL is for any client, and the second is in a program's pod."""
    assert re.findall(r":9090/(\S+)\?ca_file", notes(file=yaml.dump({"access": {"users": users}}))) == paths


@pytest.mark.parametrize(
    "user",
    [
        {"serviceAccounts": ["shop/web/1"]},
        {"token": "in the values"},
        {"grants": [{"rights": ["read"]}]},
        {"grants": [{"rights": ["read"], "subspace": "*"}]},
        {"grants": [{"rights": ["admin"], "subspace": "shop"}]},
        {"serviceAccounts": ["shop/web"]},
    ],
)
def test_bad_user_is_refused_by_its_name(user):
    """The last one has the ServiceAccount of another."""
    assert "wrong" in refusal(file=yaml.dump({"access": {"users": {"shop": SHOP, "wrong": user}}}))
