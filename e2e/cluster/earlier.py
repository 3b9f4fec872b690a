"""The previous release, from the history of the repository."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.commands import run
from cluster.release import ROOT

if TYPE_CHECKING:
    from pathlib import Path

COMMIT: Final = "bca8837"
"""That of 0.14.0."""
CLUSTER_VERSION: Final = 11


def unpack(folder: Path, *parts: str) -> Path:
    """Write its files below a folder, all or some, and return their root."""
    tree, archive = folder / COMMIT, folder / f"{COMMIT}.tar"
    tree.mkdir()
    run(["git", "archive", "--output", str(archive), COMMIT, *parts], directory=ROOT)
    run(["tar", "-xf", str(archive)], directory=tree)
    return tree
