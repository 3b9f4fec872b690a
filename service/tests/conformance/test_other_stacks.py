"""
Clients that are not ours, with code made from our IDL, get what docs/contract.md promises.

Apache Thrift for Python and for Node.js, and thriftpy2's pure Python, each in every transport and protocol it has; at a
node that is alone, at a leader and at a follower.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import asdict
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from tests.conformance.contract_cases import ABSENT, SOME, Saved, Step, Struct, steps
from tests.support.downloads import downloaded
from tests.support.harness import Cluster
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

IDL = Path(__file__).parents[3] / "client" / "kvorum_idl" / "kvstore.thrift"
STACKS = Path(__file__).parent / "stacks"

DIALECTS = [
    (stack, transport, protocol)
    for stack in ("apache", "node", "thriftpy2")
    for transport in ("buffered", "framed")
    for protocol in ("binary", "compact")
]
runs = count()
LONG_BYTES = 2**20

pytestmark = [pytest.mark.process, pytest.mark.xdist_group("other stacks")]


def command(stack: str, folder: Path) -> list[str | Path]:
    """Generate the code of a stack, and give the command of its client."""
    if stack == "thriftpy2":
        return [sys.executable, STACKS / "python_client.py", stack, IDL]
    if stack == "apache":
        require("thrift")
        subprocess.run(["thrift", "-out", folder, "--gen", "py", IDL], check=True, timeout=60)
        return [sys.executable, STACKS / "python_client.py", stack, folder]
    require("thrift", "node", "npm")
    subprocess.run(["thrift", "-o", folder, "--gen", "js:node", IDL], check=True, timeout=60)
    (folder / "node_modules").symlink_to(downloaded("thrift") / "node_modules")
    return ["node", STACKS / "node_client.js", folder]


@pytest.fixture(scope="module")
def ask(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Any]]:
    """Gives a line to the client of a stack. A client that has answered stays: its start costs more than the cases."""
    idle: dict[str, subprocess.Popen[str]] = {}

    def start(stack: str) -> subprocess.Popen[str]:
        words, pipe = command(stack, tmp_path_factory.mktemp(stack)), subprocess.PIPE
        client = started.enter_context(subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True))
        started.callback(client.kill)
        return client

    def ask(stack: str, *line: object) -> Any:
        client = idle.pop(stack, None) or start(stack)
        assert client.stdin
        assert client.stdout
        print(json.dumps(line), file=client.stdin, flush=True)
        answer = client.stdout.readline()
        assert answer, f"the client has ended with {client.wait()}"
        idle[stack] = client
        return json.loads(answer)

    with ExitStack() as started:
        yield ask
        for client in idle.values():
            client.communicate()
            assert client.returncode == 0


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """A node that is alone, and a leader and a follower of three."""
    clusters = [
        Cluster(tmp_path_factory.mktemp("nodes"), size, "[mvcc]\nfuture_version_wait_ms = 50") for size in (1, 3)
    ]
    try:
        for cluster in clusters:
            cluster.start()
        alone, leader = (asyncio.run(cluster.ready()) for cluster in clusters)
        follower = next(node for node in clusters[1].nodes if node is not leader)
        yield {"alone": alone.endpoint, "leader": leader.endpoint, "follower": follower.endpoint}
    finally:
        for cluster in clusters:
            cluster.end()


def as_json(value: Any) -> Any:
    """As the clients in `stacks` read it."""
    if isinstance(value, bytes) and len(value) > LONG_BYTES and value == value[:1] * len(value):
        return {"hex": value[:1].hex(), "times": len(value)}
    if isinstance(value, bytes):
        return {"hex": value.hex()}
    if isinstance(value, Saved):
        return {"saved": value.name, "plus": value.plus}
    if isinstance(value, Struct):
        return {"struct": value.name, "fields": {name: as_json(item) for name, item in value.fields.items()}}
    return [as_json(item) for item in value] if isinstance(value, list) else value


def request_struct(step: Step) -> Struct:
    """The request of a method; three of them have names of their own."""
    names = {"setKey": "SetRequest", "deleteKey": "DeleteRequest", "setFaultInjection": "FaultInjectionRequest"}
    return Struct(names.get(step.method, step.method[0].upper() + step.method[1:] + "Request"), step.request)


def fits(expected: Any, found: Any, saved: dict[str, int]) -> bool:
    """Whether a reply has what is expected, and perhaps more fields."""
    if expected is SOME or expected is ABSENT:
        return (found is not None) == (expected is SOME)
    if isinstance(expected, Saved):
        return bool(found == saved[expected.name] + expected.plus)
    if isinstance(expected, dict):
        return all(fits(item, found.get(name), saved) for name, item in expected.items())
    if isinstance(expected, list):
        return len(expected) == len(found) and all(fits(e, f, saved) for e, f in zip(expected, found, strict=True))
    return bool(found == as_json(expected))


@pytest.mark.parametrize("place", ["alone", "leader", "follower"])
@pytest.mark.parametrize(("stack", "transport", "protocol"), DIALECTS)
def test_contract_holds_for_other_stacks(
    ask: Callable[..., Any], endpoints: dict[str, str], place: str, stack: str, transport: str, protocol: str
) -> None:
    """Every case in order, on one connection."""
    cases = [*steps(b"%04d/" % next(runs))]
    sent = [
        {"method": step.method, "request": as_json(request_struct(step)), **({"save": step.save} if step.save else {})}
        for step in cases
    ]
    host, port = endpoints[place].split(":")
    replies = ask(stack, host, int(port), transport, protocol, sent)

    saved = {step.save[0]: reply[step.save[1]] for step, reply in zip(cases, replies, strict=True) if step.save}
    wrong = [
        (asdict(step), reply)
        for step, reply in zip(cases, replies, strict=True)
        if not fits(step.expected, reply, saved)
    ]
    sys.stdout.write(f"{stack}, {transport}, {protocol}, {place}: {len(cases) - len(wrong)} of {len(cases)} cases\n")
    assert wrong == [], wrong[0]
