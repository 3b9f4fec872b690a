"""
What the console costs: the time of a page of keys in a small and a large store, and the rate of programs beside it.

An open console is played by its requests, at the pace of its page: browsers would take the nodes' cores here, and
elsewhere do not. Exit status: 0 if all ratios meet their targets, 1 if not.
"""

from __future__ import annotations

import argparse
import http.client
import itertools
import json
import multiprocessing
import random
import statistics
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from clusters import Kvorum, settle

import kvorum

if TYPE_CHECKING:
    from collections.abc import Iterator

SETTINGS: Final = '[console]\nkeys = "anyone"\n'
SMALL: Final = 1000
TENANTS: Final = 50
BATCH: Final = 1000
PROGRAMS: Final = 8
OPEN: Final = ("user", "tenant", "user", "tenant", "user")
"""The subspaces of the open consoles. The programs write in "user"."""
RELOAD_S: Final = {"user": 10, "tenant": 20}
"""How often a page lists its keys again, with and without changes."""
PAGE_RATIO_MAX: Final = 2.0
RATE_RATIO_MIN: Final = 0.95


connection = cache(kvorum.connect)


class Console:
    """The requests of one page, to the leader."""

    def __init__(self, cluster: Kvorum) -> None:
        leader = cluster.nodes[cluster.endpoints.index(cluster.leader)]
        self._connection = http.client.HTTPConnection(leader.http_endpoint, timeout=30)

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def ask(self, name: str, **fields: object) -> dict[str, Any]:
        """The answer; a refusal ends the benchmark."""
        self._connection.request("POST", f"/console/api/{name}", json.dumps(fields).encode(), {"X-Kvorum-Console": ""})
        answer = json.loads(self._connection.getresponse().read())
        if "error" in answer:
            raise RuntimeError(answer["error"])
        return answer

    def seconds(self, subspace: str, phase: int) -> Iterator[None]:
        """What an open page asks, second by second (`follow` in its state.js)."""
        version, rest_s = self.ask("keys", folder=folder(subspace))["version"], 0
        for second in itertools.count(phase):
            yield
            if (rest_s := rest_s - 1) <= 0:
                news = self.ask("changes", folder=folder(subspace), after=version)
                version, rest_s = news["version"], 3 if news["missed"] else 1
            if second % 6 == 0:
                self.ask("cluster")
            if second % RELOAD_S[subspace] == 0:
                self.ask("keys", folder=folder(subspace))


def folder(*path: str) -> str:
    """The console's name of a subspace."""
    return "t" + kvorum.Subspace(("bench", *path)).prefix.hex()


def url(cluster: Kvorum) -> str:
    """That of its programs."""
    return f"kvorum://{','.join(cluster.endpoints)}/bench"


def fill(directory: Path, keys: int) -> None:
    """Half of the keys in one subspace, and half in `TENANTS` others; unless an earlier run has left them."""
    if (directory / "filled").exists():
        return
    with Kvorum(directory, SETTINGS) as cluster, kvorum.connect(url(cluster)) as db:
        for first in range(0, keys // 2, BATCH):
            numbers = range(first, min(first + BATCH, keys // 2))
            names = [key for n in numbers for key in (("user", n), ("tenant", n % TENANTS, n))]
            db.set_many({name: {"text": random.randbytes(100).hex()} for name in names})
    (directory / "filled").touch()


def pages(small: Kvorum, large: Kvorum, keys: int, rounds: int) -> list[float]:
    """Print the time of three pages in both stores; returns the ratios."""
    asked = {
        "the first 50 keys": lambda _: {"folder": folder("user")},
        "50 keys anywhere": lambda size: {
            "folder": folder("user"),
            "from": kvorum.Subspace(("bench",)).pack(("user", random.randrange(size // 2 - 50))).hex(),
        },
        "50 subspaces": lambda _: {"folder": folder("tenant")},
    }
    ratios = []
    with closing(Console(small)) as one, closing(Console(large)) as other:
        for name, fields in asked.items():
            times: tuple[list[float], list[float]] = ([], [])
            for _, (console, size, taken) in itertools.product(
                range(rounds), [(one, SMALL, times[0]), (other, keys, times[1])]
            ):
                began = time.perf_counter()
                rows = console.ask("keys", **fields(size))["rows"]
                taken.append(time.perf_counter() - began)
                if len(rows) != 50:
                    msg = f"{name}: {len(rows)} rows"
                    raise RuntimeError(msg)
            ratios.append(statistics.median(many / few for few, many in zip(*times, strict=True)))
            few_ms, many_ms = (1000 * statistics.median(each) for each in times)
            print(f"{name:18} {SMALL:,} keys: {few_ms:5.1f} ms   {keys:,}: {many_ms:5.1f} ms   ratio {ratios[-1]:.2f}")
    return ratios


def work(address: str, keys: int, end: float) -> int:
    """One program: read a key and write another, until then; returns how often."""
    db, done = connection(address), 0
    while time.monotonic() < end:
        db.set(("user", random.randrange(keys // 2)), db.get(("user", random.randrange(keys // 2))))
        done += 1
    return done


def rates(cluster: Kvorum, keys: int, pairs: int) -> float:
    """Print the rate of programs without and with consoles; returns the ratio. They take turns every second."""
    pages = [Console(cluster).seconds(subspace, number) for number, subspace in enumerate(OPEN)]
    late: list[bool] = []
    with ProcessPoolExecutor(PROGRAMS, multiprocessing.get_context("spawn")) as programs:

        def rate(opened: list[Iterator[None]]) -> float:
            began = time.monotonic()
            working = [programs.submit(work, url(cluster), keys, began + 1) for _ in range(PROGRAMS)]
            for number, page in enumerate(opened):
                time.sleep(max(0.0, began + number / 10 - time.monotonic()))
                next(page)
            late.append(time.monotonic() > began + 1)
            return 2 * sum(each.result() for each in working)

        for _ in range(10):  # to warm up
            rate(pages)
        # Each goes first as often, so that a drift of the machine favours neither.
        found = [{bool(each): rate(each) for each in ([], pages)[:: (-1) ** pair]} for pair in range(pairs)]
    alone, beside = (statistics.mean(pair[is_open] for pair in found) for is_open in (False, True))
    error = statistics.stdev(pair[True] - pair[False] for pair in found) / pairs**0.5 / alone
    print(f"calls/s alone: {alone:,.0f}   beside {len(OPEN)} consoles: {beside:,.0f}")
    print(
        f"ratio {beside / alone:.3f}, standard error {error:.3f}; the consoles outlasted their second {sum(late)} times"
    )
    return beside / alone


def main() -> int:
    """Fill, restart, wait for rest, and measure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="of the large store")
    parser.add_argument("--rounds", type=int, default=100, help="of each page")
    parser.add_argument("--pairs", type=int, default=120, help="of seconds without and with consoles")
    parser.add_argument("--dir", type=Path, help="keeps the filled stores for another run")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        few, many = ((options.dir or Path(temporary)) / f"{keys}-keys" for keys in (SMALL, options.keys))
        fill(few, SMALL)
        fill(many, options.keys)
        with Kvorum(many, SETTINGS) as large:
            with Kvorum(few, SETTINGS) as small:
                settle([small, large])
                ratios = pages(small, large, options.keys, options.rounds)
            rate = rates(large, options.keys, options.pairs)
    return int(max(ratios) > PAGE_RATIO_MAX or rate < RATE_RATIO_MIN)


if __name__ == "__main__":
    sys.exit(main())
