"""Keeps a request over HTTP, which goes to the first node that answers, away from a node of another cluster."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from threading import Thread
from typing import TYPE_CHECKING, Any, Final

from kvorum.admin.client import AdminClient, AdminError
from kvorum.cli._lookups import connector_after_lookups
from kvorum.cli.output import fail
from kvorum.core.exit_codes import ExitCode
from kvorum_client import KvorumClient, NodeStatus
from kvorum_client._base.times import STATUS_OVERDUE_S
from kvorum_client._nodes.agreement import Agreement

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kvorum_client import Tls

PAGE_TIMEOUT_S: Final = 3.0


def must_name_one_cluster(endpoints: list[str], tls: Tls | None) -> None:
    """End the command if nodes of different clusters answer at these client endpoints."""
    if len(endpoints) > 1:
        agreement = Agreement(endpoints)
        for status in asyncio.run(_statuses(endpoints, tls)):
            agreement.heard(status, 0.0)
        if agreement.objection:
            fail(agreement.objection, ExitCode.NO_CLUSTER)


async def _statuses(endpoints: list[str], tls: Tls | None) -> list[NodeStatus]:
    """Only a node that runs alone makes the command wait until the later endpoints have answered or failed."""
    connector = await connector_after_lookups(endpoints, tls)
    async with KvorumClient(endpoints, connector=connector, tls=tls) as client:
        questions = [asyncio.create_task(client.status(endpoint)) for endpoint in endpoints]
        for question in questions:
            await asyncio.wait([question])
            if question.exception() is None and len(question.result().members) > 1:
                await asyncio.wait(questions, timeout=STATUS_OVERDUE_S)
                break
        for question in questions:
            question.cancel()
        answers = await asyncio.gather(*questions, return_exceptions=True)
    return [answer for answer in answers if isinstance(answer, NodeStatus)]


def must_serve_one_cluster(https: list[str], tls: Tls | None) -> None:
    """End the command if nodes of different clusters answer at these HTTP endpoints."""
    if len(https) > 1 and (problem := different_clusters(pages_at(https, tls, STATUS_OVERDUE_S))):
        fail(problem, ExitCode.NO_CLUSTER)


def pages_at(https: Iterable[str], tls: Tls | None, patience_s: float = PAGE_TIMEOUT_S) -> dict[str, dict[str, Any]]:
    """The status pages that can be read. Once a node with peers has answered, the later ones have ``patience_s``."""
    pages: dict[str, dict[str, Any]] = {}

    def read(http: str) -> None:
        with suppress(AdminError):
            pages[http] = AdminClient([http], PAGE_TIMEOUT_S, tls).get("/status")

    readers = {http: Thread(target=read, args=(http,), daemon=True) for http in https}  # a silent node delays no exit
    for reader in readers.values():
        reader.start()
    end = None
    for http, reader in readers.items():
        reader.join(None if end is None else end - time.monotonic())
        if end is None and len(pages.get(http, {}).get("members", ())) > 1:
            end = time.monotonic() + patience_s
    return {http: pages[http] for http in readers if http in pages}


def different_clusters(pages: Mapping[str, Mapping[str, Any]]) -> str | None:
    """A message if the nodes belong to more than one cluster; a node without data belongs to none."""
    clusters: dict[str, list[str]] = {}
    for endpoint, page in pages.items():
        if page.get("cluster_id"):
            clusters.setdefault(str(page["cluster_id"]), []).append(endpoint)
    if len(clusters) < 2:
        return None
    parts = "; ".join(f"{', '.join(endpoints)} to {cluster}" for cluster, endpoints in clusters.items())
    causes = "Was a snapshot restored on more than one node? Behind a tunnel, a member's address may lead elsewhere"
    return f"these nodes belong to different clusters: {parts}. {causes}"
