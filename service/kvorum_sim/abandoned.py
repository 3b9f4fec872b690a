"""
Checks writes that their client gave up, after a timeout or by a cancel.

Such a write takes effect before the same client's next write or linearizable read that succeeds, or never. A write
that is still awaited is not excluded. Each write has a key of its own, so the log says whether and when it took effect.
"""

from __future__ import annotations

import itertools
import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

from kvorum_sim.linearizability import Outcome
from kvorum_sim.probes import Probe

if TYPE_CHECKING:
    from collections import Counter

    from kvorum.core.ids import Index
    from kvorum_sim.model import Reference


@dataclass(slots=True)
class Step:
    """One call of a client. `begun` and `ended` give the order of events, which equal times would not."""

    key: bytes
    is_write: bool
    begun: int
    ended: float = math.inf
    outcome: str = Outcome.UNKNOWN
    """Unknown for a write that was given up."""
    found: bool = False
    """Whether a read found the key."""

    def __str__(self) -> str:
        return f"the {'write' if self.is_write else 'read'} of {self.key!r} ({self.outcome})"


class Ledger:
    """The calls of all clients that give writes up."""

    def __init__(self) -> None:
        self.clients: list[list[Step]] = []
        self.moment = itertools.count().__next__

    def judge(self, reference: Reference, probes: Counter[str]) -> str | None:
        """Say which promise was broken; None if all were kept."""
        probes[Probe.GIVEN_UP_EXCLUDED] += reference.excluded
        for steps in self.clients:
            versions = {step.key: _version(reference, step.key) for step in steps}
            for write in (step for step in steps if step.is_write):
                if write.outcome == Outcome.UNKNOWN:
                    probes[Probe.GIVEN_UP_APPLIED if versions[write.key] else Probe.GIVEN_UP_LOST] += 1
                if wrong := _fault(write, steps, versions):
                    return wrong
        return None


def _version(reference: Reference, key: bytes) -> Index:
    """The version at which a key was written; 0 if it never was."""
    return next((version for version, _, _ in reference.changes(key, key + b"\x00", 0, 2**64)), 0)


def _fault(write: Step, steps: list[Step], versions: dict[bytes, Index]) -> str | None:
    version = versions[write.key]
    if write.outcome == Outcome.UNKNOWN:
        later = _overtaker(write, steps, versions)
        return None if later is None else f"{write} was given up, and took effect at version {version}, after {later}"
    if bool(version) != (write.outcome == Outcome.OK):
        return f"{write} was awaited, but in the log it has {'an' if version else 'no'} effect"
    return None


def _overtaker(write: Step, steps: list[Step], versions: dict[bytes, Index]) -> Step | None:
    """A call that began after a write was given up, and succeeded before that write took effect."""
    version = versions[write.key]
    for later in steps:
        if version and later.begun > write.ended and later.outcome == Outcome.OK:
            is_earlier = 0 < versions[later.key] < version
            if is_earlier if later.is_write else (later.key == write.key and not later.found):
                return later
    return None
