"""Carries out what operators ask for over HTTP: changes of members and leader, log compaction, snapshots."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum.app.administration.last_backup import record_of, record_of_archive
from kvorum.cluster.changes import Action, Change
from kvorum.config.endpoints import dialable, same_endpoint
from kvorum.consensus.requests.reads import confirm
from kvorum.core.algorithms import ALGORITHMS, DEFAULT
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.observe.callers import Callers
from kvorum.security.accounts import LAST_BACKUP, Right
from kvorum.security.changes import ACTIONS
from kvorum_idl.endpoints import PEER_PORT_DISTANCE, join_endpoint

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping

    from kvorum.app.administration.access import AccessAdministration
    from kvorum.app.administration.log_feed import LogFeed
    from kvorum.app.administration.reclaim import Reclaimer
    from kvorum.cluster.changes import Outcome
    from kvorum.cluster.cluster import Cluster
    from kvorum.config.settings import Settings
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import NodeId
    from kvorum.rebuild.rebuilder import Rebuilder

TIMEOUT_S: Final = 30.0
TIMEOUT_S_MAX: Final = 600.0
POLL_S: Final = 0.02

_CUT_OFF: Final = (
    "no majority confirms that the state of this node is the newest; ask another node. If the majority is lost for "
    "good, stop this node and save its directory: kvorum snapshot save --from-directory. For a copy that may lack "
    "acknowledged writes: kvorum snapshot save --stale (over HTTP: /snapshot?stale=true)"
)

_DAMAGED: Final = "the data of this node is damaged; save from another node, or name all nodes with --endpoints"
_OUTVOTED: Final = (
    "a scan has outvoted the data of this node; save from another node. To save this node's data, name a file, and "
    "only this node with --endpoints"
)

_CHANGES: Final = {
    "member-add": Action.ADD,
    "member-promote": Action.PROMOTE,
    "member-remove": Action.REMOVE,
    "member-replace": Action.REPLACE,
    "leader-move": Action.TRANSFER,
}
_REPORTS: Final = {"backup-report": record_of, "archive-report": record_of_archive}
_ARGUMENTS: Final = {"node_id", "client_endpoint", "peer_endpoint", "force", "timeout_s"}
_REBUILD_FIELDS: Final = ("node_id", "phase", "reason", "received_bytes", "progress", "is_ready", "is_damaged")
_OPTIONAL_NODE: Final = {Action.ADD, Action.TRANSFER}


def http_callers(settings: Settings, access: AccessAdministration) -> Callers:
    """The rule for who may change something or take a snapshot over HTTP."""
    return Callers(
        settings.http.admin,
        [dialable(settings.advertise_endpoint)[0], socket.gethostname()],
        closed=access.closed,
        catch_up=access.catch_up,
        administrator=access.administrator,
        saver=lambda token: access.administrator(token, Right.BACKUP),
        has_cluster=access.has_cluster,
    )


class Administration:
    """
    Implements `observe.admin.AdminOperations`.

    Any node takes any request, and asks the leader where only it can act.
    """

    def __init__(
        self,
        cluster: Cluster,
        consensus: Consensus,
        access: AccessAdministration,
        wanted: Callable[[NodeId], bool] = lambda _: False,
        algorithm: str = DEFAULT,
        feed: LogFeed | None = None,
        reclaimer: Reclaimer | None = None,
        rebuilder: Rebuilder | None = None,
    ) -> None:
        """
        Store what the requests need.

        Args:
            cluster: Makes changes of the membership.
            consensus: Of this node.
            access: Users, roles and grants.
            wanted: Whether the StatefulSet wants a node, and would add it again right after its removal.
            algorithm: The cluster's consensus algorithm, which may limit what can be changed.
            feed: Reads the log for an archiver.
            reclaimer: Frees the space of expired history.
            rebuilder: Has a member replace its store.
        """
        self._feed = feed
        self._rebuilder = rebuilder
        self._reclaimer = reclaimer
        self._cluster = cluster
        self._consensus = consensus
        self._access = access
        self._standing = consensus.standing
        self._wanted = wanted
        self._algorithm = algorithm

    def _outside(self) -> Refusal | None:
        """The refusal of a node that is in no cluster; None if it is in one."""
        standing = self._standing
        if standing.removed or standing.stopping:
            return standing.gone()
        if standing.machine is None:
            text = "this node belongs to no cluster yet; use another one, or see at /status what it waits for"
            return Refusal(ErrorCode.UNAVAILABLE, text)
        return None

    def _without_data(self) -> Refusal | None:
        """The refusal of a request that needs the accounts or the record of backups, which are data too."""
        return self._standing.gone() if self._standing.damage.is_outvoted else self._outside()

    def _refusal_to(self, action: str) -> Refusal | None:
        return self._without_data() if action in ACTIONS or action in _REPORTS else self._outside()

    def members(self) -> dict[str, Any] | Refusal:
        """See `observe.admin.AdminOperations.members`."""
        standing = self._standing
        refusal = self._outside()
        if refusal is not None:
            return refusal
        consensus = self._consensus
        report = consensus.status.report()
        configuration = standing.members
        matches = standing.machine.matches() if standing.machine is not None and standing.is_leader else {}
        rows = []
        for status in report.members:
            member = configuration.member(status.node_id)
            incarnation = member.incarnation if member is not None else 0
            rows.append(
                {
                    "node_id": status.node_id,
                    "client_endpoint": status.client_endpoint,
                    "peer_endpoint": status.peer_endpoint,
                    "voter": status.voter,
                    "is_leader": status.is_leader,
                    "incarnation": f"{incarnation:016x}" if incarnation else None,
                    "health": status.health,
                    "sickness": status.sickness,
                    "aside": status.aside,
                    "last_contact_s": status.last_contact_age_s,
                    "behind": self._behind(status.node_id, report.commit_index, matches),
                }
            )
        return {
            "cluster_id": (standing.cluster_id or b"").hex(),
            "answered_by": report.node_id,
            "term": report.term,
            "leader_id": report.leader_id,
            "leader_endpoint": report.leader_endpoint,
            "commit_index": report.commit_index,
            "members": rows,
        }

    def _behind(self, node_id: int, commit_index: int, matches: Mapping[int, int]) -> int | None:
        """Committed entries that a member lacks in its log (as the leader knows) or has not applied (as it reports)."""
        consensus = self._consensus
        if node_id == self._standing.node_id:
            return max(0, commit_index - self._standing.applied_index)
        if node_id in matches:
            return max(0, commit_index - matches[node_id])
        said = consensus.contacts.reports.get(node_id)
        return None if said is None else max(0, commit_index - said.applied_index)

    def accounts(self) -> dict[str, Any] | Refusal:
        """See `observe.admin.AdminOperations.accounts`."""
        return self._without_data() or self._access.accounts()

    async def perform(self, action: str, arguments: Mapping[str, Any]) -> dict[str, Any] | Refusal:
        """See `observe.admin.AdminOperations.perform`."""
        timeout_s = arguments.get("timeout_s", TIMEOUT_S)
        if type(timeout_s) not in (int, float) or not 0 < timeout_s <= TIMEOUT_S_MAX:
            return Refusal(ErrorCode.INVALID_ARGUMENT, f"timeout_s must be a number up to {TIMEOUT_S_MAX:g}")
        if action == "log-compact":
            return await self._compact(timeout_s)
        refusal = self._refusal_to(action)
        if refusal is not None:
            return refusal
        if action == "reclaim":
            assert self._reclaimer is not None
            return await self._reclaimer.reclaim(timeout_s, while_advancing=arguments.get("while_advancing") is True)
        if action in ACTIONS:
            return await self._access.perform(action, arguments, timeout_s)
        if action in _REPORTS:
            renew = partial(_REPORTS[action], arguments, self._standing.cluster_id)
            return await self._access.keep(LAST_BACKUP, renew, timeout_s) or {}
        if action in ("member-rebuild", "rebuild-report"):
            return await self._rebuild(arguments, begin=action == "member-rebuild")
        return await self._change_members(action, arguments, timeout_s)

    async def _rebuild(self, arguments: Mapping[str, Any], *, begin: bool) -> dict[str, Any] | Refusal:
        assert self._rebuilder is not None
        if arguments.keys() - {"timeout_s", "trust_leader"} != {"node_id"} or type(arguments["node_id"]) is not int:
            return Refusal(ErrorCode.INVALID_ARGUMENT, "name the member by its number in node_id, and nothing else")
        if not isinstance(trust_leader := arguments.get("trust_leader", False), bool):
            return Refusal(ErrorCode.INVALID_ARGUMENT, "trust_leader is true or false")
        answer = await self._rebuilder.ask(arguments["node_id"], begin=begin, trust_leader=trust_leader)
        if isinstance(answer, Refusal):
            return answer
        return {name: getattr(answer, name) for name in _REBUILD_FIELDS}

    async def _change_members(
        self, action: str, arguments: Mapping[str, Any], timeout_s: float
    ) -> dict[str, Any] | Refusal:
        try:
            change = _change(_CHANGES[action], arguments)
        except ValueError as problem:
            return Refusal(ErrorCode.INVALID_ARGUMENT, str(problem))
        if (flaw := self._beyond_algorithm(change)) is not None:
            return Refusal(ErrorCode.UNSUPPORTED, f"[consensus] algorithm = {self._algorithm} {flaw}")
        if change.action == Action.REMOVE and not change.force and self._wanted(change.node_id or 0):
            text = (
                f"pod {change.node_id} is wanted by the StatefulSet and would be taken in again at once; scale the "
                "StatefulSet down, or force it to have the pod join anew with an empty data directory"
            )
            return Refusal(ErrorCode.CONFLICT, text)
        led_before = self._standing.leader
        outcome = await self._cluster.change(change, timeout_s)
        if not outcome.ok:
            return self._refusal_of(outcome)
        if change.action == Action.TRANSFER and change.node_id not in (None, led_before):
            # A follower repeats its request to each new leader, so the answer may be the target's "leads already".
            outcome = replace(outcome, text=f"node {change.node_id} leads")
        return _described(change, outcome)

    def _refusal_of(self, outcome: Outcome) -> Refusal:
        if self._standing.alone:
            return Refusal(ErrorCode.UNSUPPORTED, outcome.text)
        # Only an answer of the leader proves that the change was not made.
        code = ErrorCode.TIMEOUT if outcome.configuration is None else ErrorCode.CONFLICT
        return Refusal(code, outcome.text, *(self._standing.leader_hint() or (None, None)))

    def _beyond_algorithm(self, change: Change) -> str | None:
        """What the algorithm cannot do of a change; None if it can do it."""
        algorithm = ALGORITHMS[self._algorithm]
        if not algorithm.takes_changes:
            return "keeps the members with which the cluster was formed, and cannot move the leader"
        if change.action == Action.ADD and algorithm.node_ids is not None:
            node_id = change.node_id
            if node_id is None:
                node_id = max(member.node_id for member in self._standing.members.members) + 1
            if node_id >= algorithm.node_ids:
                return f"takes node ids below {algorithm.node_ids}; name a free one"
        return None

    async def _compact(self, timeout_s: float) -> dict[str, Any] | Refusal:
        """Flush the store, so that as much of the log as possible can be cut; then cut it."""
        applier = self._consensus.applier
        index = self._standing.applied_index
        end = self._consensus.clock() + timeout_s
        while applier.durable_index < index:
            if self._consensus.clock() >= end:
                return Refusal(ErrorCode.TIMEOUT, f"the store was not durable within {timeout_s:g} s; try again")
            applier.flush_now()
            await asyncio.sleep(POLL_S)
        before, after = self._consensus.compact_log()
        return {"base_index_before": before, "base_index": after}

    def reclaim_progress(self) -> dict[str, object]:
        """See `observe.admin.AdminOperations.reclaim_progress`."""
        assert self._reclaimer is not None
        return {"waits_for": self._reclaimer.waits_for()}

    async def snapshot(self, *, stale: bool, prefer_sound: bool = False) -> AsyncIterator[bytes] | Refusal:
        """See `observe.admin.AdminOperations.snapshot`."""
        damage, is_peer_better_off = self._standing.damage, self._standing.verdict.defers
        if damage.is_outvoted and prefer_sound:
            return Refusal(ErrorCode.UNAVAILABLE, _OUTVOTED)
        if not stale:
            if is_peer_better_off and damage.has_bad_file and not damage.is_outvoted:
                return Refusal(ErrorCode.UNAVAILABLE, _DAMAGED)
            refusal = await confirm(self._consensus.reads, self._consensus.clock, TIMEOUT_S)
            if refusal is not None:
                return refusal._replace(code=ErrorCode.UNAVAILABLE, text=_CUT_OFF)
        return self._consensus.snapshots.save()

    async def entries(self, after: int | None) -> tuple[dict[str, object], bytes] | Refusal:
        """See `observe.admin.AdminOperations.entries`."""
        assert self._feed is not None
        return self._without_data() or await self._feed.after(after)


def _change(action: str, arguments: Mapping[str, Any]) -> Change:
    """
    Parse a request, and check what does not need the leader.

    Raises:
        ValueError: A name is unknown, or a value is not allowed; the text says which.
    """
    unknown = sorted(set(arguments) - _ARGUMENTS)
    if unknown:
        msg = f"{unknown[0]!r} is not known; the names are {', '.join(sorted(_ARGUMENTS))}"
        raise ValueError(msg)
    node_id, client = arguments.get("node_id"), arguments.get("client_endpoint", "")
    if node_id is None and action not in _OPTIONAL_NODE:
        msg = "node_id is missing: the number of the member, as GET /admin/members shows it"
        raise ValueError(msg)
    if action == Action.ADD and not client:
        msg = "client_endpoint is missing: host:port at which clients reach the new node"
        raise ValueError(msg)
    if not isinstance(arguments.get("force", False), bool):
        msg = "force must be true or false"
        raise ValueError(msg)  # noqa: TRY004 - one kind of error for a bad request
    peer = arguments.get("peer_endpoint", "")
    if client and not peer and isinstance(client, str):
        try:
            host, port = dialable(client)
        except ValueError as problem:
            msg = f"client_endpoint {client[:100]!r} {problem}"
            raise ValueError(msg) from problem
        if port <= PEER_PORT_DISTANCE:
            msg = f"{client} has no peer port by default ({port} - {PEER_PORT_DISTANCE}); give peer_endpoint as well"
            raise ValueError(msg)
        peer = join_endpoint(host, port - PEER_PORT_DISTANCE)
    asked = {"action": action, "node": node_id, "client": client, "peer": peer, "force": arguments.get("force", False)}
    return Change.of_json(asked)


def _described(change: Change, outcome: Outcome) -> dict[str, Any]:
    """The outcome of a change as JSON values, with the members after it."""
    members = outcome.configuration.members if outcome.configuration is not None else ()
    node_id = change.node_id
    if change.action == Action.ADD:
        there = (m.node_id for m in members if same_endpoint(m.client_endpoint, change.client_endpoint))
        node_id = next(there, node_id)
    return {
        "text": outcome.text,
        "node_id": node_id,
        "members": [
            {
                "node_id": member.node_id,
                "client_endpoint": member.client_endpoint,
                "peer_endpoint": member.peer_endpoint,
                "voter": member.voter,
                "incarnation": f"{member.incarnation:016x}" if member.incarnation else None,
            }
            for member in members
        ],
    }
