"""``kvorum member`` and ``kvorum leader``: show and change the members and the leader."""

from __future__ import annotations

import asyncio
import re
import threading
from typing import TYPE_CHECKING, Any, Final, Literal, NoReturn

from kvorum.cli.admin_client import NO_CLUSTER, AdminClient, AdminError, end, http_endpoints
from kvorum.cli.nodes import Asked, newest_view, without_leader
from kvorum.cli.output import OutputFormat, console, fail, print_json, read_endpoint, say_waiting, show_behind
from kvorum.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

ANSWER_MARGIN_S: Final = 5.0
"""Added to the command's timeout when waiting for a node, so that the node's own answer is shown."""

NOTICE_S: Final = 1.5
"""After this long without an answer, tell the user if there is no leader."""

SILENT_S: Final = 3.0
"""A member that was not heard for this long is shown as silent; members report once a second."""


class MemberCommand:
    """One command, with the nodes it asks."""

    def __init__(self, endpoints: str, https: str | None, timeout_s: float, output: OutputFormat) -> None:
        self._client = AdminClient(http_endpoints(endpoints, https), timeout_s + ANSWER_MARGIN_S)
        self._asked = Asked(endpoints, None)
        self._timeout_s = timeout_s
        self._output = output

    def list_members(self) -> NoReturn:
        """Print the members, and whether there is a leader."""
        document = self._get("/admin/members")
        if self._output is OutputFormat.JSON:
            print_json(document)
        else:
            _print_members(document)
        raise SystemExit(ExitCode.NO_CLUSTER if document.get("leader_id") is None else ExitCode.DONE)

    def add(self, endpoint: str, peer_endpoint: str | None, node_id: int | None) -> NoReturn:
        """Add a node as a learner."""
        arguments: dict[str, object] = {"client_endpoint": read_endpoint(endpoint)}
        if peer_endpoint is not None:
            arguments["peer_endpoint"] = read_endpoint(peer_endpoint)
        if node_id is not None:
            arguments["node_id"] = node_id
        document = self._post("/admin/members/add", arguments)
        added = document["node_id"]
        next_step = (
            f"start it with an empty data directory: kvorum serve -n {added}, with a file that lists all members "
            "and it; it becomes a voter by itself once it has caught up (kvorum member list)"
        )
        # Do not advise an empty directory for a node that was a member before: it may hold data.
        waits = any(
            member["node_id"] == added and not member["voter"] and member["incarnation"] is None
            for member in document["members"]
        )
        self._done(document, next_step if waits else None)

    def promote(self, node_id: int, *, force: bool) -> NoReturn:
        """Make a learner a voter now."""
        self._done(self._post("/admin/members/promote", {"node_id": node_id, "force": force}), None)

    def remove(self, node_id: int, *, force: bool) -> NoReturn:
        """Remove a node for good."""
        document = self._post("/admin/members/remove", {"node_id": node_id, "force": force})
        self._done(document, "stop its process and delete its data directory, which cannot be used again")

    def replace(self, node_id: int, endpoint: str | None, peer_endpoint: str | None, *, force: bool) -> NoReturn:
        """Let a node come back with an empty data directory."""
        arguments: dict[str, object] = {"node_id": node_id, "force": force}
        if endpoint is not None:
            arguments["client_endpoint"] = read_endpoint(endpoint)
        if peer_endpoint is not None:
            arguments["peer_endpoint"] = read_endpoint(peer_endpoint)
        document = self._post("/admin/members/replace", arguments)
        self._done(
            document,
            f"start node {node_id} with an empty data directory; it becomes a voter by itself once it has caught up "
            "(kvorum member list)",
        )

    def show_leader(self) -> NoReturn:
        """Print the leader, if there is one."""
        document = self._get("/admin/members")
        leader, term = document.get("leader_id"), document.get("term")
        endpoint = document.get("leader_endpoint")
        if self._output is OutputFormat.JSON:
            print_json({"leader_id": leader, "leader_endpoint": endpoint, "term": term})
        elif leader is None:
            print("no leader is known; look at the nodes with kvorum status")
        else:
            print(f"node {leader} at {endpoint} leads in term {term}")
        raise SystemExit(ExitCode.NO_CLUSTER if leader is None else ExitCode.DONE)

    def move_leader(self, node_id: int | None) -> NoReturn:
        """Move leadership."""
        self._done(self._post("/admin/leader/move", {} if node_id is None else {"node_id": node_id}), None)

    # --- asking and telling ---

    def _get(self, path: str) -> dict[str, Any]:
        try:
            return self._client.get(path)
        except AdminError as problem:
            end(problem, change=False)

    def _post(self, path: str, arguments: Mapping[str, object]) -> dict[str, Any]:
        answered = threading.Event()
        threading.Thread(target=self._say_waiting, args=(answered,), daemon=True).start()
        try:
            return self._client.post(path, {**arguments, "timeout_s": self._timeout_s})
        except AdminError as problem:
            reason = self._without_leader() if problem.code in NO_CLUSTER else None
            end(AdminError(f"{reason}; {problem}", problem.code) if reason else problem, change=True)
        except KeyboardInterrupt:
            text = "interrupted; the change may still be made: check with kvorum member list"
            fail(text, ExitCode.INTERRUPTED)

        finally:
            answered.set()

    def _say_waiting(self, answered: threading.Event) -> None:
        while not answered.wait(NOTICE_S):
            reason = self._without_leader()
            if reason is not None:
                say_waiting(reason)
                return

    def _without_leader(self) -> str | None:
        """Why no change can be made; None if a leader is known."""
        nodes = asyncio.run(self._asked.find_nodes())
        view = newest_view(node.answer for node in nodes)
        return without_leader(nodes) if view is None or view.leader_id is None else None

    def _done(self, document: Mapping[str, object], next_step: str | None) -> NoReturn:
        if self._output is OutputFormat.JSON:
            print_json(document)
        else:
            print(document["text"])
            if next_step is not None:
                print(f"next: {next_step}")
        raise SystemExit(ExitCode.DONE)


def compact_logs(endpoints: str, https: str | None, timeout_s: float, output: OutputFormat) -> NoReturn:
    """Make every node cut its log; fails if one of them does not."""
    text = "the log begins after index {:,}"
    refusals, all_refused = _ask_each(endpoints, https, "/admin/log/compact", "base_index", text, timeout_s, output)
    if all_refused and NO_CLUSTER.issuperset(refusals):
        raise SystemExit(ExitCode.NO_CLUSTER)
    raise SystemExit(ExitCode.FAILED if refusals else ExitCode.DONE)


def reclaim_space(endpoints: str, https: str | None, timeout_s: float, output: OutputFormat) -> NoReturn:
    """Make one node after the other sweep and compact its store; fails if one of them does not."""
    text = "the store has {:,} bytes; it keeps what was deleted within the retention"
    refusals, all_refused = _ask_each(endpoints, https, "/admin/reclaim", "bytes", text, timeout_s, output)
    if not NO_CLUSTER.issuperset(refusals):
        raise SystemExit(ExitCode.FAILED)
    if "TIMEOUT" in refusals:
        raise SystemExit(ExitCode.UNKNOWN)
    raise SystemExit(ExitCode.NO_CLUSTER if all_refused else ExitCode.INCOMPLETE if refusals else ExitCode.DONE)


def _ask_each(
    endpoints: str, https: str | None, path: str, field: str, text: str, timeout_s: float, output: OutputFormat
) -> tuple[list[str], bool]:
    """Post to each node, and print one number of its answer; returns the codes of refusals, and whether all refused."""
    answers: dict[str, object] = {}
    refusals: list[str] = []
    for http in http_endpoints(endpoints, https):
        try:
            client = AdminClient([http], timeout_s + ANSWER_MARGIN_S)
            answers[http] = client.post(path, {"timeout_s": timeout_s})[field]
        except AdminError as problem:
            refusals.append(problem.code)
            answers[http] = str(problem)
    if output is OutputFormat.JSON:
        print_json(answers)
    else:
        for http, answer in answers.items():
            print(f"{http}: {text.format(answer) if isinstance(answer, int) else answer}")
    return refusals, len(refusals) == len(answers)


def _print_members(document: Mapping[str, Any]) -> None:
    from rich.table import Table

    terminal, members = console(), document["members"]
    # The names of pods differ only in their first label. A terminal shows the rest once; scripts get all of it.
    domain = _common_domain(members) if terminal.is_terminal else ""
    table = Table(caption=f"host names end in {domain}" if domain else None, caption_justify="left")
    for heading in ("node", "role", "client endpoint", "peer endpoint", "data directory", "health", "behind", "heard"):
        justify: Literal["left", "right"] = "right" if heading in {"node", "behind", "heard"} else "left"
        table.add_column(heading, justify=justify, overflow="fold")
    for member in members:
        role = "voter" if member["voter"] else "learner"
        heard = member.get("last_contact_s")
        table.add_row(
            str(member["node_id"]),
            f"[green]{role}, leader[/green]" if member["node_id"] == document.get("leader_id") else role,
            member["client_endpoint"].replace(f"{domain}:", ":"),
            (member["peer_endpoint"] or "-").replace(f"{domain}:", ":"),
            member.get("incarnation") or "not seen yet",
            _show_health(member),
            show_behind(member.get("behind"), document.get("commit_index", 0)),
            "-" if heard is None else f"{heard:.1f} s",
        )
    terminal.print(table)
    if document.get("leader_id") is None:
        terminal.print("[red]no leader[/red]")


def _common_domain(members: Sequence[Mapping[str, Any]]) -> str:
    """What follows the first label in all host names, with its dot; empty if they differ, or are addresses."""
    endpoints = filter(None, (member[name] for member in members for name in ("client_endpoint", "peer_endpoint")))
    found = (re.fullmatch(r"[\w-]+(\.[\w.-]*[A-Za-z][\w.-]*):\d+", endpoint) for endpoint in endpoints)
    domains = {match[1] if match else "" for match in found}
    return domains.pop() if len(domains) == 1 else ""


def _show_health(member: Mapping[str, Any]) -> str:
    """The health to show. A silent member keeps its last health until the timeout, so show its silence instead."""
    health, heard = member.get("health", "-"), member.get("last_contact_s")
    if member.get("incarnation") is None:
        return "not seen yet"
    return f"silent for {heard:.0f} s" if health != "unreachable" and (heard or 0) >= SILENT_S else health
