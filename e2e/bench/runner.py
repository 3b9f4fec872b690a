"""
Run one benchmark: python -m bench NAME [--help].

Exit status: 0 if every criterion holds, 1 if one fails, 2 if the run could not be carried out or published.
"""

import argparse
import importlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import cached_property
from pathlib import Path
from types import ModuleType
from typing import Any, Final, NamedTuple, Self

from bench import machine
from bench.clusters import BenchError
from bench.generator import Generator
from bench.verdicts import Verdict
from kvorum_client import KvorumError

Result = dict[str, Any]
"""What `--json` keeps."""

MODULES: Final = {
    "against": "load.against",
    "archive": "recovery.archive",
    "cache-bounds": "cache.bounds",
    "cache-speed": "cache.speed",
    "celery-faults": "celery.faults",
    "celery-soak": "celery.soak",
    "celery-speed": "celery.speed",
    "clear": "large_store.clear",
    "failover": "recovery.failover",
    "false-alarms": "sick.false_alarms",
    "features": "features.benchmark",
    "fleet": "fleet.benchmark",
    "idle": "load.idle",
    "large-store": "large_store.benchmark",
    "moments": "recovery.moments",
    "pages": "programs.pages",
    "prices": "prices.benchmark",
    "programs": "programs.benchmark",
    "queue-soak": "tasks.queue_soak",
    "read-scaling": "load.read_scaling",
    "restart": "recovery.restart",
    "scan": "large_store.scan",
    "sick": "sick.benchmark",
    "sockets": "sockets.benchmark",
    "steady": "steady.benchmark",
    "tables": "tables.benchmark",
    "tasks": "tasks.speed",
    "tasks-soak": "tasks.soak",
    "top": "load.top",
}
_DEFAULT: Final = " (default: %(default)s)"


def _positive(kind: type, *, zero: bool = False) -> Callable[[str], Any]:
    def number(given: str) -> float:
        if (found := kind(given)) > 0 or (zero and found == 0):
            return found
        raise argparse.ArgumentTypeError(f"{given} is not positive")

    return number


class Parser(argparse.ArgumentParser):
    """The options that all benchmarks have, and short ways to declare more."""

    def __init__(self, name: str, description: str | None) -> None:
        formatter = argparse.RawDescriptionHelpFormatter
        super().__init__(f"python -m bench {name}", description=description, formatter_class=formatter)
        self.add_argument("--dir", type=Path, help="parent of the data folders (default: the temporary folder)")
        self.add_argument("--json", type=Path, metavar="FILE", help="keep the result, with every run's figures")
        self.add_argument("--report", type=Path, metavar="FILE", help="measure nothing: take what --json kept")
        self.flag("--publish", "fail on a busy machine; write the figures into the docs, if they have a section there")

    def flag(self, name: str, text: str) -> None:
        """An option without a value."""
        self.add_argument(name, action="store_true", help=text)

    def number(self, name: str, default: float | None, text: str = "", *, zero: bool = False) -> None:
        """A positive number of the default's type."""
        kind = _positive(float if default is None else type(default), zero=zero)
        self.add_argument(name, type=kind, default=default, metavar="N", help=text + (_DEFAULT if default else ""))

    def numbers(self, name: str, default: list[int], text: str = "") -> None:
        """Positive integers with commas between them."""

        def numbers(given: str) -> list[int]:
            return [*map(_positive(int), given.split(","))]

        self.add_argument(name, type=numbers, default=default, metavar="N,N", help=text + _DEFAULT)

    def report_times(self) -> None:
        """For a benchmark that marks its verdicts on the clock."""
        self.flag("--report-times", "a missed time is reported, and does not fail the run")

    def etcd(self) -> None:
        """Where etcd is, if it takes part."""
        found = os.environ.get("KVORUM_BENCH_ETCD") or shutil.which("etcd")
        self.add_argument("--etcd", default=found, metavar="PATH", help="default: $KVORUM_BENCH_ETCD, or from PATH")
        self.add_argument("--no-etcd", action="store_const", const=None, dest="etcd", help="kvorum alone")


class Ratio(NamedTuple):
    """The median of the quotients of paired runs, and their spread."""

    median: float
    lowest: float
    highest: float

    @classmethod
    def of(cls, ours: Sequence[float], theirs: Sequence[float]) -> Self:
        """In each pair both sides met the same machine, so this is steadier than the quotient of the medians."""
        quotients = [one / other for one, other in zip(ours, theirs, strict=True)]
        return cls(statistics.median(quotients), min(quotients), max(quotients))

    def __str__(self) -> str:
        spread = f" ({self.lowest:.2f} to {self.highest:.2f})" if self.lowest < self.highest else ""
        return f"{self.median:.2f}{spread}"


def alternate[T](sides: Mapping[str, Callable[[], T]], rounds: int) -> dict[str, list[T]]:
    """Run each side once in a round; every other round goes backwards, so that a drift of the machine favours none."""
    runs: dict[str, list[T]] = {name: [] for name in sides}
    for number in range(rounds):
        for name in list(sides)[:: -1 if number % 2 else 1]:
            runs[name].append(sides[name]())
    return runs


class Harness:
    """What a benchmark is given, and where it leaves what it finds."""

    def __init__(self, name: str, options: argparse.Namespace, folder: Path, stack: ExitStack) -> None:
        self._name, self.options, self.folder, self._stack = name, options, folder, stack
        self.publishable = True
        self.figures: dict[str, Any] = {}
        self.ratios: dict[str, dict[str, Any]] = {}
        self.verdicts: list[Verdict] = []

    @cached_property
    def generator(self) -> Generator:
        """The load generator, compiled when it is first needed."""
        return Generator(self.folder)

    def enter[T](self, manager: AbstractContextManager[T]) -> T:
        """Start a cluster or a connection that lasts until the end of the run."""
        return self._stack.enter_context(manager)

    def earlier(self, path: Path) -> Result:
        """A result to compare with. If it came from a busy machine, this run is not publishable either."""
        result = kept(path, self._name)
        if result["error"] or (self.options.publish and not result["publishable"]):
            raise BenchError(f"{path} is {'incomplete' if result['error'] else 'from a busy machine'}")
        self.publishable &= result["publishable"]
        return result

    def ratio(self, title: str, ours: Sequence[float], theirs: Sequence[float]) -> float:
        """Put the runs of two sides into the report; returns the median of their quotients."""
        self.ratios[title] = {"ours": ours, "theirs": theirs}
        return Ratio.of(ours, theirs).median


def measure(benchmark: ModuleType, options: argparse.Namespace) -> Result:
    """Run it in a new folder. A run that breaks keeps the figures that it has, and the reason as "error"."""
    if options.dir:
        options.dir.mkdir(parents=True, exist_ok=True)
    result: Result = {"benchmark": benchmark.__name__, "options": vars(options), "commit": machine.commit()}
    with machine.foreign_load() as load, ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir=options.dir)))
        harness = Harness(benchmark.__name__, options, folder.absolute(), stack)
        result |= {"machine": machine.describe(folder), "load": load, "error": None}
        try:
            if options.publish and machine.is_busy(load):
                raise BenchError("not started, because the machine is busy")
            benchmark.run(harness)
        except (BenchError, KvorumError, OSError, subprocess.SubprocessError) as error:
            result["error"] = str(error) or repr(error)
        except Exception:  # noqa: BLE001 - Python's own exit status would say that a criterion fails
            result["error"] = traceback.format_exc()
    is_blurred = machine.is_busy(load) and not getattr(benchmark, "IGNORES_LOAD", False)
    result["publishable"] = harness.publishable and not (result["error"] or is_blurred)
    return result | {"ratios": harness.ratios, "verdicts": harness.verdicts, "figures": harness.figures}


def report(result: Result) -> str:
    """Ratios with their spread, verdicts, and the circumstances."""
    lines = []
    for title, runs in result["ratios"].items():
        ours, theirs = (f"{statistics.median(runs[side]):,.5g}" for side in ("ours", "theirs"))
        lines.append(f"{title}: {ours} / {theirs}, ratio {Ratio.of(**runs)}")
    lines += [Verdict(*each).line() for each in result["verdicts"]]
    host = "{cores} cores ({cpu}), fsync {fsync_ms:.2f} ms, Python {python}".format(**result["machine"])
    load = "{before:.2f} cores before the run, {during:.2f} during it, {worst:.2f} at worst".format(**result["load"])
    lines += [f"commit {result['commit']}; {host}", f"other programs used {load}"]
    if not result["publishable"]:
        lines.append(f"NOT publishable: {'the run is incomplete' if result['error'] else 'the machine was busy'}")
    return "\n".join(["", *lines])


def conclude(benchmark: ModuleType, result: Result, *, publish: bool, report_times: bool = False) -> int:
    """Print the result, and publish it if that is wanted and allowed; returns the exit status."""
    if hasattr(benchmark, "show") and not result["error"]:
        benchmark.show(result)
    print(report(result))
    if result["error"] or (publish and not result["publishable"]):
        raise BenchError(result["error"] or "not published, because the machine was busy")
    if publish and hasattr(benchmark, "publish"):
        benchmark.publish(result)
    verdicts = [Verdict(*each) for each in result["verdicts"]]
    return 0 if all(verdict.ok or (report_times and verdict.on_the_clock) for verdict in verdicts) else 1


def kept(path: Path, benchmark: str) -> Result:
    """The result that `--json` wrote for this benchmark."""
    result = json.loads(path.read_text(encoding="utf-8"))
    if not isinstance(result, dict) or result.get("benchmark") != benchmark:
        raise BenchError(f"{path} holds no result of {benchmark}")
    return result


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark that the first argument names; returns the exit status."""
    chooser = argparse.ArgumentParser("python -m bench", description=__doc__)
    chooser.add_argument("name", choices=MODULES, metavar="NAME", help=", ".join(MODULES))
    name = chooser.parse_args(arguments[:1]).name
    try:
        benchmark = importlib.import_module(f"bench.{MODULES[name]}")
        benchmark.add_options(parser := Parser(name, benchmark.__doc__))
        options = parser.parse_args(arguments[1:])
        result = kept(options.report, benchmark.__name__) if options.report else measure(benchmark, options)
        if options.json:
            options.json.write_text(json.dumps(result, default=str) + "\n")
        report_times = getattr(options, "report_times", False)
        return conclude(benchmark, result, publish=options.publish, report_times=report_times)
    except (BenchError, ImportError, OSError, ValueError) as error:
        print(f"bench {name}: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
