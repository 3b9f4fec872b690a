"""
Compare every consensus algorithm and storage engine with the default ones.

Each runs `kvorum demo`, which kills the leader under writes and counts what is lost, and then a load in alternation
with the default. It takes the options of `bench.py`::

    .venv/bin/python e2e/bench/engines.py --connections 64 --rounds 9 --seconds 3
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import os
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from clusters import ClusterError, Kvorum
from generator import BenchError, Generator
from rich.console import Console

from bench import Bench, pair_lines, parse_options
from kvorum.cli.demo import Demo, DemoFailedError
from kvorum.core import algorithms, engines
from kvorum.testing import LocalCluster

HEAD: Final = "| engine | acknowledged writes lost | data equal on all nodes | writes | reads |\n|---|---|---|---|---|"
DEMO_WRITES: Final = 1000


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


class Nodes(Kvorum):
    """Three nodes of a variant."""

    def __init__(self, folder: Path, variant: Variant) -> None:
        """Nothing runs before `start`."""
        self.name = variant.name
        super().__init__(folder, variant.settings)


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


def main() -> int:
    """Run everything; 1 if something could not be carried out."""
    options = parse_options()
    lines = [HEAD]
    try:
        with contextlib.ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir=options.dir)))
            default, *others = variants()
            usual = stack.enter_context(Nodes(folder, default))
            generator = Generator(folder)
            lines.append(_line(default.name, demonstrate(folder, default), ["1", "1"]))
            for variant in others:
                try:
                    importlib.import_module(variant.module)
                except ImportError as error:
                    print(f"{variant.name} is left out: {error}", flush=True)
                    continue
                outcome = demonstrate(folder, variant)
                with Nodes(folder, variant) as nodes:
                    speeds = _speeds(Bench(generator, [nodes, usual], options), options, (variant.name, default.name))
                lines.append(_line(variant.name, outcome, speeds))
    except (BenchError, ClusterError) as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    print("\n".join(lines))
    return 0


def _speeds(bench: Bench, options: Any, names: tuple[str, str]) -> list[str]:
    """Requests per second as a share of what the default reaches in alternation."""
    bench.preload()
    shares = []
    for name in ("put", "get"):
        row: dict[str, Any] = bench.cell(name, options.connections[0])
        print(f"{name}; {os.getloadavg()[0]:.1f} processes wanted to run on {os.cpu_count()} cores")
        print(pair_lines(row, names), flush=True)
        shares.append(f"{row['ratios']['rate_per_s']:.2f}")
    return shares


def _line(name: str, outcome: tuple[str, str], speeds: list[str]) -> str:
    return f"| {' | '.join((f'`{name}`', *outcome, *speeds))} |"


if __name__ == "__main__":
    sys.exit(main())
