"""``kvorum member rebuild``: have a node replace its store, and wait until the node is ready."""

from __future__ import annotations

from time import monotonic, sleep
from typing import TYPE_CHECKING, Annotated, Any, Final, cast

import typer

from kvorum.admin.client import NO_CLUSTER, AdminClient, AdminError
from kvorum.admin.pages import tls_flags
from kvorum.cli.declare import command
from kvorum.cli.http_ports import end
from kvorum.cli.members import ANSWER_MARGIN_S, NodeId
from kvorum.cli.output import fail
from kvorum.cli.progress import progress
from kvorum.cli.target import Target, cluster, timeout_option
from kvorum.core.exit_codes import ExitCode
from kvorum.rebuild.report import Phase
from kvorum.status.advice import Options, Site
from kvorum.status.survey import Survey

if TYPE_CHECKING:
    from kvorum.status.page import Page

POLL_S: Final = 0.5

_OTHER_WAY: Final = (
    "Start the nodes that are down. If damage keeps a node from starting, or an upgrade waits for a damaged node, see "
    "docs/operations/rebuild.md#if-the-command-refuses"
)
_GOES_ON: Final = "the rebuild may go on: kvorum status shows it"

_TrustLeader = Annotated[
    bool, typer.Option("--trust-leader", help="Copy the leader's data even if the replicas differ without a majority.")
]


@command("member rebuild", cluster(timeout_option(120.0, "Seconds to wait while the rebuild makes no progress.")))
def rebuild_member(target: Target, node_id: NodeId, *, trust_leader: _TrustLeader = False) -> None:
    """Replace a node's store by a copy of the leader's. The node keeps running, and keeps its log and its vote."""
    client = target.admin(2 * ANSWER_MARGIN_S)
    try:
        report = _follow(client, _begin(client, node_id, trust_leader=trust_leader), target.timeout)
    except KeyboardInterrupt:
        fail(f"interrupted; {_GOES_ON}", ExitCode.INTERRUPTED)
    if report["phase"] == Phase.NONE:
        fail(f"node {node_id} was stopped during its rebuild, and has its old or its new store; repeat the command")
    if report["phase"] != Phase.DONE:
        fail(f"node {node_id} keeps its old store: {report['reason']}")
    if report["is_damaged"]:
        fail(f"node {node_id} has a new store, but has found damage again; kvorum status names the cause")
    verify = _advise_verify(target, client, node_id)
    target.print(f"node {node_id} has a new store, and is ready\nnext: to check all nodes, {verify}", report)


def _advise_verify(target: Target, client: AdminClient, node_id: int) -> str:
    """A status page says where the nodes run. The rebuild is done, even if none can be read."""
    tls = tls_flags(target.tls)
    try:
        page = cast("Page", client.get("/status"))
    except AdminError:
        return Site(options=Options(tls)).run(node_id, "verify")
    https = {page["node_id"]: client.answered_by} if target.http_endpoints else {}
    return Survey([page], Options(tls, https)).site.run(page["node_id"], "verify")


def _begin(client: AdminClient, node_id: int, *, trust_leader: bool) -> dict[str, Any]:
    try:
        return client.post("/admin/members/rebuild", {"node_id": node_id, "trust_leader": trust_leader})
    except AdminError as problem:
        is_unavailable = problem.code == "UNAVAILABLE"
        end(AdminError(f"{problem}. {_OTHER_WAY}") if is_unavailable else problem, change=True)


def _follow(client: AdminClient, report: dict[str, Any], timeout_s: float) -> dict[str, Any]:
    """Returns the last report. An election or a lost connection only delays the next report."""
    node_id, advanced_at, silence = report["node_id"], monotonic(), ""
    with progress(f"rebuilding node {node_id}") as show:
        show(report["received_bytes"])
        while _is_under_way(report):
            if monotonic() - advanced_at > timeout_s:
                fail(f"no progress for {timeout_s:g} s{silence}; {_GOES_ON}", ExitCode.UNKNOWN)
            sleep(POLL_S)
            try:
                before, report = report, client.post("/admin/members/rebuild/report", {"node_id": node_id})
            except AdminError as problem:
                if problem.code not in NO_CLUSTER:
                    end(problem, change=True)
                silence = f" ({problem})"
                continue
            show(report["received_bytes"] - before["received_bytes"])
            if report["progress"] != before["progress"]:
                advanced_at, silence = monotonic(), ""
    return report


def _is_under_way(report: dict[str, Any]) -> bool:
    if report["phase"] == Phase.DONE:
        return not (report["is_ready"] or report["is_damaged"])
    return report["phase"] in Phase.RUNNING
