"""
Sends Events for ``kubectl describe``: one for each change of the members or of their health.

Best effort: their number is limited, repetitions are left out, and nothing waits for them.
"""

from __future__ import annotations

from collections import deque
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from kvorum.kubernetes.client import Failure

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.config.pod import Pod
    from kvorum.kubernetes.api import KubernetesApi

EVENTS_MAX: Final = 30
PERIOD_S: Final = 600.0
"""At most so many Events in so many seconds, none of them twice, to spare the API server."""


class Events:
    """Collects Events; `send` sends them one by one."""

    def __init__(self, pod: Pod, clock: Callable[[], float]) -> None:
        """
        Nothing is sent yet.

        Args:
            pod: The pod that sends them; they are about its StatefulSet.
            clock: Monotonic seconds.
        """
        self._pod = pod
        self._clock = clock
        self._waiting: deque[tuple[str, str, bool, datetime]] = deque(maxlen=EVENTS_MAX)
        self._told: dict[tuple[str, str], float] = {}

    def add(self, reason: str, text: str, *, warning: bool = False) -> None:
        """Queue an Event, unless the same one or too many others were sent recently."""
        now = self._clock()
        self._told = {known: at for known, at in self._told.items() if now - at < PERIOD_S}
        if (reason, text) not in self._told and len(self._told) < EVENTS_MAX:
            self._told[reason, text] = now
            self._waiting.append((reason, text, warning, datetime.now(UTC)))

    async def send(self, api: KubernetesApi, uid: str) -> None:
        """Send the next Event; one that cannot be sent is dropped."""
        if not self._waiting or not uid:
            return
        reason, text, warning, at = self._waiting.popleft()
        if isinstance(await api.emit_event(self._event(uid, reason, text, at, warning=warning)), Failure):
            # It may be queued again, for when the API server works again.
            self._told.pop((reason, text), None)

    def _event(self, uid: str, reason: str, text: str, at: datetime, *, warning: bool) -> dict[str, Any]:
        pod, timestamp = self._pod, at.strftime("%Y-%m-%dT%H:%M:%SZ")
        involved = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": pod.statefulset, "uid": uid}
        return {
            "metadata": {"generateName": f"{pod.name}.", "namespace": pod.namespace},
            "involvedObject": {**involved, "namespace": pod.namespace},
            "reason": reason,
            "message": text[:1024],
            "type": "Warning" if warning else "Normal",
            "firstTimestamp": timestamp,
            "lastTimestamp": timestamp,
            "count": 1,
            "source": {"component": "kvorum", "host": pod.name},
            "reportingComponent": "kvorum",
            "reportingInstance": pod.name,
        }
