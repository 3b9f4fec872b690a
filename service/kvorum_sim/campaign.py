"""
``make sim``: plays many seeds on all processor cores, prints a summary line and writes a JSON report.

Every third history has sick nodes. A seed that is a multiple of fifty runs twice, and must give exactly the same trace.
The run ends when enough histories are counted, or too many were not. It fails if a history failed, a trace differed,
too many histories were inconclusive, or a rare state was never reached.
"""

from __future__ import annotations

import argparse
import json
import math
import multiprocessing
import os
import subprocess
import sys
import time
from collections import Counter
from itertools import count, filterfalse, islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.algorithms import DEFAULT
from kvorum_sim.cache import story as cache_story
from kvorum_sim.copies import story as copies_story
from kvorum_sim.cores.world import MACHINES
from kvorum_sim.probes import FREQUENT, OF_CACHE, OF_COPIES, OF_WITNESSES, PROBES, missing
from kvorum_sim.scenario import Verdict, examine, is_seed_of_sick_nodes, totals

if TYPE_CHECKING:
    from collections.abc import Iterator

SEEDS: Final = 210
"""About ten minutes on two cores."""
TWICE_EVERY: Final = 50
"""One seed in this many runs twice."""
INCONCLUSIVE_MAX: Final = 0.05
"""Share of the histories that may be inconclusive; it is about a third of this."""
INCONCLUSIVE_FREE: Final = 10
"""So many may be in any case, or a short run would fail by chance."""
PROBES_FROM: Final = 1_400
"""A run with this many histories must have reached every probe; one with `SEEDS`, the frequent ones."""
PROGRESS_S: Final = 10.0
FAILURES_SHOWN: Final = 10

_PROBES_OF_SUBJECT: Final = {cache_story.ANY: OF_CACHE + OF_WITNESSES, copies_story.ANY: OF_COPIES}


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


class Campaign:
    """
    The results so far.

    Args:
        wanted: How many histories must count.
        algorithm: The consensus algorithm of all nodes.
        cache: Whether all histories are of the memory cache.
        copies: Whether all are of `kvorum_sim.copies`.
    """

    def __init__(self, wanted: int, algorithm: str = DEFAULT, *, cache: bool = False, copies: bool = False) -> None:
        self.subject = cache_story.ANY if cache else copies_story.ANY if copies else ""
        """The kind that all histories have, if any."""
        self.wanted = wanted
        self.algorithm = algorithm
        self.verdicts: list[Verdict] = []
        self.twice: dict[int, str] = {}
        self.differing: list[Verdict] = []
        self.repeated = 0
        self.started = time.monotonic()

    @property
    def counted(self) -> int:
        """Number of histories that count."""
        return sum(verdict.verdict == "counted" for verdict in self.verdicts)

    @property
    def spare(self) -> float:
        """How many histories may be inconclusive."""
        return max(INCONCLUSIVE_FREE, INCONCLUSIVE_MAX * self.wanted)

    @property
    def is_over(self) -> bool:
        """Whether enough histories count, or so many don't that the run has failed."""
        return self.counted >= self.wanted or len(self.verdicts) - self.counted > self.spare

    @property
    def minutes(self) -> float:
        """Minutes since the start."""
        return (time.monotonic() - self.started) / 60

    def take(self, verdict: Verdict) -> None:
        """Add the result of one history."""
        known = self.twice.get(verdict.seed)
        if known is not None:
            self.repeated += 1
            if known != verdict.trace:
                self.differing.append(verdict)
                _say(f"NOT REPEATABLE: seed {verdict.seed} gave trace {known}, then {verdict.trace}: {verdict.replay}")
            return
        self.verdicts.append(verdict)
        if verdict.seed % TWICE_EVERY == 0:
            self.twice[verdict.seed] = verdict.trace
        failures = sum(verdict.verdict == "failed" for verdict in self.verdicts)
        if verdict.verdict == "failed" and failures <= FAILURES_SHOWN:
            _say(f"FAILED: seed {verdict.seed}, {verdict.composition}, {verdict.nodes} nodes: {verdict.reason}")
            _say(f"  replay with: {verdict.replay}")

    def problems(self) -> list[str]:
        """Why this run proves nothing; empty if it does."""
        histories = Counter(verdict.verdict for verdict in self.verdicts)
        found = []
        if histories["failed"]:
            found.append(f"{histories['failed']} histories failed")
        if self.differing:
            found.append(f"{len(self.differing)} seeds were not repeatable")
        if self.counted < self.wanted:
            found.append(f"only {self.counted} of {self.wanted} histories were counted")
        if histories["inconclusive"] > self.spare:
            found.append(f"{histories['inconclusive']} histories were inconclusive")
        if self.counted >= SEEDS:
            of_all_histories = PROBES if self.counted >= PROBES_FROM else FREQUENT + OF_WITNESSES
            wanted = _PROBES_OF_SUBJECT.get(self.subject, of_all_histories)
            found += [f"never reached: {probe}" for probe in missing(totals(self.verdicts)["probes"], wanted)]
        return found

    def report(self, first_seed: int) -> dict[str, Any]:
        """The JSON report."""
        return {
            "tool": "make sim",
            "algorithm": self.algorithm,
            "commit": commit(),
            "first_seed": first_seed,
            "seeds": len(self.verdicts),
            "repeated": self.repeated,
            "not_repeatable": [verdict.seed for verdict in self.differing],
            "minutes": round(self.minutes, 2),
            "problems": self.problems(),
            "failures": [verdict.as_dict() for verdict in self.verdicts if verdict.verdict == "failed"],
            "inconclusive": [
                {"seed": verdict.seed, "reason": verdict.reason}
                for verdict in self.verdicts
                if verdict.verdict == "inconclusive"
            ],
            **totals(self.verdicts),
        }

    def print_summary(self) -> None:
        """Print the counts, then one summary line."""
        sums = totals(self.verdicts)
        _say("faults: " + ", ".join(f"{kind} {count}" for kind, count in sums["faults"].most_common()))
        _say("probes: " + ", ".join(f"{probe} {count}" for probe, count in sums["probes"].most_common()))
        kinds = len(sums["compositions"])
        for problem in self.problems():
            _say(f"PROBLEM: {problem}")
        histories, outcomes = sums["histories"], sums["outcomes"]
        unreached = missing(sums["probes"], _PROBES_OF_SUBJECT.get(self.subject, PROBES))
        if unreached:
            _say("not reached: " + ", ".join(unreached))
        _say(
            f"sim of {self.algorithm}: {histories['counted']} histories counted "
            f"({sums['edge_histories']} through kvorum_client), "
            f"{histories['inconclusive']} inconclusive, {histories['failed']} failed; "
            f"operations {outcomes['ok']} ok, {outcomes['failed']} failed, "
            f"{outcomes['unknown']} unknown; {sum(sums['faults'].values())} faults of {len(sums['faults'])} kinds in "
            f"{kinds} compositions; {sums['checks']} events checked; {self.repeated} seeds run twice, "
            f"{len(self.differing)} differ; {len(unreached)} probes not reached; {self.minutes:.1f} minutes"
        )


def commit() -> str:
    """The commit of this checkout."""
    try:
        found = subprocess.run(
            ["git", "rev-parse", "--short", "HEAD"],  # noqa: S607 - whichever git the user has
            capture_output=True,
            text=True,
            check=True,
            cwd=Path(__file__).parent,
        )
    except OSError, subprocess.CalledProcessError:
        return "unknown"
    return found.stdout.strip()


def chosen_seeds(first: int) -> Iterator[int]:
    """Seeds from ``first`` on. Histories with sick nodes find the most faults, so every third seed is one of theirs."""
    sick = filter(is_seed_of_sick_nodes, count(first))
    others = filterfalse(is_seed_of_sick_nodes, count(first))
    for seed in sick:
        yield seed
        yield from islice(others, 2)


def _seeds(first: int, campaign: Campaign, end: float) -> Iterator[int]:
    """New seeds, and some of them a second time, until the run or its time is over."""
    for seed in count(first) if campaign.subject else chosen_seeds(first):
        if time.monotonic() >= end or campaign.is_over:
            return
        yield seed
        if seed % TWICE_EVERY == 0:
            yield seed


def _take_ready(under_way: list[Any], campaign: Campaign) -> list[Any]:
    """Take the verdicts that are ready, or wait a moment if none is; returns the others."""
    ready = [result for result in under_way if result.ready()]
    for result in ready:
        campaign.take(result.get())
    if not ready:
        under_way[0].wait(0.2)
    return [result for result in under_way if result not in ready]


def run(
    seeds: int,
    minutes: float,
    first: int,
    jobs: int,
    algorithm: str = DEFAULT,
    *,
    cache: bool = False,
    copies: bool = False,
) -> Campaign:
    """Play seeds until ``seeds`` histories count or ``minutes`` are over."""
    campaign = Campaign(seeds, algorithm, cache=cache, copies=copies)
    kinds = (campaign.subject,) if campaign.subject else None
    end = campaign.started + minutes * 60
    said = campaign.started
    context = multiprocessing.get_context("spawn")
    with context.Pool(jobs, maxtasksperchild=200) as pool:
        fresh = _seeds(first, campaign, end)
        under_way: list[Any] = []
        while True:
            more = islice(fresh, 3 * jobs - len(under_way))
            under_way += [pool.apply_async(examine, (seed, kinds), {"algorithm": algorithm}) for seed in more]
            if not under_way:
                break
            under_way = _take_ready(under_way, campaign)
            if time.monotonic() - said > PROGRESS_S:
                said = time.monotonic()
                _say(f"{campaign.counted} of {seeds} histories, {campaign.minutes:.1f} minutes")
    return campaign


def main(arguments: list[str]) -> int:
    """Play the seeds; returns 0 if nothing is wrong."""
    parser = argparse.ArgumentParser(prog="python -m kvorum_sim.campaign", description="Play many seeds.")
    parser.add_argument("--seeds", type=int, default=SEEDS, help="how many histories must count")
    parser.add_argument("--minutes", type=float, default=math.inf, help="give up after this time")
    parser.add_argument("--first", type=int, default=0, help="first seed")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument("--algorithm", choices=sorted(MACHINES), default=DEFAULT, help="of all nodes")
    only = parser.add_mutually_exclusive_group()
    only.add_argument("--cache", action="store_true", help="play only histories of the memory cache and of witnesses")
    only.add_argument("--copies", action="store_true", help="play only histories of differing and damaged copies")
    parser.add_argument("--json", type=Path, help="write the report here")
    taken = parser.parse_args(arguments)
    campaign = run(
        taken.seeds, taken.minutes, taken.first, taken.jobs, taken.algorithm, cache=taken.cache, copies=taken.copies
    )
    if taken.json is not None:
        taken.json.write_text(json.dumps(campaign.report(taken.first), indent=1) + "\n")
    campaign.print_summary()
    return 1 if campaign.problems() else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
