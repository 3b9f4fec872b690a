"""The earlier releases, from the history of the repository."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.commands import run
from cluster.release import ROOT

if TYPE_CHECKING:
    from pathlib import Path

COMMITS: Final = {
    "0.1.0": "6885195",
    "0.2.0": "fff783d",
    "0.3.0": "c43a298",
    "0.4.0": "95b1a68",
    "0.5.0": "5649c85",
    "0.6.0": "6c1f05f",
    "0.7.0": "a1b5df2",
    "0.8.0": "4256482",
    "0.9.0": "01061f4",
    "0.10.0": "0be07fa",
    "0.11.0": "0dc4918",
    "0.12.0": "970520f",
}


def unpack(version: str, folder: Path, *parts: str) -> Path:
    """Write the files of a release below a folder, all or some, and return their root."""
    tree, archive = folder / version, folder / f"{version}.tar"
    tree.mkdir()
    run(["git", "archive", "--output", str(archive), COMMITS[version], *parts], directory=ROOT)
    run(["tar", "-xf", str(archive)], directory=tree)
    return tree
