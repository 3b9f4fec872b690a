"""Keeps a request over HTTP, which goes to the first node that answers, away from a node of another cluster."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from kvorum.cli._lookups import connector_after_lookups
from kvorum.cli.output import fail
from kvorum.core.exit_codes import ExitCode
from kvorum_client import KvorumClient, NodeStatus
from kvorum_client._base.times import STATUS_OVERDUE_S
from kvorum_client._core.agreement import Agreement

if TYPE_CHECKING:
    from kvorum_client import Tls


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
