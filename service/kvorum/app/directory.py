"""Opens the data directory of a node, or refuses one that must not be used."""

from __future__ import annotations

from typing import TYPE_CHECKING

import structlog

from kvorum.core.errors import StartupError
from kvorum.storage.data_directory import DataDirectory

if TYPE_CHECKING:
    from pathlib import Path

    from kvorum.config.settings import Settings

log = structlog.get_logger("kvorum.app")


def open_directory(settings: Settings) -> DataDirectory:
    """
    Open the data directory of a node.

    A directory that the cluster has removed is never used again. In Kubernetes this happens when a pod was scaled away
    and comes back on the same volume: the old directory is set aside, and the pod joins with an empty one. The old one
    is deleted once the pod is a voter again.

    Raises:
        StartupError: It cannot be used; the text says what to do.
    """
    directory = DataDirectory.open(settings.data_directory)
    if not directory.removed:
        return directory
    if settings.pod is not None:
        aside = directory.set_aside()
        log.warning(
            "the cluster had removed this data directory: it is set aside, the pod joins anew", aside=str(aside)
        )
        return DataDirectory.open(settings.data_directory)
    directory.close()
    raise removed(settings.data_directory)


def removed(path: Path) -> StartupError:
    """Why a node does not start on a directory that the cluster has removed."""
    return StartupError(
        f"the cluster has removed the data directory {path}, which may hold no seat again. To let "
        "the node join anew, remove the directory and start it; if kvorum member list does not show the node any more, "
        "add it first (kvorum member add)"
    )
