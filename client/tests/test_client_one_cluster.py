"""The addresses of a client must lead to one cluster. A restored cluster is followed, and an empty node is not."""

from __future__ import annotations

import asyncio

import pytest

import kvorum_idl
from kvorum_client import KvorumClient, UnavailableError
from kvorum_client._connections import names, pool

OURS, OTHER = "0a" * 16, "0b" * 16


@pytest.fixture
def form(status_of):
    """Make nodes one cluster. The first leads, and each answers its status after ``delay_s``."""

    def formed(cluster_id, *nodes, delay_s=0.0):
        members = [kvorum_idl.MemberInfo(node_id=n, kv_endpoint=it.endpoint, voter=True) for n, it in enumerate(nodes)]
        for number, node in enumerate(nodes):
            status = status_of(number, nodes[0].endpoint, role="follower" if number else "leader")
            status |= {"cluster_id": cluster_id, "members": members}
            node.on("getStatus", lambda _, status=status: asyncio.sleep(delay_s, status))
            node.on("get", {"found": True, "value": cluster_id.encode()})

    return formed


def silence(*nodes):
    for node in nodes:
        for method in ("getStatus", "setKey", "get"):
            node.on(method, lambda _: asyncio.Future())


async def restart(node):
    await node.stop()
    node.calls.clear()
    await node.start(int(node.endpoint.rpartition(":")[2]))


def client_of(nodes, **options):
    return KvorumClient([node.endpoint for node in nodes], timeout_s=30.0, **options)


async def until_refused(client):
    """Calls may reach the client's own cluster until the other one has answered."""
    with pytest.raises(UnavailableError, match="different clusters") as refusal:  # noqa: PT012 - see above
        for _ in range(1000):
            await client.set(b"k", b"v")
            await asyncio.sleep(0.1)
    return str(refusal.value)


@pytest.mark.parametrize("strategy", ["leader", "round_robin"])
async def test_lone_node_that_answers_first_gets_no_call(nodes, form, strategy):
    """The refusal names each address with its cluster. The statuses stay readable."""
    lone, *others = nodes
    form(OTHER, lone)
    form(OURS, *others, delay_s=0.3)
    calls = [
        lambda client: client.set(b"k", b"v"),
        lambda client: client.get(b"k"),
        lambda client: client.renew_lease(7),
        lambda client: client.caller.call("watch", {"ranges": []}),
    ]
    for call in calls:
        async with client_of(nodes, strategy=strategy) as client:
            with pytest.raises(UnavailableError, match="different clusters") as refusal:
                await call(client)
            assert [each.cluster_id for each in (await client.status_all()).values()] == [OTHER, OURS, OURS]
        assert f"{lone.endpoint} to {OTHER}" in str(refusal.value)
        assert f"{', '.join(sorted(node.endpoint for node in others))} to {OURS}" in str(refusal.value)

    assert {name for node in nodes for name in node.names()} == {"getStatus"}


async def test_watch_waits_until_one_cluster_is_left(nodes, form):
    """It reports no change of the stray node meanwhile."""
    lone, *others = nodes
    form(OTHER, lone)
    form(OURS, *others, delay_s=0.3)
    for node in nodes:
        event = kvorum_idl.WatchEvent(version=2, type="set", column_family="default", key=b"k", value=b"v")
        node.on("watch", {"success": True, "events": [event], "resume_version": 2})
    async with client_of(nodes) as client:
        waiting = asyncio.ensure_future(anext(client.watch(from_version=1)))
        await asyncio.sleep(3)
        assert not waiting.done()
        await lone.stop()
        await waiting
    assert "watch" not in lone.names()


async def test_two_whole_clusters_are_refused(nodes, form, make_node):
    """Not only a node that runs alone counts as another cluster."""
    fourth = make_node()
    await fourth.start()
    form(OURS, *nodes[:2])
    form(OTHER, nodes[2], fourth, delay_s=0.1)
    async with client_of(nodes[1:]) as client:
        with pytest.raises(UnavailableError, match="different clusters"):
            await client.set(b"k", b"v")
    await fourth.stop()


@pytest.mark.parametrize("lost", [0, 1])
@pytest.mark.parametrize("end", ["stops", "falls silent", "joins"])
async def test_node_that_restarts_empty_under_a_program(nodes, form, lost, end):
    """It was the leader, or a follower. The program goes on as soon as that node is no database of its own."""
    form(OURS, *nodes)
    lone, others = nodes[lost], [node for node in nodes if node is not nodes[lost]]
    async with client_of(nodes) as client:
        await client.set(b"k", b"v")
        form(OURS, *others, lone, delay_s=0.3)
        form(OTHER, lone)
        await restart(lone)
        assert lone.endpoint in await until_refused(client)
        assert set(lone.names()) == {"getStatus"}

        if end == "stops":
            await lone.stop()
        elif end == "joins":
            form(OURS, *others, lone)
        else:
            silence(lone)
        assert await client.get(b"k") == OURS.encode()


async def test_outage_of_the_cluster_does_not_hand_its_calls_to_the_lone_node(nodes, form):
    """A node that ran beside the cluster is not its successor."""
    lone, *others = nodes
    form(OTHER, lone)
    form(OURS, *others)
    async with client_of(nodes) as client:
        await until_refused(client)
        silence(others[0])
        await others[1].stop()
        for _ in range(4):
            await until_refused(client)
    assert set(lone.names()) == {"getStatus"}


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("old", ["stop", "fall silent"])
async def test_cluster_that_is_restored_at_the_same_addresses_is_followed(nodes, form, size, old):
    """Also while only its first node runs."""
    form(OURS, *nodes)
    async with client_of(nodes) as client:
        assert await client.get(b"k") == OURS.encode()
        silence(*nodes)
        for node in nodes if old == "stop" else ():
            await node.stop()
        form(OTHER, *nodes[:size])
        for node in nodes[:size]:
            await restart(node)
        assert await client.get(b"k") == OTHER.encode()


@pytest.mark.parametrize(
    ("members", "given", "longest_s"),
    [(3, 3, 0.1), (2, 3, 0.1), (2, 2, 0.5), (1, 3, 2.0)],
    ids=["a member", "no member", "one of two", "beside a lone node"],
)
async def test_silent_address_delays_the_start_only_if_it_could_outweigh_the_others(
    nodes, form, members, given, longest_s
):
    """The loop counts only the time in which it waits."""
    form(OURS, *nodes[:members])
    silence(*nodes[min(members, 2) :])
    clock = asyncio.get_running_loop().time
    async with client_of([*nodes[: given - 1], nodes[2]]) as client:
        began = clock()
        assert await client.get(b"k") == OURS.encode()
        assert clock() - began < longest_s


@pytest.mark.parametrize("given", [1, 3])
async def test_greetings_answer_the_first_questions(nodes, form, monkeypatch, given):
    """A new client sends each given address its greeting and its name, and no further question."""
    monkeypatch.setattr(pool, "USUAL_REPLY_S", 30.0)
    form(OURS, *nodes, delay_s=0.02)
    async with client_of(nodes[:given]) as client:
        await client.caller.nodes.look()
        assert [sum(not request.program for _, request in node.calls) for node in nodes[:given]] == [1] * given


@pytest.fixture
async def name(nodes, monkeypatch):
    """One name for the three nodes. Its answers rotate. Each address stands for a port of loopback."""
    loop = asyncio.get_running_loop()
    ports = {f"192.0.2.{number}": int(node.endpoint.rpartition(":")[2]) for number, node in enumerate(nodes)}
    addresses, connect = [*ports], loop.create_connection

    async def look_up(*_):
        addresses.append(addresses.pop(0))
        return [*addresses]

    monkeypatch.setattr(names, "look_up", look_up)
    monkeypatch.setattr(
        loop, "create_connection", lambda new, host, port, **_: connect(new, "127.0.0.1", ports.get(host, port))
    )
    return "db.test:9090"


@pytest.mark.parametrize("size", [1, 2])
async def test_name_that_leads_to_two_clusters_gets_no_call(nodes, form, name, size):
    """Whichever address comes first. Once the stray node has stopped, the same client goes on."""
    form(OTHER, nodes[2])
    form(OURS, *nodes[:size])
    if size == 1:
        await nodes[1].stop()
    for _ in nodes:
        async with KvorumClient([name], timeout_s=3) as client:
            with pytest.raises(UnavailableError, match="different clusters"):
                await client.set(b"k", b"v")
    async with KvorumClient([name], timeout_s=30) as client:
        await until_refused(client)
        assert {method for node in nodes for method in node.names()} == {"getStatus"}
        await nodes[2].stop()
        assert await client.get(b"k") == OURS.encode()


@pytest.mark.parametrize(("size", "longest_s"), [(3, 0.6), (1, 2.0)])
async def test_silent_address_of_a_name_delays_only_the_start(nodes, form, name, size, longest_s):
    """The loop counts only the time in which it waits."""
    form(OURS, *(nodes if size == 3 else nodes[1:2]))
    silence(nodes[2])
    clock = asyncio.get_running_loop().time
    async with KvorumClient([name], timeout_s=30) as client:
        began = clock()
        assert await client.get(b"k") == OURS.encode()
        assert clock() - began < longest_s
