"""Asks a console what its page would ask."""

from __future__ import annotations

import asyncio
import json

import aiohttp

from kvorum.console.web import HEADER
from kvorum_client.tuples import pack
from tests.support.harness import kvorum
from tests.support.waiting import eventually


def key(*elements):
    """What the page calls the key of a tuple."""
    return pack(elements).hex()


def folder(*elements):
    """What it calls a subspace."""
    return "t" + key(*elements)


def names(answer):
    """Of the rows of an answer."""
    return ["/".join(step["name"] for step in row["path"]) for row in answer["rows"]]


async def command(node, *arguments):
    """A command on the machine of a node; what it prints."""
    done = await asyncio.to_thread(kvorum, *arguments, "--endpoints", node.endpoint)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


OF_THIS_MACHINE = "KvorumVolumeLow"
"""Tests leave this problem out, so that they pass on a nearly full disk."""


class Page:
    """One browser's tab."""

    def __init__(self, address, token="", context=None, **headers):
        self.address, self.context = address, context or True
        self.headers = {HEADER: f"token={token}", **headers}

    @classmethod
    def of(cls, node, token="", **headers):
        """The console of a node."""
        return cls(f"http://127.0.0.1:{node.port - 1000}/console/", token, **headers)

    async def send(self, path, body=None):
        """Status, headers and text of the answer; without a body it is a GET."""
        method, options = "GET" if body is None else "POST", {"ssl": self.context, "allow_redirects": False}
        async with (
            aiohttp.ClientSession(headers=self.headers) as session,
            session.request(method, self.address + path, data=body, **options) as response,
        ):
            return response.status, response.headers, await response.text()

    async def answer(self, name, /, **arguments):
        """An answer or a refusal, which must be JSON that a browser reads."""
        status, _, text = await self.send(f"api/{name}", json.dumps(arguments))
        assert status == 200, (name, arguments, text)
        found = json.loads(text, parse_constant=_no_json)
        if name == "cluster" and "problems" in found:
            found["problems"] = [each for each in found["problems"] if each["runbook"] != OF_THIS_MACHINE]
        return found

    async def ask(self, name, /, **arguments):
        """An answer."""
        found = await self.answer(name, **arguments)
        assert "error" not in found, found
        return found

    async def code(self, name, /, **arguments):
        """That of the refusal; None if there is none."""
        return (await self.answer(name, **arguments)).get("error", {}).get("code")

    async def until(self, name, holds, /, **arguments):
        """The first answer or refusal of which something holds."""
        found = {}

        async def so():
            nonlocal found
            found = await self.answer(name, **arguments)
            return holds(found)

        try:
            await eventually(so, f"another answer to {name}", pause=0.1)
        except AssertionError as problem:
            problem.add_note(str(found | {"traffic": "..."}))
            raise
        return found

    async def problems(self, *wanted):
        """The view of the cluster, once it links exactly these runbooks."""

        def holds(view):
            return {each["runbook"] for each in view["problems"]} == set(wanted)

        return await self.until("cluster", holds)


def _no_json(name):
    raise AssertionError(name)


NEW = {"name": "new", "form": "json", "text": "1"}


def standalone(make_cluster, settings):
    """A node without a list of peers serves at once."""
    cluster = make_cluster(1).alone()
    (node,) = cluster.nodes
    cluster.config.write_text(settings)
    node.arguments = ["--config", str(cluster.config), "--db-path", "data", "--port", str(node.port)]
    node.environment["KVORUM_HTTP__ENABLED"] = "true"
    return cluster


async def started(make_cluster, settings="", nodes=1, *, patient=True):
    cluster = make_cluster(nodes, settings, patient=patient) if nodes > 1 else standalone(make_cluster, settings)
    return cluster, await cluster.serve()


async def user(node, name, *grants):
    token = await command(node, "user", "add", name)
    for grant in grants:
        await command(node, "grant", name, *grant.split())
    return token
