"""``kvorum verify``: checks that all members hold the same data, by their hashes at one applied index."""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass, field
from functools import partial
from http.client import HTTPException
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvorum.admin.client import HTTP_HINT, AdminError
from kvorum.cli._outsiders import warn_of_former_members
from kvorum.cli._soundness import damage_lines
from kvorum.cli.declare import command
from kvorum.cli.nodes import Asked
from kvorum.cli.output import console, print_json
from kvorum.cli.status import two_leaders
from kvorum.cli.status_pages import must_be_one_cluster, visit
from kvorum.cli.target import Target, cluster
from kvorum.core.exit_codes import ExitCode
from kvorum_client import KvorumError, UnavailableError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.cli.nodes import Node

T = TypeVar("T")

LEAD_S: Final = 0.5
"""Under load, the common index is chosen this far ahead, so that every node is asked before it reaches it."""

ROUNDS_MAX: Final = 20
ROUND_PAUSE_S: Final = 0.25
PAGE_TIMEOUT_S: Final = 10.0
HASH_TIMEOUT_S: Final = 60.0
_MOVED_ON: Final = 409
_FAILED: Final = 500
_HTTP_HELP: Final = f"Hashes come over HTTP: name the endpoints with --http-endpoints if they differ; {HTTP_HINT}"


@dataclass(frozen=True, slots=True)
class Verdict:
    """The hashes of all nodes that answered, at one applied index."""

    applied_index: int
    hashes: dict[str, str]
    not_asked: dict[str, str] = field(default_factory=dict)
    """Why the other nodes could not be asked."""

    @property
    def equal(self) -> bool | None:
        """Whether all members hold the same data; None if those that answered do, but some did not answer."""
        if len(set(self.hashes.values())) > 1:
            return False
        return None if self.not_asked else True


def _read_page(node: Node) -> dict[str, Any] | AdminError:
    try:
        connection, page = visit(node, PAGE_TIMEOUT_S)
    except AdminError as problem:
        return problem
    connection.close()
    return page if page.get("cluster_id") else AdminError(str(page.get("reason", "it belongs to no cluster yet")))


def _hash_at(node: Node, index: int) -> str | AdminError | None:
    """Hash of a node's data at an applied index; None if the node has not reached it or is past it."""
    try:
        connection, _ = visit(node, HASH_TIMEOUT_S)
    except AdminError as problem:
        return problem
    try:
        # Use the same connection: a name may stand for several nodes, and a new connection may reach another one.
        connection.request("GET", f"/state-hash?at={index}")
        response = connection.getresponse()
        body = response.read()
        if response.status == _MOVED_ON:
            return None
        if response.status == _FAILED:
            text = f"{node.endpoint} cannot compute its hash: {body.decode(errors='replace').strip()}"
            raise KvorumError(text)
        answer = json.loads(body)
        return str(answer["hash"]) if answer["applied_index"] == index else None
    except (OSError, HTTPException, ValueError, KeyError, TypeError) as problem:
        return AdminError(f"it did not return its hash: {str(problem) or type(problem).__name__}")
    finally:
        connection.close()


async def compare(nodes: Sequence[Node]) -> Verdict:
    """
    Compare the hashes of all nodes at one applied index. Repeat this while new writes get in the way.

    Raises:
        KvorumError: No node can be asked, they belong to different clusters, or they never reached one common index.
    """
    loop = asyncio.get_running_loop()
    last: tuple[float, int] | None = None
    not_asked: dict[str, str] = {}
    for _ in range(ROUNDS_MAX):
        pages = await _of_each(nodes, not_asked, _read_page)
        must_be_one_cluster(pages)
        if damage := damage_lines(pages):
            raise KvorumError("\n".join(damage))
        applied = max(int(page["applied_index"]) for page in pages.values())
        now = loop.time()
        seen, last = last, (now, applied)
        if seen is not None and applied > seen[1]:
            # Writes go on, so the nodes will be past the current index when they are asked: choose a later one.
            applied += int((applied - seen[1]) / (now - seen[0]) * LEAD_S) + 1
        hashes = await _of_each(nodes, not_asked, partial(_hash_at, index=applied))
        states = {endpoint: state_hash for endpoint, state_hash in hashes.items() if state_hash is not None}
        if len(states) == len(hashes):
            return Verdict(applied, states, not_asked)
        await asyncio.sleep(ROUND_PAUSE_S)
    text = (
        "the nodes never reached one common index, because of many writes or a node that lags behind; try again later"
    )
    raise KvorumError(text)


async def _of_each(
    nodes: Sequence[Node], not_asked: dict[str, str], ask: Callable[[Node], T | AdminError]
) -> dict[str, T]:
    """Ask all nodes at the same time. One that fails is added to ``not_asked``, and not asked again."""
    asked = [node for node in nodes if node.endpoint not in not_asked]
    answers = await asyncio.gather(*(asyncio.to_thread(ask, node) for node in asked))
    found: dict[str, T] = {}
    for node, answer in zip(asked, answers, strict=True):
        if isinstance(answer, AdminError):
            not_asked[node.endpoint] = str(answer)
        else:
            found[node.endpoint] = answer
    if not found:
        reasons = "; ".join(f"{endpoint}: {why}" for endpoint, why in not_asked.items())
        text = f"no node can be asked: {reasons}. {_HTTP_HELP}"
        raise UnavailableError(text)
    return found


@command("verify", cluster())
async def verify(target: Target) -> int:
    """
    Compare the data of all members, by a hash at the same log index. One endpoint is enough to find the members.

    The exit code is 1 if the data differs or is damaged, and 6 if some member could not be asked.
    """
    nodes = await Asked(target).find_nodes()
    if problem := two_leaders({node.endpoint: node.answer for node in nodes}):
        raise KvorumError(problem)
    warn_of_former_members(nodes)
    verdict = await compare(nodes)
    if target.json:
        print_json(
            {
                "applied_index": verdict.applied_index,
                "equal": verdict.equal,
                "hashes": verdict.hashes,
                "not_asked": verdict.not_asked,
            }
        )
    else:
        _print(verdict)
    if verdict.equal is None:
        return ExitCode.INCOMPLETE
    return ExitCode.DONE if verdict.equal else ExitCode.FAILED


def _print(verdict: Verdict) -> None:
    terminal = console()
    for endpoint, state_hash in verdict.hashes.items():
        terminal.print(f"{endpoint}  {state_hash}", markup=False)
    for endpoint, why in verdict.not_asked.items():
        terminal.print(f"{endpoint}  could not be asked: {why}", markup=False, soft_wrap=True)
    if verdict.not_asked:
        terminal.print(_HTTP_HELP, markup=False, soft_wrap=True)
    judgement = {
        True: "[green]equal[/green]",
        False: "[red]DIFFERENT[/red]",
        None: f"[red]INCOMPLETE[/red], only {len(verdict.hashes)} of {len(verdict.hashes) + len(verdict.not_asked)} "
        "members could be asked",
    }[verdict.equal]
    terminal.print(f"at applied index {verdict.applied_index}: {judgement}")
