"""
Compare this checkout with an earlier commit: three nodes of each, under the same load in alternation.

After the commit it takes the options of `bench.py`::

    .venv/bin/python e2e/bench/against.py HEAD~1 --only put,get --connections 1,64 --rounds 9 --seconds 3

Both run with the packages that are installed here.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

from clusters import ClusterError, Kvorum
from generator import BenchError, Generator

from bench import Bench, pair_lines, parse_options

ROOT: Final = Path(__file__).parents[2]
PACKAGES: Final = ("service", "client")


class Earlier(Kvorum):
    """Nodes that run the source of a commit."""

    name = "earlier"

    def __init__(self, folder: Path, commit: str) -> None:
        """Unpack the commit; nothing runs before `start`."""
        super().__init__(folder)
        pack, unpack = ["git", "archive", commit, *PACKAGES], ["tar", "--extract"]
        archive = subprocess.run(pack, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
        subprocess.run(unpack, cwd=self.folder, input=archive, check=True)
        for node in self.nodes:
            node.environment["PYTHONPATH"] = ":".join(str(self.folder / name) for name in PACKAGES)


def main() -> int:
    """Run everything; 1 if something could not be carried out."""
    if not sys.argv[1:] or sys.argv[1].startswith("-"):
        print(__doc__, file=sys.stderr)
        return 2
    commit = sys.argv.pop(1)
    options = parse_options()
    try:
        with contextlib.ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir=options.dir)))
            earlier = stack.enter_context(Earlier(folder, commit))
            present = stack.enter_context(Kvorum(folder))
            bench = Bench(Generator(folder), [present, earlier], options)
            bench.preload()
            for work in options.only:
                for connections in options.connections:
                    row: dict[str, Any] = bench.cell(work, connections)
                    print(f"\n{work}, against {commit}")
                    print(pair_lines(row, (Kvorum.name, Earlier.name)), end="")
                    print(f"   p50 x {row['ratios']['p50_ms']:.2f}", flush=True)
            ours, theirs = max(present.resident_mib()), max(earlier.resident_mib())
            print(f"\nlargest node: kvorum {ours:.0f} MiB   earlier {theirs:.0f} MiB   x {ours / theirs:.2f}")
    except (BenchError, ClusterError, subprocess.CalledProcessError) as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
