"""Events that say why a node takes no part in its cluster, in the words of ``kvorum status``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvorum.observe.obstacles import reasons

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.config.pod import Pod
    from kvorum.kubernetes.events import Events

LASTING_S: Final = 30.0
"""A wait gets an Event after this time. An installation and a scale-down pass through shorter waits."""


class WaitEvents:
    """Each node reports its own waits, because the cluster may have no leader."""

    def __init__(self, pod: Pod, events: Events) -> None:
        self._name = f"pod {pod.name}"
        self._events = events
        self._since: dict[str, float] = {}

    def look(self, page: Mapping[str, Any], now: float) -> None:
        """Queue an Event for each wait that has lasted. ``page`` has the node's waits as ``/status`` names them."""
        self._since = {text: self._since.get(text, now) for text in reasons(self._name, page)}
        for text, since in self._since.items():
            if now - since >= LASTING_S:
                self._events.add("NodeWaits", text, warning=True)
