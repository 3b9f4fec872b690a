"""
Words the commands of a way out, so that they work as they are printed.

Without a token, a node takes changes and gives backups only to its own machine. So a command runs where the node does,
and a backup leaves a pod through a pipe: the pod has no room for it.
"""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import REBUILD
from kvorum_idl.endpoints import HTTP_PORT_DISTANCE, join_endpoint, split_endpoint

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.config.pod import Pod
    from kvorum.config.settings import Settings

RUNBOOKS: Final = "docs/operations/runbooks.md"


def runbook_of(alert: str) -> str:
    """Where the manual says more."""
    return f"{RUNBOOKS}#{alert.lower()}"


@dataclass(frozen=True, slots=True)
class Options:
    """What a command needs outside Kubernetes beside a node's endpoint. A pod has all that in its environment."""

    tls: tuple[str, ...] | None = None
    """Such as ``--ca-file`` and its value. Empty for TLS with the system's CAs, and None without TLS."""
    http_endpoints: Mapping[int, str] = field(default_factory=dict)
    """By node, if the HTTP ports are not the usual ones."""

    @classmethod
    def of_node(cls, settings: Settings) -> Options:
        """For the advice that a node gives. The command may run in any directory of its machine."""
        ca_file = settings.tls.ca_file
        tls = ("--ca-file", str(Path(ca_file).absolute())) if ca_file else ()
        host, port = split_endpoint(settings.advertise_endpoint)
        http_port, usual_port = settings.http_port, port - HTTP_PORT_DISTANCE
        https = {settings.node_id: join_endpoint(host, http_port)} if http_port and http_port != usual_port else {}
        return cls(tls if settings.tls.required else None, https)


@dataclass(frozen=True, slots=True)
class Site:
    """Where the nodes run."""

    endpoints: Mapping[int, str] = field(default_factory=dict)
    statefulset: str = ""
    """Empty outside Kubernetes."""
    namespace: str = ""
    options: Options = field(default_factory=Options)

    def pod(self, node_id: int) -> str:
        """The name of a node's pod."""
        return f"{self.statefulset}-{node_id}"

    def name(self, node_id: int) -> str:
        """A node in a sentence."""
        if self.statefulset:
            return f"node {node_id} (pod {self.pod(node_id)})"
        return f"node {node_id} at {self.endpoints[node_id]}" if node_id in self.endpoints else f"node {node_id}"

    def kubectl(self, *words: str) -> str:
        """A command in the namespace of the pods."""
        return shlex.join(["kubectl", *(("-n", self.namespace) if self.namespace else ()), *words])

    def run(self, node_id: int, *words: str) -> str:
        """The advice to run ``kvorum`` with these words at a node."""
        return self._run(node_id, self._command(node_id, *words))

    def rebuild(self, node_id: int) -> str:
        """The advice to rebuild a node."""
        return self.run(node_id, "member", "rebuild", str(node_id))

    def save_and_rebuild(self, node_id: int) -> str:
        """The same for a node that may hold the only right copy: the rebuild begins only after a good backup."""
        rebuild = self._command(node_id, "member", "rebuild", str(node_id))
        return self._run(node_id, f"{self._save(node_id)} && {rebuild}")

    def save(self, node_id: int) -> str:
        """The advice to save the data that this very node has."""
        return self._run(node_id, self._save(node_id))

    def _save(self, node_id: int) -> str:
        file = f"node-{node_id}.snapshot"
        if self.statefulset:  # the shell must not overwrite the backup if the line is run again after the rebuild
            return f"(set -C; {self._command(node_id, 'snapshot', 'save', '-')} > {file})"
        return self._command(node_id, "snapshot", "save", file)

    def _command(self, node_id: int, *words: str) -> str:
        if self.statefulset:
            return self.kubectl("exec", self.pod(node_id), "-c", "kvorum", "--", "kvorum", *words)
        line = ["kvorum", *(self.options.tls or ()), *words]
        if endpoint := self.endpoints.get(node_id):
            # Without a file to name, only a URL can ask for TLS.
            line += ["--url", f"kvorums://{endpoint}"] if self.options.tls == () else ["--endpoints", endpoint]
        if http := self.options.http_endpoints.get(node_id):
            line += ["--http-endpoints", http]
        return shlex.join(line)

    def _run(self, node_id: int, line: str) -> str:
        return f"run `{line}`" + ("" if self.statefulset else f" on the machine of node {node_id}")


def advise_on_damage(settings: Settings) -> str:
    """What a damaged node that runs says in its log and its errors."""
    pod, node_id = settings.pod, settings.node_id
    if pod is None:
        site = Site({node_id: settings.advertise_endpoint}, options=Options.of_node(settings))
    else:
        site = Site({}, pod.statefulset, pod.namespace)
    runbook = runbook_of("KvorumNodeDamaged")
    return f"{site.rebuild(node_id)}. If the command refuses, it says what to do instead. See {runbook}"


def advise_for_place(text: str, pod: Pod | None, node_id: int) -> str:
    """The storage's errors advise to move the data directory away, which nobody can do in a pod that does not run."""
    return text if pod is None else text.replace(REBUILD, advise_on_fatal_damage(pod, node_id))


def advise_on_fatal_damage(pod: Pod | None, node_id: int) -> str:
    """What to do about a node that the damage has ended, or keeps from starting."""
    if pod is None:
        return REBUILD
    name, delete = pod.name_of(node_id), f"kubectl -n {pod.namespace} delete"
    commands = f"{delete} pvc data-{name} --wait=false && {delete} pod {name}"
    condition = "if the other pods are a healthy majority"
    otherwise = "Otherwise delete nothing, and see docs/operations/recover.md"
    return f"{condition}, replace its volume with `{commands}`. {otherwise}"
