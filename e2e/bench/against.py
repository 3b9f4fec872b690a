"""
Compare this checkout with an earlier commit: three nodes of each, under the same load in alternation.

    python -m bench against HEAD~1 --only put,get --connections 1,64 --rounds 9 --seconds 3

Both run with the packages that are installed here.
"""

import itertools
import subprocess
from typing import Final

from bench.clusters import Kvorum
from bench.machine import ROOT
from bench.runner import Harness, Parser
from bench.throughput import WORKS, Comparison, add_load_options, show_memory

PACKAGES: Final = ("service", "client")


def add_options(parser: Parser) -> None:
    """The commit, and the load."""
    parser.add_argument("commit")
    add_load_options(parser)


def run(harness: Harness) -> None:
    """Unpack the commit, and measure every cell."""
    options, earlier = harness.options, Kvorum(harness.folder, name="earlier")
    archive = subprocess.check_output(["git", "archive", options.commit, *PACKAGES], cwd=ROOT)
    subprocess.run(["tar", "--extract"], cwd=earlier.folder, input=archive, check=True)
    for node in earlier.nodes:
        node.environment["PYTHONPATH"] = ":".join(str(earlier.folder / name) for name in PACKAGES)
    clusters = harness.enter(Kvorum(harness.folder)), harness.enter(earlier)
    comparison = Comparison(harness, *clusters)
    for work, connections in itertools.product(options.only or WORKS, options.connections):
        comparison.cell(work, connections)
    show_memory(harness, clusters)
