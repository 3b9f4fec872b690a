"""
``make crash``: crash images of the log, failing system calls, flipped bits and killed stores, on all processor cores.

The last line is a summary. The run fails if anything is wrong, if there were too few distinct images, or if some event
never happened in the recorded runs of the log. Every failure prints the command that reproduces it.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import os
import random
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kvorum_sim.campaign import commit
from kvorum_sim.crash.faults import FaultReport, count_calls, fail_each_call
from kvorum_sim.crash.flips import FlipReport, flip_last_groups, flip_log, flip_snapshot, flip_while_reading
from kvorum_sim.crash.images import images_of
from kvorum_sim.crash.judge import judge
from kvorum_sim.crash.lives import live

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from kvorum.storage.wal.system import SystemCalls
    from kvorum_sim.crash.history import Expectation
    from kvorum_sim.crash.images import Image
    from kvorum_sim.crash.lives import Recording

MODULE: Final = "python -m kvorum_sim.crash.campaign"
IMAGES_OF_SEED: Final = 700
"""How many of a seed's images are opened. There are about 3,000; a sample leaves time for more seeds."""
AGAIN_EVERY: Final = 15
"""For one image in this many, the power is cut again during recovery."""
IMAGES_MIN: Final = 5_000
MUST_HAPPEN: Final = (
    "append", "conflict", "configuration", "hard state", "segments dropped", "reset", "disk full", "failed sync",
    "kill", "stop", "segment ended",
)  # fmt: skip
FAILURES_SHOWN: Final = 10
FAULT_SLICES: Final = 8
"""The failing calls are split into this many parts, to use all processor cores."""
LAST_GROUPS: Final = 20
"""Flip every bit of the last groups of at least this many logs."""
PROGRESS_S: Final = 10.0


@dataclass(slots=True)
class SeedReport:
    """The result of one seed's images."""

    seed: int
    digests: set[int] = field(default_factory=set)
    """One per distinct image opened."""
    places: int = 0
    """How many system calls were followed by a crash."""
    again: int = 0
    refused: int = 0
    untold: int = 0
    acts: Counter[str] = field(default_factory=Counter)
    problems: list[dict[str, Any]] = field(default_factory=list)


def distinct(recording: Recording) -> Iterator[tuple[int, Image, Expectation]]:
    """Number, image and expectation; without repeating equal pairs of image and expectation."""
    seen: set[tuple[object, ...]] = set()
    images = images_of(recording.journal, random.Random(f"images {recording.seed}"))
    for number, image in enumerate(images):
        expectation = recording.history.expected(image.calls)
        key = (image.digest, expectation.key)
        if key not in seen:
            seen.add(key)
            yield number, image, expectation


def examine(
    seed: int,
    at_most: int = IMAGES_OF_SEED,
    alter: Callable[[SystemCalls], SystemCalls] = lambda system: system,
) -> SeedReport:
    """
    Play a seed, then open a sample of its images.

    Args:
        seed: Seed of the recorded run.
        at_most: How many images to open.
        alter: See `lives.live`.
    """
    report = SeedReport(seed)
    try:
        recording = live(seed, alter)
    except Exception as error:  # noqa: BLE001 - a log that fails between two lives is a finding like any other
        report.problems.append(_problem(seed, None, f"in its lives: {type(error).__name__}: {error}"))
        return report
    report.acts = recording.acts
    report.places = len(recording.journal)
    images = list(distinct(recording))
    chance = random.Random(f"sample {seed}")
    for number, image, expectation in chance.sample(images, min(at_most, len(images))):
        outcome = judge(image, expectation, recording.segment_bytes, again=number % AGAIN_EVERY == 0)
        report.digests.add(image.digest)
        report.again += outcome.again
        report.refused += outcome.refused
        report.untold += outcome.untold
        if outcome.problem:
            where = f"behind call {image.calls} of {len(recording.journal)}, {image.kind}"
            report.problems.append(_problem(seed, number, f"{where}: {outcome.problem}"))
    return report


def _problem(seed: int, number: int | None, reason: str) -> dict[str, Any]:
    replay = f"PYTHONPATH=service {MODULE} --seed {seed}" + ("" if number is None else f" --image {number}")
    return {"seed": seed, "image": number, "reason": reason, "replay": replay}


def replay(seed: int, number: int | None) -> int:
    """Check one image of a seed again, or all of them; returns 0 if nothing is wrong."""
    if number is None:
        problems = examine(seed, sys.maxsize).problems
    else:
        recording = live(seed)
        _, image, expectation = next(found for found in distinct(recording) if found[0] == number)
        for path, content in sorted(image.contents.items()):
            _say(f"{path.name}: {len(content)} bytes, {len(content.rstrip(bytes(1)))} up to the last that is not zero")
        outcome = judge(image, expectation, recording.segment_bytes, again=True)
        where = f"behind call {image.calls} of {len(recording.journal)}, {image.kind}"
        problems = [_problem(seed, number, f"{where}: {outcome.problem}")] if outcome.problem else []
    for problem in problems:
        _say(f"FAILED: seed {problem['seed']}, image {problem['image']}: {problem['reason']}")
    if not problems:
        _say("nothing is wrong")
    return 1 if problems else 0


def _flip(seed: int, *, everything: bool = True) -> FlipReport:
    """Flip bits in a log's last groups, in a whole small log, in a log that is being read, and in a snapshot."""
    report = flip_last_groups(seed)
    if everything:
        report.add(flip_log(seed, 8))
        report.add(flip_while_reading(seed))
        report.add(flip_snapshot(seed))
    return report


def _kill_stores(cycles: int, seed: int) -> dict[str, Any]:
    """Run the cycles of `store` in its own process."""
    with tempfile.TemporaryDirectory(prefix="kvorum-crash-") as directory:
        found = subprocess.run(  # noqa: S603 - this very Python
            [
                sys.executable, "-m", "kvorum_sim.crash.store", str(Path(directory) / "store"),
                "--cycles", str(cycles), "--seed", str(seed),
            ],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
    try:
        report: dict[str, Any] = json.loads(found.stdout)
    except ValueError:
        report = {"cycles": 0, "problems": [f"seed {seed}: {found.stderr.strip()[-500:]}"]}
    return report


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


class CrashCampaign:
    """
    The results so far.

    Args:
        seeds: How many recorded runs.
        first: The first seed.
        cycles: How often to kill a store.
    """

    def __init__(self, seeds: int, first: int, cycles: int) -> None:
        self.seeds = seeds
        self.first = first
        self.cycles = cycles
        self.done: list[SeedReport] = []
        self.digests: set[int] = set()
        self.flips = FlipReport()
        self.faults = FaultReport()
        self.kills: Counter[str] = Counter()
        self.failures: list[dict[str, Any]] = []
        self.commit = commit()
        """Read at the start, because the checkout may change during the run."""
        self.started = time.monotonic()

    @property
    def minutes(self) -> float:
        """Minutes since the start."""
        return (time.monotonic() - self.started) / 60

    def take(self, report: SeedReport) -> None:
        """Add the result of one seed's images."""
        self.done.append(report)
        self.digests |= report.digests
        for problem in report.problems:
            self.fail(problem)

    def take_flips(self, seed: int, report: FlipReport) -> None:
        """Add the result of one seed's flipped bits."""
        self.flips.add(report)
        for problem in report.problems:
            self.fail({"seed": seed, "reason": problem, "replay": f"PYTHONPATH=service {MODULE} --flips-of {seed}"})

    def take_faults(self, seed: int, report: FaultReport) -> None:
        """Add the result of failing calls of one seed."""
        self.faults.faults += report.faults
        for problem in report.problems:
            self.fail({"seed": seed, "reason": problem, "replay": f"PYTHONPATH=service {MODULE} --faults-of {seed}"})

    def take_kills(self, seed: int, report: dict[str, Any]) -> None:
        """Add the result of one store's kills."""
        self.kills.update({name: count for name, count in report.items() if isinstance(count, int)})
        for problem in report["problems"]:
            command = f"PYTHONPATH=service python -m kvorum_sim.crash.store NEW_DIRECTORY --seed {seed}"
            self.fail({"seed": seed, "reason": problem, "replay": command})

    def fail(self, failure: dict[str, Any]) -> None:
        """Keep a failure, and print it unless there were many already."""
        self.failures.append(failure)
        if len(self.failures) <= FAILURES_SHOWN:
            _say(f"FAILED: seed {failure['seed']}: {failure['reason']}")
            _say(f"  replay with: {failure['replay']}")

    @property
    def acts(self) -> Counter[str]:
        """How often each event happened in all runs of the log."""
        acts: Counter[str] = Counter()
        for report in self.done:
            acts += report.acts
        return acts

    def problems(self) -> list[str]:
        """Why this run proves nothing; empty if it does."""
        found = []
        if self.failures:
            found.append(f"{len(self.failures)} failures")
        if len(self.digests) < IMAGES_MIN:
            found.append(f"only {len(self.digests)} of {IMAGES_MIN} distinct images: give it more seeds")
        if self.kills["cycles"] < self.cycles:
            found.append(f"only {self.kills['cycles']} of {self.cycles} stores were killed")
        acts = self.acts
        found += [f"never happened: {act}" for act in MUST_HAPPEN if not acts[act]]
        return found

    def summary(self) -> str:
        """The summary line."""
        done, flips = self.done, self.flips.flips
        refused = sum(report.refused for report in done)
        return (
            f"crash: {len(self.digests)} distinct images at {sum(report.places for report in done)} system calls of "
            f"{len(done)} recorded logs, {sum(report.again for report in done)} more of their recoveries, {refused} "
            f"lawfully refused; {self.faults.faults.total()} calls failed; {flips.total()} bits flipped in "
            f"{len(flips)} fields; {self.kills['cycles']} kills of a store, "
            f"{self.kills['killed_flushing']} while it flushed; {len(self.failures)} failures; "
            f"{self.minutes:.1f} minutes"
        )

    def progress(self) -> str:
        """A line of progress."""
        return (
            f"{len(self.done)} of {self.seeds} logs, {len(self.digests)} images, {self.faults.faults.total()} failed "
            f"calls, {self.flips.flips.total()} flips, {self.kills['cycles']} kills, {self.minutes:.1f} minutes"
        )

    def report(self) -> dict[str, Any]:
        """The JSON report."""
        return {
            "tool": "make crash",
            "commit": self.commit,
            "first_seed": self.first,
            "seeds": self.seeds,
            "images": len(self.digests),
            "places": sum(report.places for report in self.done),
            "again": sum(report.again for report in self.done),
            "untold": sum(report.untold for report in self.done),
            "refused": sum(report.refused for report in self.done),
            "acts": self.acts,
            "faults": self.faults.faults,
            "flips": self.flips.flips,
            "flip_outcomes": self.flips.outcomes,
            "store": self.kills,
            "minutes": round(self.minutes, 2),
            "problems": self.problems(),
            "failures": self.failures,
        }


def run(seeds: int, first: int, flips: int, faults: int, cycles: int, *, jobs: int) -> CrashCampaign:
    """Run everything, in ``jobs`` processes."""
    campaign = CrashCampaign(seeds, first, cycles)
    said = campaign.started
    with multiprocessing.get_context("spawn").Pool(jobs) as pool:
        takers: dict[Any, Callable[[Any], object]] = {}
        share = -(-cycles // jobs)
        for seed, begin in enumerate(range(0, cycles, max(1, share)), first):
            count = min(share, cycles - begin)
            takers[pool.apply_async(_kill_stores, (count, seed))] = partial(campaign.take_kills, seed)
        for seed in range(first, first + faults):
            calls = count_calls(seed)
            for part in range(FAULT_SLICES):
                indexes = range(part, calls, FAULT_SLICES)
                takers[pool.apply_async(fail_each_call, (seed, indexes))] = partial(campaign.take_faults, seed)
        for seed in range(first, first + max(flips, LAST_GROUPS)):
            everything = {"everything": seed < first + flips}
            takers[pool.apply_async(_flip, (seed,), everything)] = partial(campaign.take_flips, seed)
        for seed in range(first, first + seeds):
            takers[pool.apply_async(examine, (seed,))] = campaign.take
        while takers:
            ready = [result for result in takers if result.ready()]
            for result in ready:
                takers.pop(result)(result.get())
            if not ready:
                next(iter(takers)).wait(0.2)
            if time.monotonic() - said > PROGRESS_S:
                said = time.monotonic()
                _say(campaign.progress())
    return campaign


def main(arguments: list[str]) -> int:
    """Run what the arguments ask for; returns 0 if nothing is wrong."""
    parser = argparse.ArgumentParser(prog=MODULE, description="Test whether the log and the store survive crashes.")
    parser.add_argument("--seeds", type=int, default=20, help="recorded lives of a log")
    parser.add_argument("--first", type=int, default=0, help="first seed")
    parser.add_argument("--flips", type=int, default=1, help="flip every bit of this many logs and snapshots")
    parser.add_argument("--faults", type=int, default=1, help="let every system call of this many logs fail once")
    parser.add_argument("--cycles", type=int, default=200, help="kills of a store")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument("--json", type=Path, help="write the report here")
    parser.add_argument("--seed", type=int, help="only this seed, all its images")
    parser.add_argument("--image", type=int, help="only this image of the seed")
    parser.add_argument("--flips-of", type=int, help="only the flips of this seed")
    parser.add_argument("--faults-of", type=int, help="only the failed calls of this seed")
    taken = parser.parse_args(arguments)
    if taken.seed is not None:
        return replay(taken.seed, taken.image)
    if taken.flips_of is not None or taken.faults_of is not None:
        examined = fail_each_call(taken.faults_of) if taken.flips_of is None else _flip(taken.flips_of)
        problems = examined.problems
        _say("\n".join(problems) or "nothing is wrong")
        return 1 if problems else 0
    campaign = run(taken.seeds, taken.first, taken.flips, taken.faults, taken.cycles, jobs=taken.jobs)
    if taken.json is not None:
        taken.json.write_text(json.dumps(campaign.report(), indent=1) + "\n")
    _say("lives: " + ", ".join(f"{act} {count}" for act, count in campaign.acts.most_common()))
    _say("flips: " + ", ".join(f"{outcome} {count}" for outcome, count in campaign.flips.outcomes.most_common()))
    for problem in campaign.problems():
        _say(f"PROBLEM: {problem}")
    _say(campaign.summary())
    return 1 if campaign.problems() else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
