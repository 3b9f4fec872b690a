"""Replay one seed with every log line and every operation: ``PYTHONPATH=service python -m kvorum_sim SEED``."""

from __future__ import annotations

import argparse
import sys
from typing import TYPE_CHECKING

from kvorum.core.algorithms import DEFAULT
from kvorum_sim import births, nemesis, sick_nodes
from kvorum_sim.cache import story as cache_story
from kvorum_sim.copies import story as copies_story
from kvorum_sim.cores.world import MACHINES
from kvorum_sim.programs import story
from kvorum_sim.scenario import Scenario, play_out
from kvorum_sim.space import story as space_story
from kvorum_sim.witnesses import story as witness_story
from kvorum_sim.world import World

if TYPE_CHECKING:
    from kvorum_sim.linearizability import Operation
    from kvorum_sim.process import Process


def _print(line: str) -> None:
    sys.stdout.write(line + "\n")


class _PrintingWorld(World):
    """A world that prints what happens."""

    def said(self, process: Process, event: str, fields: dict[str, object]) -> None:
        _print(f"{self.now() - self.loop.start:10.6f}  {process!r}: {event} {fields}")
        super().said(process, event, fields)

    def note(self, operation: Operation) -> Operation:
        _print(f"{self.now() - self.loop.start:10.6f}  {operation}")
        return super().note(operation)

    def remark(self, text: str) -> None:
        _print(f"{self.now() - self.loop.start:10.6f}  {text}")
        super().remark(text)

    def crash(self, node_id: int, *, power: bool = False) -> None:
        _print(f"{self.now() - self.loop.start:10.6f}  crash of node {node_id}{', its power stays' if power else ''}")
        super().crash(node_id, power=power)


def main(arguments: list[str]) -> None:
    """Replay what the arguments name."""
    parser = argparse.ArgumentParser(prog="python -m kvorum_sim", description="Replay one seed and print everything.")
    parser.add_argument("seed", type=int)
    parser.add_argument(
        "--kind",
        action="append",
        choices=sorted(
            (
                *births.KINDS,
                *nemesis.ALL_KINDS,
                *story.KINDS,
                *sick_nodes.KINDS,
                *cache_story.KINDS,
                *witness_story.KINDS,
                *copies_story.KINDS,
                space_story.KIND,
            )
        ),
        help="instead of the seed's own mix",
    )
    parser.add_argument("--edge", action=argparse.BooleanOptionalAction, help="whether clients use kvorum_client")
    parser.add_argument("--algorithm", choices=sorted(MACHINES), default=DEFAULT, help="of all nodes")
    parser.add_argument("--short", action="store_true", help="a third of the faults, as in the tests")
    taken = parser.parse_args(arguments)
    kinds = tuple(taken.kind) if taken.kind else None
    options = {"edge": taken.edge, "algorithm": taken.algorithm, "short": taken.short}
    _print(f"{Scenario.drawn(taken.seed, kinds, **options)}")
    world, reason = play_out(taken.seed, kinds, _PrintingWorld, **options)
    verdict = f"inconclusive: {reason}" if reason else "clean"
    _print(f"{verdict}: {dict(world.outcomes)}, {world.crashes} crashes, {world.elections} elections")
    _print(f"faults: {dict(world.faults)}")
    _print(f"probes: {dict(world.probes)}")
    _print(f"refused: {dict(world.refusals)}")
    _print(f"trace {world.loop.trace_hash()}, {world.loop.steps} steps, {world.now() - world.loop.start:.3f} s")


if __name__ == "__main__":
    main(sys.argv[1:])
