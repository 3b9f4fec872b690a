"""
Compare this checkout with an earlier commit: three nodes of each, under the same load in alternation.

    make against OPTIONS="HEAD~1 --only put,get --connections 1,64 --rounds 9 --seconds 3"

Both run with the packages that are installed here. The command fails if this checkout is slower than noise explains.
"""

import itertools
import subprocess
from pathlib import Path
from typing import Final

from bench.clusters import Kvorum
from bench.load.comparison import WORKS, Comparison, add_load_options, show_memory
from bench.machine import ROOT
from bench.runner import Harness, Parser
from kvorum.testing import Certificates

PACKAGES: Final = ("service", "client")


def add_options(parser: Parser) -> None:
    """The commit, and the load."""
    parser.add_argument("commit")
    add_load_options(parser)
    parser.numbers("--watchers", [], "measure watches, with so many of them: 1,100,1000")
    parser.flag("--tls", "encrypt all connections, also between the nodes")


def unpack(commit: str, folder: Path) -> str:
    """Put a commit's packages into the folder; returns the PYTHONPATH that runs them."""
    archive = subprocess.check_output(["git", "archive", commit, *PACKAGES], cwd=ROOT)
    subprocess.run(["tar", "--extract"], cwd=folder, input=archive, check=True)
    return ":".join(str(folder / name) for name in PACKAGES)


def run(harness: Harness) -> None:
    """Unpack the commit, and measure every cell."""
    options = harness.options
    certificates = Certificates(harness.folder) if options.tls else None
    earlier = Kvorum(harness.folder, certificates=certificates, name="earlier")
    path = unpack(options.commit, earlier.folder)
    for node in earlier.nodes:
        node.environment["PYTHONPATH"] = path
    clusters = harness.enter(Kvorum(harness.folder, certificates=certificates)), harness.enter(earlier)
    comparison = Comparison(harness, *clusters)
    works = options.only or (() if options.watchers else WORKS)
    for work, connections in itertools.product(works, options.connections):
        comparison.cell(work, connections)
    for paced, watchers in itertools.product((True, False), options.watchers):
        comparison.watch(watchers, paced=paced)
    show_memory(harness, clusters)
