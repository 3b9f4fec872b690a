"""Warns if ``[restore] at`` or ``at_version`` has no effect, because the cluster has data already."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.backup.lineage import Restored
from kvorum.config.moment import END, read_time_ms, show_time
from kvorum.statemachine.rows.layout import RESTORED_KEY

if TYPE_CHECKING:
    from kvorum.config.settings import Restore
    from kvorum.consensus.base.standing import Standing
    from kvorum.kubernetes.events import Events
    from kvorum.storage.staging import StagedStores

POLL_S: Final = 0.5

log = structlog.get_logger("kvorum.app")


def warn_if_ignored(restore: Restore, standing: Standing, stores: StagedStores, events: Events | None) -> None:
    """Look once the node has data: its own, that of a peer, or that of a restore."""
    if standing.stopping or (restore.at in {None, END} and restore.at_version is None):
        return
    if standing.cluster_id is None or not standing.applied_index:
        asyncio.get_running_loop().call_later(POLL_S, warn_if_ignored, restore, standing, stores, events)
    elif text := _warning(restore, Restored.decode(stores.engine.get(RESTORED_KEY), standing.cluster_id)):
        log.warning(text)
        if events is not None:
            events.add("RestoreIgnored", text, warning=True)


def _warning(restore: Restore, restored: Restored | None) -> str | None:
    """None if the cluster was restored to the moment that is asked for."""
    if restore.at is not None:
        asked = f"restore.at ({restore.at})"
        is_met = restored is not None and restored.replayed_to == show_time(read_time_ms(restore.at))
    else:
        asked = f"restore.at_version ({restore.at_version})"
        is_met = restored is not None and restored.from_index == restore.at_version
    if is_met:
        return None
    earlier = f", from an earlier restore to version {restored.from_index}" if restored else ""
    return (
        f"{asked} is ignored, and nothing is restored: the cluster has data already{earlier}. To go back to that "
        "moment, stop all nodes and move their data away; on Kubernetes, delete the release's volume claims "
        "(docs/operations/recover.md#restore-to-a-moment). To keep the data, remove the setting"
    )
