"""
``make teeth-sample``: how many of a random sample of the seeded bugs do the tests of ``make test`` catch?

The figure is a lower bound. A bug meets only the short tests that are likely to notice it, and real nodes run without
the bug. ``make test`` itself is the control: it must pass.
"""

from __future__ import annotations

import argparse
import os
import random
import sys
from concurrent.futures import ProcessPoolExecutor
from typing import Final

from kvorum_sim.seeded_bugs.bugs import BUGS
from kvorum_sim.seeded_bugs.layers import ROOT, Work, look

SHARE_MIN: Final = 0.8


def _places(number: int) -> list[str]:
    """Paths below service/tests: the bug's own tests, those of the package that it changes, and the simulations."""
    bug = BUGS[number]
    modules = [edit.target.partition(":")[0].split(".") for edit in bug.edits]
    near = [f"unit/{module[1]}" for module in modules]
    if any(module[0] == "kvorum_client" for module in modules):
        near.append("../../client/tests")
    places = dict.fromkeys([*bug.tests, "scripts", *near, "unit/raft", "unit/consensus", "sim"])
    return [place for place in places if (ROOT / "service/tests" / place.partition("::")[0]).exists()]


def _first_failure(number: int) -> str:
    """Runs in a process of its own. Empty if no test fails."""
    # The tests of the seeded bugs themselves would notice any changed function.
    os.environ["PYTEST_ADDOPTS"] = "--suite=short --ignore=service/tests/sim/test_seeded_bugs.py"
    with BUGS[number].seeded():
        catches = (look(Work("tests", place)) for place in _places(number))
        return next((catch.text for catch in catches if catch is not None), "")


def main(arguments: list[str]) -> int:
    """Print the test that catches each bug; returns 0 if enough bugs are caught."""
    parser = argparse.ArgumentParser(prog="python -m kvorum_sim.seeded_bugs.sample", description=__doc__)
    parser.add_argument("--bugs", type=int, default=40, help="the size of the sample")
    parser.add_argument("--seed", type=int, default=0, help="chooses the sample")
    taken = parser.parse_args(arguments)
    sample, caught = random.Random(taken.seed).sample(range(len(BUGS)), taken.bugs), 0
    with ProcessPoolExecutor(max_tasks_per_child=1) as pool:
        for number, failure in zip(sample, pool.map(_first_failure, sample), strict=True):
            caught += bool(failure)
            sys.stdout.write(f"{BUGS[number].name}: {failure[:150] or 'SURVIVED'}\n")
    sys.stdout.write(f"make test catches at least {caught} of {len(sample)} seeded bugs\n")
    return int(caught < SHARE_MIN * len(sample))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
