"""A node's sickness in words, the same for ``kvorum status``, the console and Kubernetes Events."""

from __future__ import annotations

from typing import Final

from kvorum.core.status import Sickness

CAUSES: Final = {
    Sickness.DISK: "its disk is slow or hangs",
    Sickness.FULL: "its disk is full",
    Sickness.STORE: "its store reads or writes slowly",
    Sickness.CPU: "it gets too little CPU time",
    Sickness.NETWORK: "its network links are slow or cut",
}


def describe_sickness(node: str, sickness: str, *, aside: bool) -> str:
    """Two sentences: what ``node`` suffers from, and whether it has stepped aside."""
    cause = CAUSES.get(sickness, "the cause is one that only a later release knows")
    effect = "It has stepped aside, and the other nodes do its work" if aside else "It has not stepped aside"
    return f"{node} is sick ({sickness}): {cause}. {effect}."
