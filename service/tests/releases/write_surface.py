"""Pins what a release adds to the public surface: cd service; python -m tests.releases.write_surface RELEASE."""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
from pathlib import Path

from tests.releases.released import EARLIER, FIXTURES, TODAY, Release, output
from tests.support.harness import Cluster

RELEASES = (*EARLIER, TODAY)


def pinned(release: Release) -> dict[str, str]:
    """The facts in the file of one release."""
    lines = (FIXTURES / release.name / "surface.txt").read_text().splitlines()
    return {name: fact.strip() for name, _, fact in (line.partition(" =") for line in lines)}


async def surface_of(release: Release, folder: Path, names=()) -> dict[str, str]:
    """What a release and three of its nodes offer; it is also asked for the Python names among ``names``."""
    cluster = Cluster(folder, 3)
    for node in cluster.nodes:
        node.program = release.program
    try:
        await cluster.serve()
        await cluster.all_vote()
        python = [name.removeprefix("python ") for name in names if name.startswith("python ")]
        return json.loads(output(release.script("surface.py", release.tree, cluster.config, *python)))
    finally:
        cluster.end()


def main(name: str) -> None:
    (release,) = (release for release in RELEASES if release.name == name)
    before = {name: fact for each in RELEASES[: RELEASES.index(release)] for name, fact in pinned(each).items()}
    with tempfile.TemporaryDirectory() as folder:
        found = asyncio.run(surface_of(release, Path(folder), before))
    lines = [f"{name} = {fact}".strip() for name, fact in sorted(found.items()) if before.get(name) != fact]
    (FIXTURES / name).mkdir(exist_ok=True)
    (FIXTURES / name / "surface.txt").write_text("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    main(*sys.argv[1:])
