"""
The state of the cluster, put together from what each member says of itself. None of it needs a quorum.

Sizes and traffic of a closed cluster need a login, and members judge that by the visitor's token.
The last answer of a member that falls silent is kept, with its age.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum.console.problems import problems
from kvorum.console.source import STRANGER, RefusedError
from kvorum.observe.placement import best_informed
from kvorum_client import KvorumError
from kvorum_client._api.inspection import Inspector

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.console.source import Source, Visitor
    from kvorum.observe.placement import Placement
    from kvorum_client import KvorumClient, NodeStatus
    from kvorum_client.results import Member

KEPT_S: Final = 1.9
"""All who look within this time get the same answer. A page asks every two seconds."""
SILENT_MS: Final = 3000
SAMPLES: Final = 150
VIEWS_MAX: Final = 8
"""Of visitors who have logged in; another one replaces the least recently used."""

_OF_THE_CLUSTER: Final = ("bytes", "quota_bytes", "closed", "closed_wanted", "access_problems", "last_backup")


class Answer(NamedTuple):
    """What a node has said, and when."""

    status: NodeStatus
    overview: dict[str, Any]
    at: float

    @property
    def withholds(self) -> bool:
        """Whether it gives sizes and traffic only after a login."""
        return bool(self.overview) and "traffic" not in self.overview

    @property
    def advice(self) -> str | None:
        """Why it takes no part, if it knows."""
        awaited = self.overview.get("waits_for")
        return self.overview.get("advice") or (awaited and f"it waits for {awaited}")


class ClusterViews:
    """One view for each login, and one for everybody else."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._public = ClusterView(source, STRANGER)
        self._views: dict[Visitor, ClusterView] = {}

    async def of(self, visitor: Visitor) -> ClusterView:
        """A token that does not count gets what everybody gets."""
        if not (visitor.token and self._source.has_login):
            return self._public
        try:
            await self._source.session(visitor)
        except (RefusedError, KvorumError):
            return self._public
        view = self._views.pop(visitor) if visitor in self._views else ClusterView(self._source, visitor)
        self._views[visitor] = view
        if len(self._views) > VIEWS_MAX:
            await self._views.pop(next(iter(self._views))).close()
        return view

    async def close(self) -> None:
        """Close all clients."""
        for view in (self._public, *self._views.values()):
            await view.close()


class ClusterView:
    """The cluster as one visitor may see it."""

    def __init__(self, source: Source, visitor: Visitor) -> None:
        self._source = source
        self._visitor = visitor
        self._clients: dict[tuple[str, Visitor], KvorumClient] = {}
        self._answers: dict[int, Answer] = {}
        self._best: Answer | None = None
        """Of the node that knew most when one answered last."""
        self.leader: Answer | None = None
        """The leader's, if the leader has answered for the `current` view."""
        self._others: set[str] = set()
        """Members that are asked beside the source's endpoints."""
        self._flaw = ""
        self._asking = asyncio.Lock()
        self._view: dict[str, Any] = {}
        self._viewed_at = -math.inf

    async def current(self) -> dict[str, Any]:
        """For the page."""
        async with self._asking:
            if time.monotonic() - self._viewed_at >= KEPT_S:
                fresh = await self._survey()
                self._view, self.leader = self._describe(fresh), self._leader_among(fresh)
                self._viewed_at = time.monotonic()
        return self._view

    def _leader_among(self, fresh: set[int]) -> Answer | None:
        """A node that takes itself for the leader is none if another node knows a later term."""
        best = self._best
        return best if best is not None and best.status.node_id in fresh and best.status.role == "leader" else None

    async def _overview(self, endpoint: str, visitor: Visitor) -> Answer:
        client = self._clients.get((endpoint, visitor)) or self._source.status_client(endpoint, visitor)
        self._clients[endpoint, visitor] = client
        return Answer(*await Inspector(client).overview(), time.monotonic())

    async def _ask(self, endpoints: Iterable[str]) -> list[Answer]:
        async def ask(endpoint: str) -> Answer | None:
            try:
                answer = await self._overview(endpoint, STRANGER)
            except (KvorumError, ValueError) as problem:
                self._flaw = str(problem)
                return None
            if self._visitor.token and answer.withholds:
                # A member that does not know the token, or cannot be given it, has still said how it is.
                with contextlib.suppress(KvorumError):
                    return await self._overview(endpoint, self._visitor)
            return answer

        return [answer for answer in await asyncio.gather(*map(ask, endpoints)) if answer is not None]

    async def _survey(self) -> set[int]:
        """Ask all nodes; gives those that have answered."""
        given = self._source.endpoints()
        answers = await self._ask([*given, *self._others])
        first = [answer for answer in answers if answer.status.endpoint in given]
        if (first or self._best is not None) and not self._source.is_embedded:
            leading = max(first, key=_knowledge) if first else self._best
            assert leading is not None
            there = {answer.status.node_id for answer in first}
            others = {each.kv_endpoint for each in leading.status.members if each.node_id not in there} - set(given)
            answers += await self._ask(others - self._others)
            for gone in [each for each in self._clients if each[0] not in {*others, *given}]:
                await self._clients.pop(gone).close()
            self._others = others
            # Behind a tunnel, the address of a member may lead to another cluster. Old and empty nodes name none.
            if ours := leading.status.cluster_id:
                answers = [each for each in answers if each.status.cluster_id in {ours, "", None}]
        self._answers |= {answer.status.node_id: answer for answer in answers}
        self._best = max(answers, key=_knowledge, default=self._best)
        return {answer.status.node_id for answer in answers}

    def _describe(self, fresh: set[int]) -> dict[str, Any]:
        view: dict[str, Any] = {"embedded": self._source.is_embedded, "members": [], "traffic": [], "age_s": 0}
        view["name"] = self._source.name
        if self._best is not None:
            view |= self._describe_cluster(self._best, fresh)
        login = bool(view.get("closed")) and self._source.has_login
        if self._source.has_login:
            is_hidden = login and not self._visitor.token
        else:
            is_hidden = self._best is not None and self._best.withholds
        if is_hidden:  # an answer may be from before the cluster was closed
            backup = view["last_backup"] and {"time_ms": view["last_backup"]["time_ms"]}
            members = [member | {"bytes": None} for member in view["members"]]
            view |= {"bytes": None, "quota_bytes": None, "last_backup": backup, "members": members, "traffic": []}
        view["figures_hidden"] = is_hidden
        return view | {"login": login, "silent": not fresh, "problems": problems(view, None if fresh else self._flaw)}

    def _describe_cluster(self, best: Answer, fresh: set[int]) -> dict[str, Any]:
        status, overview, at = best
        listed = {member.node_id for member in status.members}
        self._answers = {node: answer for node, answer in self._answers.items() if node in listed | fresh}
        return self._figures(best) | {
            "age_s": 0 if fresh else time.monotonic() - at,
            "cluster_id": status.cluster_id,
            "cluster_version": status.cluster_version,
            "leader": status.leader_id,
            "term": status.term,
            "commit_index": status.commit_index,
            "members": [self._member(member, best, fresh) for member in status.members],
            "formed": overview.get("checks", {}).get("complete", True),
            "advice": best.advice,
            "outsiders": [{"id": node, "advice": self._answers[node].advice} for node in sorted(fresh - listed)],
            "placement": self._placement(fresh),
            "traffic": self._traffic(),
            "now_ms": time.time() * 1000,
        }

    def _figures(self, best: Answer) -> dict[str, Any]:
        overview = best.overview
        names = (*_OF_THE_CLUSTER, "algorithm", "engine", "step_s", "archive", "backup_failed")
        view = {name: overview.get(name) for name in (*names, "versions", "led_s", "retention_s")}
        if best.withholds:  # without TLS, the token reaches no other machine
            told = next((each.overview for each in self._answers.values() if "bytes" in each.overview), overview)
            view |= {name: told.get(name) for name in ("bytes", "quota_bytes", "last_backup")}
        return view

    def _placement(self, fresh: set[int]) -> Placement:
        return best_informed(self._answers[node].overview.get("placement", {}) for node in fresh)

    def _member(self, member: Member, best: Answer, fresh: set[int]) -> dict[str, Any]:
        """One row. A member that only the console cannot reach, as through a port-forward, is still in contact."""
        answer, is_fresh = self._answers.get(member.node_id), member.node_id in fresh
        applied: int | None
        if answer is not None and is_fresh:
            health, applied = _own_health(answer), answer.status.applied_index
        else:
            health = _heard_health(member, is_current=bool(fresh))
            applied = best.overview.get("applied", {}).get(str(member.node_id))
        row = {
            "id": member.node_id,
            "endpoint": member.kv_endpoint,
            "voter": member.voter,
            **health,
            "lag": None if applied is None else max(0, best.status.commit_index - applied),
            "stale": not is_fresh,
        }
        if answer is not None:
            status, overview, _ = answer
            row |= {"role": status.role, "release": status.server_version, "uptime_s": status.uptime_seconds}
            row |= {"bytes": overview.get("bytes"), "advice": answer.advice, "withholds": answer.withholds}
        return row

    def _traffic(self) -> list[list[float | None] | None]:
        """The sums of the nodes' rates, and the worst of their latencies; the newest last. No clocks are compared."""
        steps: list[list[list[float | None]]] = [[] for _ in range(SAMPLES)]
        for _, overview, at in self._answers.values():
            missed = int((time.monotonic() - at) / overview.get("step_s", math.inf))
            for step, sample in zip(steps[missed:], reversed(overview.get("traffic", [])), strict=False):
                step.append(sample)
        merged: list[list[float | None] | None] = []
        for samples in reversed(steps):
            columns = [[each for each in column if each is not None] for column in zip(*samples, strict=True)]
            merged.append([*map(sum, columns[:3]), *(max(each, default=None) for each in columns[3:])] or None)
        return merged

    async def close(self) -> None:
        """Close the clients."""
        for client in list(self._clients.values()):
            await client.close()


def _own_health(answer: Answer) -> dict[str, Any]:
    """The health of a member, as it says itself."""
    failed = [name for name, holds in answer.overview.get("checks", {}).items() if not holds]
    health = "not ready" if failed else "healthy"
    return {"health": health, "failed": failed, "silent_s": None} | _sickness(answer.status)


def _heard_health(member: Member, *, is_current: bool) -> dict[str, Any]:
    """The health of a member that does not answer, as a peer says."""
    silent_ms = member.last_contact_ms
    row: dict[str, Any] = {"health": "down", "failed": [], "silent_s": None if silent_ms is None else silent_ms / 1000}
    is_heard = is_current and silent_ms is not None and silent_ms < SILENT_MS
    return row | {"health": "in contact"} | _sickness(member) if is_heard else row


def _sickness(node: NodeStatus | Member) -> dict[str, Any]:
    return {"health": "sick", "sickness": node.sickness, "aside": node.aside} if node.sickness else {}


def _knowledge(answer: Answer) -> tuple[bool, int, bool, bool, int]:
    status = answer.status
    return bool(status.members), status.term, status.role == "leader", status.leader_id is not None, status.commit_index
