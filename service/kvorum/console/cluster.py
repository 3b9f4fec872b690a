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
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum.admin.pages import page_of
from kvorum.console.kept import Kept
from kvorum.console.source import STRANGER, RefusedError
from kvorum.status.placement import find_placement
from kvorum.status.problems import diagnose
from kvorum.status.survey import Survey, knowledge
from kvorum_client import KvorumError
from kvorum_client._api.inspection import Inspector
from kvorum_idl.endpoints import HTTP_PORT_DISTANCE, join_endpoint, split_endpoint

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.console.source import Source, Visitor
    from kvorum.status.page import Page
    from kvorum.status.survey import Node
    from kvorum_client import KvorumClient, NodeStatus

KEPT_S: Final = 1.9
"""All who look within this time get the same answer. A page asks every two seconds."""
SAMPLES: Final = 150
VIEWS_MAX: Final = 8
"""Of visitors who have logged in."""

_OF_THE_CLUSTER: Final = ("bytes", "quota_bytes", "closed", "last_backup")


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
    def page(self) -> Page:
        """For the diagnosis."""
        return page_of(self.status, self.overview)


class ClusterViews:
    """One view for each login, and one for everybody else."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._public = ClusterView(source, STRANGER)
        self._views = Kept(partial(ClusterView, source), VIEWS_MAX)

    async def of(self, visitor: Visitor) -> ClusterView:
        """A token that does not count gets what everybody gets."""
        if not (visitor.token and self._source.has_login):
            return self._public
        try:
            await self._source.session(visitor)
        except RefusedError, KvorumError:
            return self._public
        return self._views.use(visitor)

    def log_out(self, visitor: Visitor) -> None:
        """End the visitor's view."""
        self._views.end(visitor)

    async def close(self) -> None:
        """Close all clients."""
        await asyncio.gather(self._public.close(), self._views.close())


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
        self._own_id: int | None = None
        """Of the node that serves this console."""
        self._asking = asyncio.Lock()
        self._view: dict[str, Any] = {}
        self._viewed_at = -math.inf

    async def current(self) -> dict[str, Any]:
        """For the page."""
        async with self._asking:
            if time.monotonic() - self._viewed_at >= KEPT_S:
                fresh = await self._survey()
                self._view, self.leader = self._describe(await self._pages(fresh)), self._leader_among(fresh)
                self._viewed_at = time.monotonic()
        return self._view

    async def _pages(self, fresh: set[int]) -> dict[int, Page]:
        pages = {node_id: self._answers[node_id].page for node_id in fresh}
        if pages and (own := await self._source.own_state()) and own["node_id"] in pages:
            self._own_id, page = own["node_id"], pages[own["node_id"]]
            page |= own | {"kubernetes": page.get("kubernetes", {}) | own.get("kubernetes", {})}
        return pages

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

    def _describe(self, pages: dict[int, Page]) -> dict[str, Any]:
        view: dict[str, Any] = {"embedded": self._source.is_embedded, "members": [], "traffic": [], "age_s": 0}
        view["name"] = self._source.name
        if self._best is not None:
            view |= self._describe_cluster(self._best, pages)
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
        problems = diagnose(pages.values(), time.time() * 1000, self._source.options, f"no node answers: {self._flaw}")
        shown = [{"level": p.level, "runbook": p.alert, "text": p.text, "way_out": p.way_out} for p in problems]
        return view | {"login": login, "silent": not pages, "problems": shown}

    def _describe_cluster(self, best: Answer, pages: dict[int, Page]) -> dict[str, Any]:
        status, _, at = best
        kept = {member.node_id for member in status.members} | pages.keys()
        self._answers = {node: answer for node, answer in self._answers.items() if node in kept}
        survey = Survey(pages.values() or [best.page])
        return self._figures(best) | {
            "age_s": 0 if pages else time.monotonic() - at,
            "cluster_id": status.cluster_id,
            "cluster_version": status.cluster_version,
            "leader": status.leader_id,
            "term": status.term,
            "commit_index": status.commit_index,
            "members": [self._member(survey, node, is_current=bool(pages)) for node in survey.members],
            "placement": find_placement(pages.values()),
            "traffic": self._traffic(),
            "now_ms": time.time() * 1000,
        }

    def _figures(self, best: Answer) -> dict[str, Any]:
        overview = best.overview
        names = (*_OF_THE_CLUSTER, "algorithm", "engine", "step_s", "archive")
        view = {name: overview.get(name) for name in (*names, "versions", "led_s", "retention_s")}
        if best.withholds:  # without TLS, the token reaches no other machine
            told = next((each.overview for each in self._answers.values() if "bytes" in each.overview), overview)
            view |= {name: told.get(name) for name in ("bytes", "quota_bytes", "last_backup")}
        return view

    def _member(self, survey: Survey, node: Node, *, is_current: bool) -> dict[str, Any]:
        """One row. If no node answers any more, ``survey`` is of the last answer."""
        is_fresh = is_current and bool(node.page)
        row = {
            "id": node.node_id,
            "endpoint": node.seat["client_endpoint"],
            "console": self._console_of(node),
            "voter": node.seat["voter"],
            "health": _health(node) if is_current else "down",
            "failed": node.failed if is_fresh else [],
            "sickness": node.sickness,
            "aside": node.aside,
            "silent_s": None if is_fresh else node.seat["last_contact_s"],
            "lag": survey.lag(node),
            "stale": not is_fresh,
        }
        if (answer := self._answers.get(node.node_id)) is not None:
            status, overview, _ = answer
            row |= {"role": status.role, "release": status.server_version, "uptime_s": status.uptime_seconds}
            row |= {"bytes": overview.get("bytes"), "withholds": answer.withholds}
        return row

    def _console_of(self, node: Node) -> str | None:
        """The address of another node's console. A node that has not said has the default port, and TLS like others."""
        if self._source.is_embedded or node.node_id == self._own_id or not node.seat["client_endpoint"]:
            return None
        host, port = split_endpoint(node.seat["client_endpoint"])
        told = {
            node_id: answer.overview["http"] for node_id, answer in self._answers.items() if "http" in answer.overview
        }
        default = {"port": max(0, port - HTTP_PORT_DISTANCE), "tls": any(each["tls"] for each in told.values())}
        http = told.get(node.node_id, default)
        scheme = "https" if http["tls"] else "http"
        return f"{scheme}://{join_endpoint(host, http['port'])}/console/" if http["port"] else None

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
        """Close the clients, after a survey that may be making more of them."""
        async with self._asking:
            for client in self._clients.values():
                await client.close()


def _health(node: Node) -> str:
    if node.is_down:
        return "down"
    if node.sickness:
        return "sick"
    if not node.page:
        return "in contact"
    return "not ready" if node.failed else "healthy"


def _knowledge(answer: Answer) -> tuple[bool, int, bool, bool, int]:
    return knowledge(answer.page)
