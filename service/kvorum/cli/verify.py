"""``kvorum verify``: checks that all members hold the same data, by their hashes at one applied index."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum.admin.client import HTTP_HINT, AdminError
from kvorum.cli._minority import Minority
from kvorum.cli._outsiders import warn_of_former_members
from kvorum.cli.declare import command
from kvorum.cli.hash_request import PAGE_TIMEOUT_S, HashRequest, NoHashError
from kvorum.cli.nodes import Asked
from kvorum.cli.output import console, is_watched, note, print_json
from kvorum.cli.progress import progress
from kvorum.cli.status import two_leaders
from kvorum.cli.status_pages import must_be_one_cluster, options_of, visit
from kvorum.cli.target import Target, cluster
from kvorum.core.damage import Fault
from kvorum.core.exit_codes import ExitCode
from kvorum.status.soundness import of_damage
from kvorum.status.survey import Survey
from kvorum_client import KvorumError, UnavailableError
from kvorum_idl.threads import in_own_thread

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kvorum.cli.nodes import Node
    from kvorum.status.advice import Options
    from kvorum.status.page import Page


LEAD_S: Final = 0.5
"""Under load, the common index is chosen this far ahead, so that every node is asked before it reaches it."""

ROUNDS_MAX: Final = 20
ROUND_PAUSE_S: Final = 0.25
DRAW_S: Final = 0.25
_HTTP_HELP: Final = f"Hashes come over HTTP: name the endpoints with --http-endpoints if they differ; {HTTP_HINT}"


@dataclass(frozen=True, slots=True)
class Verdict:
    """The hashes of all nodes that answered, at one applied index."""

    applied_index: int
    hashes: dict[str, str]
    not_asked: dict[str, AdminError] = field(default_factory=dict)
    """Why the other nodes could not be asked."""
    minority: Minority = field(default_factory=Minority)

    @property
    def equal(self) -> bool | None:
        """Whether all members hold the same data; None if those that answered do, but some did not answer."""
        if len(set(self.hashes.values())) > 1:
            return False
        return None if self.not_asked else True


def _read_page(node: Node) -> Page | AdminError:
    try:
        connection, page = visit(node, PAGE_TIMEOUT_S)
    except AdminError as problem:
        return problem
    connection.close()
    return page if page.get("cluster_id") else AdminError(page.get("reason", "it belongs to no cluster yet"))


def _has_bad_file(page: Page) -> bool:
    """An outvoted node is damaged too, but can read all its data."""
    return "damage" in page and page["damage"]["fault"] != Fault.OUTVOTED


async def _hashes_at(nodes: Sequence[Node], index: int, *, shows_progress: bool) -> list[str | AdminError | None]:
    """The answer of each node; see `HashRequest.run`."""
    requests, is_futile = [HashRequest(node, index) for node in nodes], asyncio.Event()
    runs = {request: asyncio.create_task(request.run(is_futile)) for request in requests}
    tasks = [*runs.values()]
    if shows_progress:
        tasks.append(asyncio.create_task(_show_progress(runs)))
    try:
        return await asyncio.gather(*runs.values())
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def _show_progress(runs: Mapping[HashRequest, asyncio.Task[Any]]) -> None:
    """From the first report until it is cancelled, show how far the slowest node is."""

    def reports() -> list[dict[str, int]]:
        latest = (request.progress for request, run in runs.items() if not run.done())
        return [report for report in latest if report.get("total_bytes")]

    while not (first := reports()):  # noqa: ASYNC110 - threads bring the reports
        await asyncio.sleep(DRAW_S)
    total, shown = first[0]["total_bytes"], 0
    with progress("hashing", total) as advance:
        while True:
            done = min((total * report["bytes"] // report["total_bytes"] for report in reports()), default=shown)
            advance(done - shown)
            shown = done
            await asyncio.sleep(DRAW_S)


async def compare(nodes: Sequence[Node], options: Options | None = None, *, shows_progress: bool = True) -> Verdict:
    """
    Compare the hashes of all nodes at one applied index. Repeat this while new writes get in the way.

    Raises:
        KvorumError: No node can be asked, they belong to different clusters, or they never reached one common index.
    """
    loop = asyncio.get_running_loop()
    last: tuple[float, int] | None = None
    not_asked: dict[str, AdminError] = {}
    for _ in range(ROUNDS_MAX):
        answers = await asyncio.gather(*(in_own_thread(partial(_read_page, node)) for node in nodes))
        nodes, pages = _sort_out(nodes, answers, not_asked)
        must_be_one_cluster(pages)
        survey = Survey(pages.values(), options)
        if any(map(_has_bad_file, survey.pages)):
            raise KvorumError("\n".join(map(str, of_damage(survey))))
        applied = max(int(page["applied_index"]) for page in pages.values())
        now = loop.time()
        seen, last = last, (now, applied)
        if seen is not None and applied > seen[1]:
            # Writes go on, so the nodes will be past the current index when they are asked: choose a later one.
            applied += int((applied - seen[1]) / (now - seen[0]) * LEAD_S) + 1
        nodes, hashes = _sort_out(nodes, await _hashes_at(nodes, applied, shows_progress=shows_progress), not_asked)
        states = {endpoint: state_hash for endpoint, state_hash in hashes.items() if state_hash is not None}
        if len(states) == len(hashes):
            return Verdict(applied, states, not_asked, Minority.of(_by_node(states, pages), survey))
        await asyncio.sleep(ROUND_PAUSE_S)
    text = (
        "the nodes never reached one common index, because of many writes or a node that lags behind; try again later"
    )
    raise KvorumError(text)


def _by_node(hashes: Mapping[str, str], pages: Mapping[str, Page]) -> dict[int, str]:
    return {pages[endpoint]["node_id"]: state_hash for endpoint, state_hash in hashes.items()}


def _sort_out[T](
    nodes: Sequence[Node], answers: Sequence[T | AdminError], not_asked: dict[str, AdminError]
) -> tuple[list[Node], dict[str, T]]:
    """The nodes that have answered, and their answers by endpoint. The others are added to ``not_asked``."""
    found: dict[str, T] = {}
    for node, answer in zip(nodes, answers, strict=True):
        if isinstance(answer, AdminError):
            not_asked[node.endpoint] = answer
        else:
            found[node.endpoint] = answer
    if not found:
        reasons = "; ".join(f"{endpoint}: {why}" for endpoint, why in not_asked.items())
        text = f"no node can be asked: {reasons}"
        if _may_be_misaddressed(not_asked):
            text += f". {_HTTP_HELP}"
        raise UnavailableError(text)
    return [node for node in nodes if node.endpoint in found], found


def _may_be_misaddressed(not_asked: Mapping[str, AdminError]) -> bool:
    return not all(isinstance(problem, NoHashError) for problem in not_asked.values())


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
    # `2>&1` and `kubectl exec -t` would mix the progress into the JSON.
    verdict = await compare(nodes, options_of(target, nodes), shows_progress=is_watched() and not target.json)
    if target.json:
        print_json(
            {
                "applied_index": verdict.applied_index,
                "equal": verdict.equal,
                "hashes": verdict.hashes,
                "not_asked": {endpoint: str(why) for endpoint, why in verdict.not_asked.items()},
                "outvoted": verdict.minority.outvoted,
                "leader_id": verdict.minority.leader,
            }
        )
    else:
        _print(verdict)
        for line in verdict.minority.advice():
            note(line)
    if verdict.equal is None:
        return ExitCode.INCOMPLETE
    return ExitCode.DONE if verdict.equal else ExitCode.FAILED


def _print(verdict: Verdict) -> None:
    terminal = console()
    for endpoint, state_hash in verdict.hashes.items():
        terminal.print(f"{endpoint}  {state_hash}", markup=False)
    for endpoint, why in verdict.not_asked.items():
        terminal.print(f"{endpoint}  could not be asked: {why}", markup=False, soft_wrap=True)
    if _may_be_misaddressed(verdict.not_asked):
        terminal.print(_HTTP_HELP, markup=False, soft_wrap=True)
    judgement = {
        True: "[green]equal[/green]",
        False: "[red]DIFFERENT[/red]",
        None: f"[red]INCOMPLETE[/red], only {len(verdict.hashes)} of {len(verdict.hashes) + len(verdict.not_asked)} "
        "members could be asked",
    }[verdict.equal]
    terminal.print(f"at applied index {verdict.applied_index}: {judgement}")
