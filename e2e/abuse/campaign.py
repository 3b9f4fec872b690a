"""
``make abuse``: hostile bytes by the million, and every attack that once worked, against real nodes.

The last line is the summary. The run fails for any input that is not borne, for a node that ends or elects, and for an
attack that makes a healthy client fail or takes too much memory. Inputs that failed are named by seed and block:
``python -m abuse.parser`` and ``python -m abuse.flood`` send a block again.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import multiprocessing
import os
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from abuse import flood, openings, parser
from abuse.attacks import ATTACKS
from abuse.harness import Cluster, Missed, judge, outcome, time_calls
from abuse.inputs import BLOCK
from kvorum_sim.campaign import commit

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from abuse.harness import Attack

PARSER_INPUTS: Final = 1_000_000
SOCKET_INPUTS: Final = 200_000
OPENINGS: Final = 10_000
"""All three times the scale."""

ENDED_S: Final = 8.0
"""After which no connection is left: an unfinished handshake may take five seconds."""

FILES_KEPT_MAX: Final = 50
"""The store opens and closes files as well."""

OPENINGS_MIB_MAX: Final = 40
"""Growth of a node, however many openings there are: a connection that has ended must keep no memory."""

SENDERS: Final = 16
"""Processes that send over sockets: most of their time they wait for disks."""

SHOWN: Final = 20
"""Failures that are printed in full."""


def say(line: object) -> None:
    """Print at once."""
    print(line, flush=True)


def through_the_parser(seed: int, inputs: int) -> Callable[[], list[str]]:
    """
    Begin to send inputs to the entry of the client port, with the processor time that other parts leave.

    Returns:
        A function that waits for the end, and says what went wrong.
    """
    began = time.monotonic()
    pool = multiprocessing.Pool(initializer=os.nice, initargs=(19,))
    found = pool.map_async(partial(parser.play, seed), range(inputs // BLOCK), chunksize=1)

    def finish() -> list[str]:
        with pool:
            return _joined("through the parser", inputs, began, found.get())

    return finish


def over_sockets(seed: int, inputs: int) -> list[str]:
    """Send inputs to all ports of a cluster while a healthy client is at work; what went wrong."""
    with Cluster() as cluster, multiprocessing.Pool(SENDERS) as pool:
        target = cluster.target()
        cluster.mark()
        began = time.monotonic()
        throw = partial(flood.throw, target.ports, flood.birth_id_of(target.leader))
        thrown = pool.map_async(throw, flood.parts(seed, inputs), chunksize=1)
        calls = asyncio.run(time_calls(target, thrown.ready, cluster.look))
        problems = _joined("over sockets", inputs, began, thrown.get()) + cluster.problems()
    if calls.failed:
        problems.append(f"{calls.failed} calls of a healthy client failed")
    say(f"        p99 of a healthy client beside them {calls.p99_ms:.1f} ms; memory + {cluster.growth}")
    return problems


def through_closed_doors(seed: int, inputs: int) -> list[str]:
    """Open connections to a closed cluster with TLS while a healthy client is at work; what went wrong."""
    with tempfile.TemporaryDirectory(prefix="kvorum-abuse-") as folder:
        settings = openings.make_certificates(Path(folder))
        with Cluster(lambda _: settings) as cluster, multiprocessing.Pool(SENDERS) as pool:
            target = cluster.target()
            for right in ("read", "write"):
                openings.administer(target.leader, "grant", "anonymous", right, "--prefix", "healthy")
            token = openings.administer(target.leader, "user", "add", "stranger")
            doors = openings.Doors(target.ports, f"{folder}/ca.crt", token)
            cluster.mark()
            began = time.monotonic()
            thrown = pool.map_async(partial(openings.throw, doors, seed), range(-(-inputs // BLOCK)), chunksize=1)
            calls = asyncio.run(time_calls(target, thrown.ready, cluster.look))
            problems = _joined("to closed doors", inputs, began, thrown.get()) + cluster.problems()
            time.sleep(ENDED_S)
            if (kept := cluster.files_kept) > FILES_KEPT_MAX:
                problems.append(f"{kept} connections or files more are open than before")
            if max(cluster.growth_mib) > OPENINGS_MIB_MAX:
                problems.append(f"the openings took more than {OPENINGS_MIB_MAX} MiB of memory")
    if calls.failed:
        problems.append(f"{calls.failed} calls of a healthy client failed")
    say(f"        p99 of a healthy client beside them {calls.p99_ms:.1f} ms; memory + {cluster.growth}")
    return problems


def _joined(way: str, inputs: int, began: float, found: Iterable[list[str]]) -> list[str]:
    problems = [problem for block in found for problem in block]
    say(f"{outcome(problems)}  {inputs} inputs {way} in {time.monotonic() - began:.0f} s")
    return problems


def play(attack: Attack, seconds: float) -> list[str]:
    """Play an attack once; what went wrong."""
    verdict = judge(attack, seconds)
    say(verdict)
    return verdict.problems


def conclude(found: Mapping[str, list[str]], *, report_times: bool) -> list[str]:
    """Print the problems of each part; returns those that fail the run."""
    failures, missed = [], []
    for part, problems in found.items():
        for problem in problems:
            is_forgiven = report_times and isinstance(problem, Missed)
            (missed if is_forgiven else failures).append(f"{part}: {problem}")
    for line in missed:
        say(f"MISSED  {line}")
    for line in failures[:SHOWN]:
        say(f"FAILED  {line}")
    return failures


def main() -> None:
    """Run the campaign."""
    options = argparse.ArgumentParser(description="Hostile bytes and attacks against real nodes.")
    options.add_argument("--scale", type=float, default=1.0, help="times as many inputs")
    options.add_argument("--seed", type=int, help="of the inputs; by default a new one")
    options.add_argument("--seconds", type=float, default=4.0, help="length of each attack")
    options.add_argument("--only", default="", help="parts whose names hold this: parser, sockets, or an attack's name")
    options.add_argument("--json", type=Path, help="write a report here")
    options.add_argument("--report-times", action="store_true", help="an election or a slow recovery fails nothing")
    taken = options.parse_args()
    seed = taken.seed if taken.seed is not None else int.from_bytes(os.urandom(4))
    parser_inputs, socket_inputs = int(PARSER_INPUTS * taken.scale), int(SOCKET_INPUTS * taken.scale)
    opened = int(OPENINGS * taken.scale)
    say(f"seed {seed}")
    began, tested = time.monotonic(), commit()
    parts: dict[str, Callable[[], list[str]]] = {
        f"{socket_inputs} inputs over sockets": partial(over_sockets, seed, socket_inputs),
        f"{opened} openings of a closed cluster": partial(through_closed_doors, seed, opened),
    }
    if taken.only in (name := f"{parser_inputs} inputs through the parser"):
        # It runs beside the two parts above, which often wait. It ends before the attacks, whose times are reported.
        parts[name] = through_the_parser(seed, parser_inputs)
    parts |= {attack.name: partial(play, attack, taken.seconds) for attack in ATTACKS}
    chosen = {name: part for name, part in parts.items() if taken.only in name}
    if not chosen:
        options.error(f"no part's name contains {taken.only!r}")
    problems = conclude({name: part() for name, part in chosen.items()}, report_times=taken.report_times)
    minutes = round((time.monotonic() - began) / 60, 2)
    summary = f"{', '.join(chosen)}; seed {seed}"
    if taken.json:
        report = {
            "tool": "make abuse",
            "commit": tested,
            "minutes": minutes,
            "failures": problems,
            "summary": summary,
        }
        taken.json.write_text(json.dumps(report))
    say(f"abuse: {summary}; {len(problems)} failures; {minutes} minutes")
    sys.exit(bool(problems))


if __name__ == "__main__":
    main()
