"""``kvorum check``: checks that every voter works, by a write through each that is read through all others."""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from operator import attrgetter
from typing import TYPE_CHECKING, Annotated, Final

import typer

from kvorum.cli._outsiders import find_outsiders
from kvorum.cli.declare import command
from kvorum.cli.nodes import Asked, newest_view, without_leader
from kvorum.cli.output import note, print_json, say_waiting
from kvorum.cli.status_pages import must_be_one_cluster, options_of, read_pages
from kvorum.cli.target import Target, cluster, timeout_option
from kvorum.core.exit_codes import ExitCode
from kvorum.core.status import Sickness
from kvorum.security.access import CHECK_PREFIX
from kvorum.status import access as access_rules
from kvorum.status import placement as placement_rules
from kvorum.status.problems import diagnose
from kvorum.status.quorum import of_absent_pods
from kvorum.status.soundness import of_differences
from kvorum.status.survey import Survey
from kvorum_client import KvorumClient, KvorumError, PermissionDeniedError, UnavailableError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.cli.nodes import Node
    from kvorum.status.page import Page, Placement
    from kvorum_client import Member, NodeStatus

PAUSE_S: Final = 0.25
REACH_S: Final = 5.0
"""A voter that does not answer for this long counts as down; the check goes on with the others."""

LEARNERS_S: Final = 10.0
"""How long the check waits for new nodes to become voters, as they do soon after a restore or a scale-up."""

LINEARIZABLE: Final = "read_index"

FOREIGN: Final = "from here its address leads to another cluster; behind a tunnel, run the check at the other end"
DAMAGED: Final = "its data is damaged; kvorum status says what to do"
ALONE: Final = "still a learner beside the only voter, so new writes may be on one disk; start it, or let it catch up"


@dataclass(slots=True)
class Report:
    """The result for one node."""

    member: Member
    write_s: float = 0.0
    readers: list[int] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    def line(self) -> str:
        """The result as a line of text."""
        head = f"node {self.member.node_id} at {self.member.kv_endpoint}: "
        if self.problems:
            return head + "FAILED: " + "; ".join(self.problems)
        if not self.member.voter:
            return head + "a learner, not checked"
        by = ", ".join(map(str, self.readers)) or "nobody else"
        return head + f"ok, written in {self.write_s * 1000:.0f} ms, read back by itself and through {by}"


def _as_json(report: Report) -> dict[str, object]:
    return {
        "node_id": report.member.node_id,
        "endpoint": report.member.kv_endpoint,
        "voter": report.member.voter,
        "read_through": report.readers,
        "problems": report.problems,
    }


def _verdict(reports: list[Report], failed: int, flaws: list[str], absent: int) -> str:
    fault = f"{failed} failed" if failed else "see access" if flaws else "pods are missing" if absent else ""
    verdict = f"NOT GOOD, {fault}" if fault else "good"
    return f"{verdict}: {sum(report.member.voter for report in reports)} voters of {len(reports)} members checked"


async def _why_no_leader(target: Target, nodes: list[Node]) -> str:
    """How many nodes answer, and below that the problems that their pages show."""
    problem = next((f"; {node.answer}" for node in nodes if isinstance(node.answer, KvorumError)), "")
    pages = await read_pages(nodes)
    found = diagnose(pages.values(), time.time() * 1000, options_of(target, nodes)) if pages else ()
    return "\n".join([without_leader(nodes) + problem, *map(str, found)])


async def find_view(asked: Asked, timeout_s: float) -> tuple[NodeStatus, bool]:
    """
    The id and the members of the cluster, from a node that knows a leader, and whether further voters are to come.

    Raises:
        KvorumError: No node knew a leader in time, or the nodes belong to different clusters.
    """
    deadline = time.monotonic() + timeout_s
    told = None
    while True:
        nodes = await asked.find_nodes()
        view = newest_view(node.answer for node in nodes)
        if view is not None and view.leader_id is not None:
            must_be_one_cluster(pages := await read_pages(nodes))
            must_be_one_cluster({node.endpoint: {"cluster_id": node.cluster_id} for node in nodes})
            has_learners = not all(member.voter for member in view.members)
            return view, has_learners or any(of_absent_pods(Survey(pages.values())))
        reason = without_leader(nodes)
        if time.monotonic() >= deadline:
            raise UnavailableError(await _why_no_leader(asked.target, nodes))
        if reason != told:
            say_waiting(reason)
            told = reason
        await asyncio.sleep(PAUSE_S)


class Check:
    """One check of all voters; each has a client of its own."""

    def __init__(self, view: NodeStatus, clients: Mapping[int, KvorumClient], timeout_s: float) -> None:
        self._cluster_id = view.cluster_id
        self.reports = {member.node_id: Report(member) for member in sorted(view.members, key=attrgetter("node_id"))}
        self._clients = clients
        self._deadline = time.monotonic() + timeout_s

    @property
    def _left_s(self) -> float:
        return max(1.0, self._deadline - time.monotonic())

    async def run(self) -> None:
        """Find out which voters answer, then check all of them at the same time."""
        there = await asyncio.gather(*map(self._is_there, self._clients))
        up = [node_id for node_id, found in zip(self._clients, there, strict=True) if found]
        await asyncio.gather(*(self._prove(node_id, up) for node_id in up))

    async def _is_there(self, node_id: int) -> bool:
        deadline = time.monotonic() + min(REACH_S, self._left_s)
        while True:
            try:
                status = await self._clients[node_id].status()
            except KvorumError as problem:
                if time.monotonic() >= deadline:
                    self.reports[node_id].problems.append(f"does not answer: {problem}")
                    return False
            else:
                if self._cluster_id and status.cluster_id and status.cluster_id != self._cluster_id:
                    self.reports[node_id].problems.append(FOREIGN)
                elif status.sickness == Sickness.DAMAGED:
                    self.reports[node_id].problems.append(DAMAGED)
                return not self.reports[node_id].problems
            await asyncio.sleep(PAUSE_S)

    async def _prove(self, node_id: int, up: list[int]) -> None:
        """Write a new key through one node, read it linearizably through all of them, and delete it."""
        report, writer = self.reports[node_id], self._clients[node_id]
        key, value = CHECK_PREFIX + secrets.token_hex(12).encode(), secrets.token_bytes(16)
        begun = time.monotonic()
        try:
            await writer.set(key, value, timeout_s=self._left_s)
        except PermissionDeniedError:
            raise  # the caller's lack of rights is no verdict on the cluster
        except KvorumError as problem:
            report.problems.append(f"cannot write: {problem}")
            return
        report.write_s = time.monotonic() - begun
        await asyncio.gather(*(self._read(reader, report, key, value) for reader in up))
        report.readers.sort()
        try:
            await writer.delete(key, timeout_s=self._left_s)
        except KvorumError as problem:
            report.problems.append(f"cannot remove {key.decode()} again: {problem}")

    async def _read(self, reader: int, written: Report, key: bytes, value: bytes) -> None:
        """Read the key through one node. A problem counts against this node, because the write was acknowledged."""
        writer = written.member.node_id
        problems = self.reports[reader].problems
        try:
            found = await self._clients[reader].get(key, consistency=LINEARIZABLE, timeout_s=self._left_s)
        except KvorumError as problem:
            problems.append(f"cannot read what node {writer} wrote: {problem}")
            return
        if found != value:
            what = "nothing" if found is None else "another value"
            problems.append(f"shows {what} where node {writer} had acknowledged a write")
        elif reader != writer:
            written.readers.append(reader)


async def check_cluster(asked: Asked, timeout_s: float) -> list[Report]:
    """
    One report for each member, ordered by node id.

    Raises:
        KvorumError: As `find_view`, or the caller may not write.
    """
    deadline = time.monotonic() + min(LEARNERS_S, timeout_s)
    view, grows = await find_view(asked, timeout_s)
    if grows:
        say_waiting("some nodes do not vote yet")
    while grows and time.monotonic() < deadline:
        await asyncio.sleep(PAUSE_S)
        view, grows = await find_view(asked, timeout_s)
    async with AsyncExitStack() as open_clients:
        clients = {
            member.node_id: await open_clients.enter_async_context(
                # With one endpoint, the client sends everything through this node.
                asked.target.client([asked.route(member.node_id, member.kv_endpoint)])
            )
            for member in view.members
            if member.voter
        }
        check = Check(view, clients, timeout_s)
        await check.run()
    for report in check.reports.values():
        if len(clients) == 1 and not report.member.voter:
            report.problems.append(ALONE)
    return list(check.reports.values())


def _note_differences(reports: list[Report], pages: Mapping[str, Page]) -> None:
    """A difference counts against every voter: a scan cannot tell who is right."""
    for report in reports:
        if report.member.voter:
            report.problems += dict.fromkeys(problem.text for problem in of_differences(Survey(pages.values())))


async def check_access(asked: Asked, timeout_s: float) -> tuple[bool | None, list[str]]:
    """Whether the cluster is closed, and its problems with access; a node that has just started gets time for them."""
    deadline = time.monotonic() + min(REACH_S, timeout_s)
    while True:
        nodes = await asked.find_nodes()
        survey = Survey((await read_pages(nodes)).values(), options_of(asked.target, nodes))
        closed = access_rules.is_closed(survey)
        problems = [f"{problem.text}; {problem.way_out}" for problem in access_rules.problems(survey)]
        if closed is None:
            problems.append("no node says whether the cluster is closed; their HTTP ports must be reachable from here")
        if not problems or time.monotonic() >= deadline:
            return closed, problems
        await asyncio.sleep(PAUSE_S)


def _placement(pages: Mapping[str, Page], members: int) -> Placement:
    if not pages and members > 1:  # a single node has no HTTP port
        typer.echo("no HTTP port answers, so the voters' placement is not checked; see --http-endpoints", err=True)
    return placement_rules.find_placement(pages.values())


def _name_outsiders(nodes: list[Node], pages: Mapping[str, Page], reports: list[Report]) -> dict[str, object]:
    """Name the given nodes that are no members on stderr. Returns the same as fields for JSON."""
    outsiders = find_outsiders(nodes, pages, [report.member for report in reports])
    for endpoint, why in outsiders.items():
        note(f"{endpoint} was not checked: {why}")
    return {"not_checked": outsiders} if outsiders else {}


@command("check", cluster(timeout_option(15.0, "Seconds to wait for a leader, and then for reads and writes.")))
async def check(
    target: Target,
    access: Annotated[
        bool,
        typer.Option(
            "--access",
            help=(
                "Also fail if the cluster is open although its settings ask for a closed cluster, or if "
                "declared users are missing."
            ),
        ),
    ] = False,
) -> int:
    """
    Write a key through every voter, and read the key through all other voters.

    One endpoint is enough to find all members. An endpoint that leads to no member gets a warning.
    """
    asked = Asked(target)
    reports = await check_cluster(asked, target.timeout)
    closed, flaws = await check_access(asked, target.timeout) if access else (None, [])
    nodes = await asked.find_nodes()
    pages = await read_pages(nodes)
    outsiders = _name_outsiders(nodes, pages, reports)
    _note_differences(reports, pages)
    bad = [report for report in reports if report.problems]
    absent = list(of_absent_pods(Survey(pages.values())))
    is_good = not any((bad, flaws, absent))
    placement = _placement(pages, len(reports))
    if target.json:
        more: dict[str, object] = {"access": {"closed": closed, "problems": flaws}} if access else {}
        more |= {"placement": placement} if placement else {}
        more |= {"problems": [problem.text for problem in absent]} if absent else {}
        print_json({"ok": is_good, "nodes": list(map(_as_json, reports)), **more, **outsiders})
    else:
        lines = [*map(Report.line, reports), *access_rules.describe_access(closed=closed)]
        lines += map("access: {}".format, flaws)
        risks = placement_rules.problems(Survey(pages.values()))
        print(*lines, *placement_rules.describe_placement(placement), *risks, *absent, sep="\n")
        print(_verdict(reports, len(bad), flaws, len(absent)))
    return ExitCode.DONE if is_good else ExitCode.FAILED
