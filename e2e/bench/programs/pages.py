"""
Time pages of 20 keys with the clients of this checkout and of an earlier commit, in turns on the same three nodes.

    make pages OPTIONS=HEAD~1
"""

import os
import subprocess
import sys
from functools import partial
from typing import Final

import kvorum
from bench.clusters import Kvorum
from bench.load.against import unpack
from bench.runner import Harness, Parser, alternate

CALLS: Final = {
    "integer keys": 'list(db.items("n", limit=20))',
    "integer keys, a later page": 'list(db.items("n", begin=("n", 40, None), limit=20))',
    "text keys": 'list(db.items("t", limit=20))',
    "text keys, a later page": 'list(db.items("t", begin=("t", "040", None), limit=20))',
}
PROGRAM: Final = """
import sys, timeit, kvorum
db = kvorum.connect(sys.argv[1])
for call in sys.stdin:
    print(timeit.timeit(call, number=100, globals={"db": db}) * 1e4, flush=True)
"""
"""Answers each line of code with the microseconds that it takes."""


def add_options(parser: Parser) -> None:
    """The commit, and the rounds."""
    parser.add_argument("commit")
    parser.number("--rounds", 21)


def _start(url: str, path: str) -> subprocess.Popen[str]:
    command, pipe = [sys.executable, "-c", PROGRAM, url], subprocess.PIPE
    return subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=os.environ | {"PYTHONPATH": path})


def _time(program: subprocess.Popen[str], call: str) -> float:
    print(call, file=program.stdin, flush=True)
    return float(program.stdout.readline())


def run(harness: Harness) -> None:
    """The first round of each call does not count."""
    url = harness.enter(Kvorum(harness.folder)).url
    with kvorum.connect(url) as db:
        db.set_many({key: 1 for number in range(100) for key in (("n", number), ("t", f"{number:03}"))})
    paths = {"ours": "", "theirs": unpack(harness.options.commit, harness.folder)}
    programs = {side: harness.enter(_start(url, path)) for side, path in paths.items()}
    for title, call in CALLS.items():
        sides = {side: partial(_time, program, call) for side, program in programs.items()}
        runs = alternate(sides, harness.options.rounds + 1)
        harness.ratio(f"µs for {title}", runs["ours"][1:], runs["theirs"][1:])
