"""
Follows the object of a node's own pod: whether the object is gone, and when the pod must end. Pure.

``kubectl delete pod --force`` removes the object at once, but the kubelet leaves the process its grace period. The
successor then starts beside a process that still holds the data directory.
"""

from __future__ import annotations

from datetime import UTC, datetime
from math import inf
from typing import TYPE_CHECKING, Final

from kvorum.kubernetes.client import _TokenRefused

if TYPE_CHECKING:
    from kvorum.kubernetes._turns import PodState

REFUSALS_MIN: Final = 4
"""A token counts as ended after so many refusals in a row. An API server in trouble can refuse a good token too."""


class OwnPod:
    """What the API server's answers have shown. An API server that is away, or forbids a call, shows nothing."""

    def __init__(self) -> None:
        self.uid: str | None = None
        """As first read. A successor has the same name and another uid."""
        self._is_deleted = False
        self._refusals = 0
        self._ends_at = inf

    def note_state(self, state: PodState) -> None:
        """Take in what was read under this pod's name."""
        if self.uid is None:
            self.uid = state.uid
        self._is_deleted = state.uid != self.uid
        if state.killed_at is not None:
            self.end_by(state.killed_at)

    def note_answer(self, answer: object) -> None:
        """A pod's token ends with the pod's object, so a refused token may be the only sign of the deletion."""
        self._refusals = self._refusals + 1 if isinstance(answer, _TokenRefused) else 0

    def end_by(self, unix_time: float) -> None:
        """Set a deadline. The earliest deadline counts."""
        self._ends_at = min(self._ends_at, unix_time)

    @property
    def is_gone(self) -> bool:
        """Whether the object was removed or replaced."""
        return self._is_deleted or self._refusals >= REFUSALS_MIN

    def time_left_s(self, unix_time: float) -> float:
        """Infinite unless the pod is stopping."""
        return self._ends_at - unix_time

    @property
    def deadline(self) -> str | None:
        """Written as Kubernetes writes times; None unless the pod is stopping."""
        if self._ends_at == inf:
            return None
        return datetime.fromtimestamp(self._ends_at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
