"""A node's sickness in words, the same for ``kvorum status``, the console and Kubernetes Events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.errors import REBUILD
from kvorum.core.status import Sickness

if TYPE_CHECKING:
    from kvorum.config.pod import Pod

_DAMAGE_RUNBOOK: Final = "docs/operations/runbooks.md#kvorumnodedamaged"

CAUSES: Final = {
    Sickness.DISK: "its disk is slow or hangs",
    Sickness.FULL: "its disk is full",
    Sickness.STORE: "its store reads or writes slowly",
    Sickness.CPU: "it gets too little CPU time",
    Sickness.NETWORK: "its network links are slow or cut",
    Sickness.DAMAGED: "its data is damaged",
}


def describe_sickness(node: str, sickness: str, *, aside: bool, lacks_inodes: bool = False) -> str:
    """Two sentences: what ``node`` suffers from, and whether it has stepped aside."""
    cause = CAUSES.get(sickness, "the cause is one that only a later release knows")
    if sickness == Sickness.FULL and lacks_inodes:
        cause = "its disk has no inodes left"
    effect = "It has stepped aside, and the other nodes do its work" if aside else "It has not stepped aside"
    return f"{node} is sick ({sickness}): {cause}. {effect}."


def describe_difference(groups: list[list[int]]) -> str:
    """What a scan has found. The nodes of each group agree with each other."""
    names = [f"{'nodes' if len(group) > 1 else 'node'} {', '.join(map(str, group))}" for group in groups]
    runbook = "docs/operations/runbooks.md#kvorumreplicasdiffer"
    also = ", which also differ from each other" if names[2:] else ""
    return f"the data of {names[0]} differs from that of {' and of '.join(names[1:])}{also}. See {runbook}"


def advise_on_damage(pod: Pod | None, node_id: int) -> str:
    """What to do about a damaged node that runs. ``pod`` is any pod of its StatefulSet, or None outside Kubernetes."""
    command = f"kvorum member rebuild {node_id}"
    if pod is not None:
        command = f"kubectl -n {pod.namespace} exec {pod.name_of(node_id)} -c kvorum -- {command}"
    return f"run `{command}`. If the command refuses, it says what to do instead. See {_DAMAGE_RUNBOOK}"


def advise_for_place(text: str, pod: Pod | None, node_id: int) -> str:
    """The storage's errors advise to move the data directory away, which nobody can do in a pod that does not run."""
    return text if pod is None else text.replace(REBUILD, advise_on_fatal_damage(pod, node_id))


def advise_on_fatal_damage(pod: Pod | None, node_id: int) -> str:
    """The same for a node that the damage has ended, or keeps from starting."""
    if pod is None:
        return REBUILD
    name, delete = pod.name_of(node_id), f"kubectl -n {pod.namespace} delete"
    commands = f"{delete} pvc data-{name} --wait=false && {delete} pod {name}"
    condition = "if the other pods are a healthy majority"
    otherwise = "Otherwise delete nothing, and see docs/operations/recover.md"
    return f"{condition}, replace its volume with `{commands}`. {otherwise}"
