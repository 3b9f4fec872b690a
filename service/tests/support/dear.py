"""Writes `dear_tests.txt` from a file of `cpu_times.py`. `make dear-tests` records such a file, and calls this."""

from __future__ import annotations

import sys
from collections import defaultdict
from pathlib import Path

from kvorum_sim.seeded_bugs.bugs import BUGS
from tests.support.suites import DEAR_FILE, LONG_FOLDERS, function_of

SHARE = 0.18
"""What `make test` gets of the recorded CPU time. A share is the same on a slow machine and on a quick one."""
KEPT = (
    "service/tests/process/test_failover.py::test_killed_leader_is_replaced",
    "service/tests/releases/test_old_tasks.py",
    "service/tests/sim/test_smoke.py",
    "service/tests/sim/test_held_leases.py",
    "client/tests/test_client_addresses.py::test_new_client_passes_a_silent_pod",
)
"""Whatever they cost: three real nodes with a killed leader, old data, whole histories, and two cheap catchers."""
CATCHERS = tuple({f"service/tests/{place}" for bug in BUGS for place in bug.tests})
HEADER = "# `make test` leaves these tests and files to `make test-rest`. Written by `make dear-tests`.\n"


def _worth(function: str, cases: int) -> float:
    """A test of whole nodes, or one that a seeded bug names, may cost more than another. So may one with many cases."""
    weight = 12 if LONG_FOLDERS.match(function) else 3 if function.startswith(CATCHERS) else 1
    return weight + (cases - 1) / 5


def dear_names(times: str) -> list[str]:
    """The functions that don't fit into the share. A file stands for its functions if none of them fits."""
    costs = defaultdict(list)
    for line in times.splitlines():
        cpu, _, test = line.split("\t", 2)
        costs[function_of(test)].append(float(cpu))

    left, dear = SHARE * sum(map(sum, costs.values())), set()
    for name in sorted(costs, key=lambda f: (not f.startswith(KEPT), sum(costs[f]) / _worth(f, len(costs[f])), f)):
        left -= sum(costs[name])
        if left < 0 and not name.startswith(KEPT):
            dear.add(name)
    files_left = {name.partition("::")[0] for name in costs.keys() - dear}
    return sorted({name if (file := name.partition("::")[0]) in files_left else file for name in dear})


if __name__ == "__main__":
    names = dear_names(Path(sys.argv[1]).read_text(encoding="utf-8"))
    DEAR_FILE.write_text(HEADER + "".join(f"{name}\n" for name in names), encoding="utf-8")
