"""Asks the nodes for entries, staying with one for as long as it answers."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass, fields
from http.client import HTTPException
from typing import TYPE_CHECKING, Any, Final

from kvorum.admin.client import AdminError
from kvorum.core.entries import parse_records

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from kvorum.admin.client import AdminClient
    from kvorum.backup.catalogue import Timeline
    from kvorum.core.entries import Entry

TIMEOUT_S: Final = 4.0
"""A node that is silent for so long is passed over."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A node's answer to ``GET /log`` (docs/internals/formats/archive.md)."""

    entries: list[Entry]
    cluster_id: str
    applied: int
    time_ms: int
    crc: int
    last_backup: int
    last_backup_keys: list[str] | None
    archiver: dict[str, Any]
    last_backup_bytes: int

    def confirms(self, last: int, crc: int) -> bool | None:
        """Whether the entry that was asked for, at this index, has this CRC; None if the node cannot tell."""
        if self.applied < last:
            return False
        return self.crc == crc if self.crc and crc else None


class Nodes:
    """Any node of the cluster will do: it has a majority confirm that it shows all that was acknowledged."""

    def __init__(self, https: Sequence[str], client: Callable[[float, list[str]], AdminClient]) -> None:
        """``client`` takes a timeout and HTTP endpoints."""
        self._https, self._client = list(https), client
        self._cluster_id: str | None = None
        """The cluster that is followed. Another one takes its place only when none of its nodes answers."""

    def client(self, timeout_s: float) -> AdminClient:
        """Return an admin client for all nodes, beginning with the one that answered last."""
        return self._client(timeout_s, self._https)

    def entries(self, after: int | None) -> Answer:
        """
        The next entries. They, or the CRC of the entry before them, are missing only if no node that answers has them.

        Raises:
            AdminError: No node answers, or several clusters do, and none of them is followed yet.
        """
        answer = self._first_answer(self._https, after)
        if answer.cluster_id != self._cluster_id and len(self._https) > 1:
            clusters = self._clusters()
            if self._cluster_id in clusters:  # a member was restarted empty and alone
                return self._first_answer(clusters[self._cluster_id], after)
            if clusters.keys() - {answer.cluster_id}:
                parts = "; ".join(f"{', '.join(https)} to {cluster_id}" for cluster_id, https in clusters.items())
                message = f"the nodes belong to different clusters: {parts}"
                raise AdminError(message)
        self._cluster_id = answer.cluster_id
        return answer

    def _clusters(self) -> dict[str, list[str]]:
        """The endpoints that answer, by their cluster."""
        clusters: dict[str, list[str]] = {}
        for http in self._https:
            with suppress(AdminError):
                clusters.setdefault(self._ask(http, None).cluster_id, []).append(http)
        return clusters

    def _first_answer(self, https: Sequence[str], after: int | None) -> Answer:
        lacking, problems = None, []
        for http in https:
            try:
                answer = self._ask(http, after)
            except AdminError as problem:
                problems.append(problem)
                continue
            if after is None or answer.crc or answer.applied < after:
                number = self._https.index(http)
                self._https = self._https[number:] + self._https[:number]
                return answer
            lacking = answer if lacking is None or answer.entries else lacking
        if lacking is None:  # a node's refusal says more than another's silence
            raise min(problems, key=lambda problem: str(problem).startswith("no node answers"))
        return lacking

    def _ask(self, http: str, after: int | None) -> Answer:
        with self._client(TIMEOUT_S, [http]).open(
            "GET", "/log" if after is None else f"/log?after={after}"
        ) as response:
            try:
                head = json.loads(response.headers.get("Kvorum-Log", ""))
                known = {field.name: head[field.name] for field in fields(Answer)[1:]}
                return Answer(parse_records(response.read()), **known)
            except (OSError, HTTPException, ValueError, KeyError, TypeError) as problem:
                message = f"the answer of {http} cannot be read: {problem!r}"
                raise AdminError(message) from problem

    def report(self, report: Mapping[str, object]) -> None:
        """Tell the cluster how the archive stands; raises AdminError."""
        self.client(TIMEOUT_S).post("/admin/archive", {**report, "timeout_s": TIMEOUT_S - 1})


def set_back(nodes: Nodes, timeline: Timeline) -> str | None:
    """Why the cluster's log is not the one that the prefix has, which was listed before; None if it may be."""
    if not timeline.last:
        return None
    last, crc = (timeline.end.last, timeline.end.crc) if timeline.end else (timeline.last, 0)
    answer = nodes.entries(last)
    if answer.cluster_id != timeline.cluster_id:
        return None
    if answer.applied >= timeline.last and answer.confirms(last, crc) is not False:
        return None
    return (
        f"the cluster's log is not the one that was archived up to version {timeline.last}: were all its volumes "
        "set back to a copy? Archive to another prefix, and save there too"
    )
