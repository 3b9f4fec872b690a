"""
Deletes the namespaces of a scenario, after their pods.

If the namespace controller finds a pod, it sleeps for half of that pod's grace period: a minute for kvorum's.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.commands import Kubectl, not_yet, run, wait_until

if TYPE_CHECKING:
    from collections.abc import Sequence

GONE_S: Final = 170.0
WORKLOADS: Final = "cronjobs,jobs,deployments,statefulsets,pods"
"""The owners come first, or they would replace their pods."""


def delete_namespaces(names: Sequence[str]) -> None:
    """Uninstall, wait for the pods, and delete the namespaces. They are deleted even if an earlier step fails."""
    try:
        for name in names:
            _uninstall(name)
        for name in names:
            wait_until(partial(_no_pods, name), f"all pods of {name} are gone", GONE_S)
    finally:
        Kubectl()("delete", "namespace", *names, "--wait=true", f"--timeout={GONE_S:.0f}s", timeout_s=GONE_S + 10)


def _uninstall(namespace: str) -> None:
    """Scenarios also start pods without Helm."""
    helm = ["helm", "--namespace", namespace]
    for release in run([*helm, "list", "--short"]).split():
        run([*helm, "uninstall", release, "--ignore-not-found"])
    Kubectl(namespace)("delete", WORKLOADS, "--all", "--ignore-not-found", "--wait=false")


def _no_pods(namespace: str) -> None:
    if pods := Kubectl(namespace)("get", "pods", "--output", "name").split():
        not_yet(" ".join(pods))
