"""The one private module of the client that tasks, recipes and back ends may use. No release promises its names."""

from __future__ import annotations

from kvorum_client._base.outage import PAUSE_S, PAUSE_S_MAX, Outage, outlasted
from kvorum_client._former import keep_former_paths

__all__ = ["PAUSE_S", "PAUSE_S_MAX", "Outage", "keep_former_paths", "outlasted"]
