"""What operators get from an outvoted node, and what they don't."""

import asyncio
import json
from contextlib import closing
from http.client import HTTPConnection

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from tests.support.damage import OFTEN, fill, outvote
from tests.support.harness import administer
from tests.support.waiting import eventually


def gives_backup(node, token):
    with closing(HTTPConnection("127.0.0.1", node.port - 1000, timeout=60)) as connection:
        connection.request("GET", "/snapshot", headers={"Authorization": f"Bearer {token}"})
        response = connection.getresponse()
        return bool(response.read()) and response.status == 200


@pytest.mark.extended
async def test_outvoted_node_gives_only_its_status_and_its_own_backup(make_cluster, tmp_path):
    """One sound node runs at first, and none in the end."""
    cluster = make_cluster(3, OFTEN, patient=False)
    await cluster.serve()
    await fill(cluster)
    odd, sound, third = cluster.nodes
    async with kvorum.connect_async(cluster.url) as db:
        await kvorum.AsyncQueue(db, "jobs").put(1)

    async def shows_queue(node):
        return "kvorum_queue_jobs{" in (await asyncio.to_thread(node.http, "/metrics"))[1]

    async def run(*words):
        return await asyncio.to_thread(CliRunner().invoke, app, [*words, "--endpoints", odd.endpoint])

    await eventually(lambda: shows_queue(odd), "the metrics of the queue")
    await outvote(cluster, 7)
    third.stop()

    assert not await shows_queue(odd)
    for words in ("access", "show"), ("user", "add", "ana"), ("snapshot", "save", f"{tmp_path}/nightly/"):
        assert "outvoted" in (await run(*words)).stderr, words
    assert "outvoted" in (await asyncio.to_thread(odd.http, "/log"))[1]
    assert json.loads((await run("status", "-o", "json")).stdout)["nodes"][0]["sickness"] == "damaged"
    assert (await run("snapshot", "save", f"{tmp_path}/own")).exit_code == 0
    assert not odd.ready()

    token = (await administer(sound, "user", "add", "ana")).strip()
    await administer(sound, "grant", "ana", "admin")
    await administer(sound, "access", "close")
    await eventually(lambda: odd.page()["access"]["closed"], "the node knows that the cluster is closed")
    await eventually(lambda: asyncio.to_thread(gives_backup, odd, token), "a backup for a token")
    sound.stop()
    assert "outvoted" in (await run("snapshot", "save", f"{tmp_path}/nightly/", "--stale")).stderr
    assert (await run("snapshot", "save", f"{tmp_path}/stale", "--stale")).exit_code == 0
