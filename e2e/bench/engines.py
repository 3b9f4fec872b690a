"""
Compare every consensus algorithm and storage engine with the default ones.

Each runs `kvorum demo`, which kills the leader under writes and counts what is lost, and then a load in alternation
with the default.
"""

import asyncio
import importlib
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from rich.console import Console

from bench.clusters import Kvorum
from bench.runner import Harness
from bench.throughput import Comparison, add_load_options
from kvorum.cli.demo import Demo, DemoFailedError
from kvorum.core import algorithms, engines
from kvorum.testing import LocalCluster

HEAD: Final = "| engine | acknowledged writes lost | data equal on all nodes | writes | reads |\n|---|---|---|---|---|"
DEMO_WRITES: Final = 1000

add_options = add_load_options


@dataclass(frozen=True, slots=True)
class Variant:
    """A cluster with one part that is not the default one."""

    name: str
    settings: str
    module: str


def variants() -> list[Variant]:
    """The default first, then everything else that the product lists."""
    found = [Variant(f"{algorithms.DEFAULT}, {engines.DEFAULT}", "", "kvorum")]
    for name, algorithm in algorithms.ALGORITHMS.items():
        if name != algorithms.DEFAULT:
            found.append(Variant(name, f'[consensus]\nalgorithm = "{name}"\n', algorithm.module))
    for name, module in engines.ENGINES.items():
        if name != engines.DEFAULT:
            found.append(Variant(name, f'engine = "{name}"\n', module))
    return found


def demonstrate(folder: Path, variant: Variant) -> tuple[str, str]:
    """How many acknowledged writes a killed leader cost, and whether all nodes hold the same data afterwards."""
    cluster = LocalCluster(folder / f"demo {variant.name}", settings=variant.settings)
    try:
        findings = asyncio.run(Demo(cluster, Console(file=sys.stderr), writes=DEMO_WRITES, writers=32).run())
    except DemoFailedError as failure:
        return f"unknown: {failure}", "unknown"
    finally:
        cluster.stop()
    equal = findings.verdict is not None and findings.verdict.equal is True
    return f"{max(findings.lost.values(), default=0):,} of {len(findings.acknowledged):,}", "yes" if equal else "**no**"


def run(harness: Harness) -> None:
    """Print a row for each variant that is installed; its speeds are shares of the default's."""
    folder, (default, *others) = harness.folder, variants()
    usual = harness.enter(Kvorum(folder, name=default.name))
    rows = harness.figures["table"] = [[f"`{default.name}`", *demonstrate(folder, default), "1", "1"]]
    for variant in others:
        try:
            importlib.import_module(variant.module)
        except ImportError as error:
            print(f"{variant.name} is left out: {error}", flush=True)
            continue
        rows.append([f"`{variant.name}`", *demonstrate(folder, variant)])
        with Kvorum(folder, variant.settings, name=variant.name) as nodes:
            comparison = Comparison(harness, nodes, usual)
            for work in ("put", "get"):
                rows[-1].append(f"{comparison.cell(work, harness.options.connections[0])['rate_per_s']:.2f}")
    print("", HEAD, *(f"| {' | '.join(row)} |" for row in rows), sep="\n")
