"""
Count the byte codes, system calls and requests of common calls, and fail if one costs 3 % more than prices.json says.

    make prices                                            # compare with the recorded prices
    make prices OPTIONS=--record                           # accept the prices of this checkout
    make prices OPTIONS="--checkout HEAD~9 --record --file old.json"
    make prices OPTIONS="--file old.json --functions 10"   # what has changed since then, and where

Real nodes, a real worker and their caller take turns on a virtual clock, so counts repeat on a busy machine too.
"""

import json
import os
import platform
import re
import subprocess
import sys
import sysconfig
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import kvorum
from bench.clusters import BenchError, Kvorum
from bench.generator import compiled
from bench.machine import ROOT
from bench.runner import Harness, Parser, Result
from bench.verdicts import Verdict

Prices = dict[str, float]
"""By "call: role: unit"."""

HERE: Final = Path(__file__).resolve().parent
PACKAGES: Final = ("service", "client")
PYTHON: Final = f"{platform.python_implementation()} {sysconfig.get_python_version()}"
RISE_MAX: Final = 0.03
IGNORES_LOAD: Final = True
PATIENCE_S: Final = 900


def recorded(path: Path) -> Prices:
    """The prices in a file, if they hold for this Python."""
    if not path.exists():
        raise BenchError(f"{path} does not exist; --record writes it")
    kept = json.loads(path.read_text())
    if kept["python"] != PYTHON:
        raise BenchError(
            f"{path} has the prices of {kept['python']}, but this is {PYTHON}, whose byte codes differ. "
            f"Run this with {kept['python']}, or --record into another --file"
        )
    return kept["prices"]


def judge(prices: Prices, before: Prices) -> Iterator[Verdict]:
    """A failed verdict for each price that has risen too far, or is on one side only; else one that holds."""
    failed = [
        Verdict(name, ok=False, reason="not recorded" if name in prices else "not counted")
        for name in sorted(prices.keys() ^ before.keys())
    ]
    failed += [
        Verdict(name, ok=False, reason=f"{price:,g} instead of {before[name]:,g}")
        for name, price in prices.items()
        if name in before and price > before[name] and price >= before[name] * (1 + RISE_MAX)
    ]
    yield from failed or [
        Verdict(f"no price has risen by {100 * RISE_MAX:g} %", ok=True, reason=f"{len(prices)} prices")
    ]


def _checkout(given: str, folder: Path) -> Path:
    """A folder as it is, or a commit unpacked."""
    if all(Path(given, package).is_dir() for package in PACKAGES):
        return Path(given).resolve()
    archive = subprocess.run(["git", "archive", given, *PACKAGES], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise BenchError(f"{given} is neither a checkout of kvorum nor a commit: {archive.stderr.decode().strip()}")
    subprocess.run(["tar", "--extract"], cwd=folder, input=archive.stdout, check=True)
    return folder


def _count(program: str, folder: Path, checkout: Path, seed: int) -> dict[str, dict[str, float]]:
    """The parts of each price that a program counts: functions, system calls or methods."""
    folder.mkdir()
    headers = f"-I{sysconfig.get_path('include')}"
    library = compiled(HERE / "lockstep.c", folder / "lockstep.so", "-shared", "-fPIC", headers, "-ldl", "-lpthread")
    environment = {
        "PYTHONPATH": os.pathsep.join(map(str, [*(checkout / package for package in PACKAGES), folder, ROOT / "e2e"])),
        "PYTHONHASHSEED": str(seed),
        "LOCKSTEP_SEED": str(seed),
        "LD_PRELOAD": str(library),
        "LD_LIBRARY_PATH": os.environ.get("LD_LIBRARY_PATH", ""),
        "KVORUM_DEPLOYMENT__LISTEN": "127.0.0.1",
    }
    command = [sys.executable, "-P", HERE / f"{program}.py"]
    with (output := folder / "output").open("w") as file:
        done = subprocess.run(
            command, cwd=folder, env=environment, stdout=file, stderr=file, timeout=PATIENCE_S, check=False
        )
    if done.returncode:
        raise BenchError(f"the calls ended with status {done.returncode}:\n{output.read_text()[-4000:]}")
    return {
        f"{call}: {role}: {unit}": {name.removeprefix(f"{checkout}/"): count for name, count in parts.items()}
        for call, roles in json.loads((folder / "counts.json").read_text()).items()
        for role, units in sorted(roles.items())
        for unit, parts in sorted(units.items())
    }


def _python(checkout: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    environment = {
        "PYTHONPATH": os.pathsep.join(str(checkout / package) for package in PACKAGES),
        "LD_LIBRARY_PATH": os.environ.get("LD_LIBRARY_PATH", ""),
    }
    command = [sys.executable, "-P", *arguments]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=PATIENCE_S, check=True)


def _modules_of_get(url: str, checkout: Path) -> Counter[str]:
    """How many modules of each package the command imports to read a key from a real node."""
    with kvorum.connect(url) as db:
        db.set("key", "value")
    done = _python(checkout, "-v", "-m", "kvorum", "get", "--url", url, "key")
    # -v names every module that is loaded; `-X importtime` misses those of `importlib.import_module`.
    return Counter(re.findall(r"^import '(\w+)", done.stderr, re.MULTILINE))


def add_options(parser: Parser) -> None:
    """What is counted, and what it is compared with."""
    add = parser.add_argument
    parser.flag("--record", "write the prices into the file, instead of comparing them")
    add("--file", type=Path, default=HERE / "prices.json", help="the recorded prices (default: %(default)s)")
    add("--checkout", default=str(ROOT), metavar="FOLDER|COMMIT", help="count another kvorum than this one")
    parser.number("--functions", 0, "list so many of the largest parts of each price; --json keeps all", zero=True)
    parser.number("--seed", 1, "of all random choices")


def run(harness: Harness) -> None:
    """Count, and then record or compare."""
    options = harness.options
    before = {} if options.record else recorded(options.file)
    checkout, parts = _checkout(options.checkout, harness.folder), {}
    has_memory_cache = (checkout / "service" / "kvorum" / "cache").is_dir()
    for program in ("calls", "large", "bulk", *(["site"] if has_memory_cache else [])):
        parts |= _count(program, harness.folder / program, checkout, options.seed)
    with Kvorum(harness.folder, nodes=1) as cluster:
        parts["kvorum get: caller: modules"] = _modules_of_get(cluster.url, checkout)
        if (checkout / "client" / "kvorum_client" / "tables").is_dir():
            counts = json.loads(_python(checkout, HERE / "everyday.py", cluster.url).stdout)
            parts |= {f"{work}: all: requests": methods for work, methods in counts.items()}
    prices = {name: float(f"{sum(counts.values()):.5g}") for name, counts in parts.items()}
    harness.figures |= {"prices": prices, "recorded": before, "parts": parts}
    if options.record:
        options.file.write_text(json.dumps({"python": PYTHON, "prices": prices}, indent=2) + "\n")
    else:
        harness.verdicts += judge(prices, before)


def show(result: Result) -> None:
    """Print each price beside the recorded one."""
    figures = result["figures"]
    print(f"{'for one operation':52}{'counted':>10}{'recorded':>10}{'ratio':>8}")
    for name, price in figures["prices"].items():
        before = figures["recorded"].get(name)
        print(f"{name:52}{price:10,g}" + (f"{before:10,g}{price / before:8.3f}" if before else ""))
        largest = sorted(figures["parts"][name].items(), key=lambda part: -part[1])
        for part, count in largest[: result["options"]["functions"]]:
            print(f"{count:14,.2f}  {part}")
