"""The order in which a scenario's namespaces are taken down, with stand-ins for helm and kubectl."""

import os

import pytest

from cluster.commands import CommandError
from cluster.teardown import WORKLOADS, delete_namespaces

HELM = """#!/bin/sh
echo "helm $*" >> calls
case "$*" in
    "--namespace data list --short") printf 'kvorum\\nshop\\n' ;;
    *uninstall*) [ ! -e broken ] ;;
esac
"""
KUBECTL = """#!/bin/sh
echo "kubectl $*" >> calls
case "$*" in
    "--namespace data get pods"*) [ -e seen ] || { touch seen; echo pod/kvorum-0; } ;;
esac
"""
DELETION = "kubectl delete namespace data web --wait=true --timeout=170s"


@pytest.fixture
def calls(tmp_path, monkeypatch):
    """The file of the commands that ran. The namespace ``data`` has two releases, and a pod for the first look."""
    for name, text in {"helm": HELM, "kubectl": KUBECTL}.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    monkeypatch.chdir(tmp_path)
    return tmp_path / "calls"


def test_namespaces_are_deleted_after_their_pods_are_gone(calls):
    """The pods of all namespaces stop side by side."""
    delete_namespaces(["data", "web"])

    assert calls.read_text().splitlines() == [
        "helm --namespace data list --short",
        "helm --namespace data uninstall kvorum --ignore-not-found",
        "helm --namespace data uninstall shop --ignore-not-found",
        f"kubectl --namespace data delete {WORKLOADS} --all --ignore-not-found --wait=false",
        "helm --namespace web list --short",
        f"kubectl --namespace web delete {WORKLOADS} --all --ignore-not-found --wait=false",
        "kubectl --namespace data get pods --output name",
        "kubectl --namespace data get pods --output name",
        "kubectl --namespace web get pods --output name",
        DELETION,
    ]


def test_namespaces_are_deleted_although_an_uninstall_fails(calls):
    """Their pods would slow every later scenario down."""
    calls.with_name("broken").touch()

    with pytest.raises(CommandError, match="uninstall kvorum"):
        delete_namespaces(["data", "web"])

    assert calls.read_text().splitlines()[-1] == DELETION
