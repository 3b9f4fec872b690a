"""Records what the previous release's user docs show: cd service; python -m tests.releases.write_surface."""

from __future__ import annotations

import asyncio
import json
import re
import tempfile
from pathlib import Path

from tests.releases.old_tests import unpack
from tests.releases.released import FIXTURES, PREVIOUS, Release, output
from tests.support.harness import Cluster

DOCUMENTED = FIXTURES / "documented.txt"
FOR_CONTRIBUTORS = re.compile(r"docs/(internals/|formats/|(architecture|design|glossary|publishing|testing)\.md)")
IN_API_REFERENCE = re.compile(
    r"kvorum\.(?!testing).*|kvorum_client\.((KvorumClient|Transaction|telemetry|toolkit\.Bridge)\b.*|toolkit\.[a-z_]+)"
)
DOTTED = re.compile(r"(?<![\w./-])kvorum(?:_client|_idl|_kombu|\.testing)(?:\.[A-Za-z]\w*)+")
IMPORT = re.compile(r"from (kvorum[\w.]*) import ([\w, ]+)")


def documented() -> dict[str, str]:
    """The recorded facts, by name."""
    lines = DOCUMENTED.read_text().splitlines()
    return {name: fact.strip() for name, _, fact in (line.partition(" =") for line in lines)}


def word_of(name: str) -> str:
    """What a page writes for the name of a fact: `--limit` for a flag, `clear` for a method."""
    if name.startswith("exit "):
        return name.split()[2].rstrip(",")
    return re.findall(r"[\w/-]+", re.sub(r"\.(__\w+__|N\b)", "", name))[-1]


def user_docs(release: Release, folder: Path) -> str:
    """The text of its pages, and of the examples among them."""
    unpack(release.commit, folder, "README.md", "docs", "helm/kvorum/README.md")
    files = [*folder.rglob("*.md"), *folder.glob("docs/*/**/*.py")]
    return "\n".join(file.read_text() for file in files if not FOR_CONTRIBUTORS.search(str(file)))


def is_shown(name: str, words: set[str], paths: set[str]) -> bool:
    """The IDL and the exit codes are documented as a whole. A module's name must be shown with its path."""
    kind, _, path = name.partition(" ")
    if kind in {"idl", "exit"} or (kind == "python" and IN_API_REFERENCE.fullmatch(path)):
        return True
    if kind == "python" and not re.match(r"kvorum\.testing|kvorum_client\.[A-Z]", path):
        return path in paths
    return word_of(name) in words


async def surface_of(release: Release, folder: Path, python_names: set[str]) -> dict[str, str]:
    """What a release and three of its nodes offer; it is also asked for ``python_names``."""
    cluster = Cluster(folder, 3)
    for node in cluster.nodes:
        node.program = release.program
    try:
        await cluster.serve()
        await cluster.all_vote()
        return json.loads(output(release.script("surface.py", release.tree, cluster.config, *python_names)))
    finally:
        cluster.end()


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        text = user_docs(PREVIOUS, Path(folder))
        paths = {f"{module}.{name.split()[0]}" for module, names in IMPORT.findall(text) for name in names.split(",")}
        paths |= {*DOTTED.findall(text)}
        found = asyncio.run(surface_of(PREVIOUS, Path(folder), paths))
    words = {*re.findall(r"\w+", text), *re.findall(r"--[\w-]+|[\w-]+", text), *re.findall(r"(?=(/[\w/-]*))", text)}
    lines = [f"{name} = {fact}".strip() for name, fact in sorted(found.items()) if is_shown(name, words, paths)]
    DOCUMENTED.write_text("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    main()
