"""
The Python calls that a node makes for one `setKey` and for one `get`, those of the log's thread included.

First on a node that runs alone, then on the leader of three, whose followers are processes of their own. The node under
measurement runs in this process, with a profile function. A request counts from its first byte until every peer has
answered; those into which a tick fell are left out.
"""

import asyncio
import statistics
import sys
import threading
import time
from collections import Counter
from pathlib import Path
from types import FrameType
from typing import NamedTuple

import structlog
import thriftpy2.rpc
import uvloop

import kvorum_idl
from bench.runner import Harness, Parser
from kvorum.app.node import Node
from kvorum.cluster.changes import Action, Change
from kvorum.config.load import load_settings
from kvorum.config.settings import Flags
from kvorum.consensus.driver.manager import ConsensusManager
from kvorum.testing import LocalCluster

REQUESTS = 300
QUIET_S = 0.003
"""After the reply: time in which the slower follower answers too."""

MANAGER = {part.__module__ for part in ConsensusManager.__mro__}
"""Modules of the ConsensusManager and of what it inherits from."""
TICK = "Ticker._tick"


class Step(NamedTuple):
    """One call of a function of kvorum."""

    caller: str
    """Module that it came from."""
    module: str
    function: str


class Recorder:
    """Notes the calls of all threads that have it as their profile function."""

    def __init__(self) -> None:
        """Nothing was called yet."""
        self.steps: list[Step] = []

    def __call__(self, frame: FrameType, event: str, _: object) -> None:
        """Take one event of `sys.setprofile`."""
        module = frame.f_globals.get("__name__", "")
        if event == "call" and module.startswith("kvorum."):
            caller = frame.f_back.f_globals.get("__name__", "") if frame.f_back is not None else ""
            self.steps.append(Step(caller, module, frame.f_code.co_qualname))

    def take(self) -> list[Step]:
        """What was noted since the last time."""
        steps, self.steps = self.steps, []
        return steps


async def measure(folder: Path, nodes: int, *, show_all: bool) -> None:
    """Start a cluster whose leader runs in this process, and print what each kind of request does there."""
    recorder = Recorder()
    with LocalCluster(folder, size=nodes) as cluster:
        for node in cluster.nodes[1:]:
            node.start()
        own = cluster.nodes[0]
        flags = Flags(node_id=0, db_path=own.data_directory)
        settings, _ = load_settings(config_file=cluster.config, environment={}, flags=flags)
        leader = Node(settings, asyncio.get_running_loop(), _fail)
        threading.setprofile(recorder)  # for the log's thread, which begins now
        await leader.start()
        threading.setprofile(None)  # type: ignore[arg-type]
        while not (await leader.cluster.change(Change(Action.TRANSFER, 0), 10.0)).ok:  # noqa: ASYNC110 - waits for other processes
            await asyncio.sleep(0.1)
        await asyncio.sleep(1.0)
        sys.setprofile(recorder)
        journeys = await asyncio.to_thread(_ask, own.port, recorder)
        sys.setprofile(None)
        print("alone" if nodes == 1 else f"leader of {nodes}")
        for method, found in journeys.items():
            _show(method, found, show_all=show_all)
        await leader.stop()


def _ask(port: int, recorder: Recorder) -> dict[str, list[list[Step]]]:
    """Send one request after the other; what each of them did on the node."""
    client = thriftpy2.rpc.make_client(kvorum_idl.TransactionalKV, "127.0.0.1", port)
    requests = {
        "setKey": lambda: client.setKey(kvorum_idl.SetRequest(key=b"key", value=b"value")),
        "get": lambda: client.get(kvorum_idl.GetRequest(key=b"key")),
    }
    journeys: dict[str, list[list[Step]]] = {}
    for method, ask in requests.items():
        found = journeys[method] = []
        while len(found) < REQUESTS:
            recorder.take()
            assert ask().error_code is None
            time.sleep(QUIET_S)
            steps = recorder.take()
            if not any(step.function == TICK for step in steps):
                found.append(steps)
    client.close()
    return journeys


def _show(method: str, journeys: list[list[Step]], *, show_all: bool) -> None:
    calls = statistics.median(len(steps) for steps in journeys)
    modules = statistics.median(len({step.module for step in steps}) for steps in journeys)
    entries = statistics.median(
        sum(step.module in MANAGER and step.caller not in MANAGER for step in steps) for steps in journeys
    )
    print(f"  {method:8}{calls:4.0f} calls in {modules:2.0f} modules, {entries:2.0f} of them into the ConsensusManager")
    if show_all:
        counts = Counter((step.module, step.function) for steps in journeys for step in steps)
        for (module, function), count in sorted(counts.items()):
            if count > len(journeys) / 2:
                print(f"    {count / len(journeys):5.1f}  {module.removeprefix('kvorum.')}  {function}")


def _fail(error: BaseException) -> None:
    raise error


def add_options(parser: Parser) -> None:
    """How much is shown."""
    parser.flag("--all", "list every function with its calls per request")


def run(harness: Harness) -> None:
    """Count on one node and on three."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
    for nodes in (1, 3):
        uvloop.run(measure(harness.folder / str(nodes), nodes, show_all=harness.options.all))
