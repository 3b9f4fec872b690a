"""What a peer says that is not true: it removes no node, ends no process and stops no write."""

from __future__ import annotations

import asyncio
import contextlib
import random
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest

from kvorum.consensus.base import frames
from kvorum.core.ports import Greeting
from kvorum.peers.frames import (
    FRAME_HEADER_BYTES,
    HANDSHAKE_HEADER_BYTES,
    FrameKind,
    HandshakeKind,
    decode_greeting,
    encode_greeting,
    encode_handshake,
    encode_ping,
    frame_header,
    handshake_bytes,
)
from kvorum.raft import codec
from kvorum.raft.messages import AppendReply, AppendRequest, CommitNotice, Heartbeat, HeartbeatReply
from tests.support.harness import Writers
from tests.support.waiting import eventually
from tests.support.wire import raw_connection, set_key

if TYPE_CHECKING:
    from asyncio import StreamReader, StreamWriter
    from collections.abc import Callable, Sequence

    from tests.support.harness import Cluster, Node

RANDOM = random.Random(20261217)
DROPPED = "kvorum_peer_frames_dropped_total"


async def read_handshake(reader: StreamReader) -> tuple[int, bytes]:
    """Kind and body of one handshake message."""
    header = await reader.readexactly(HANDSHAKE_HEADER_BYTES)
    return header[9], await reader.readexactly(handshake_bytes(header) - len(header))


@pytest.mark.extended
async def test_peer_that_says_a_node_was_removed_removes_nobody(make_cluster: Callable[..., Cluster]) -> None:
    """The leader is gone, and what listens in its place refuses everybody: two of three go on, and show it."""
    cluster = make_cluster(patient=False)
    gone = await cluster.serve()
    number, cluster_id = str(cluster.nodes.index(gone)), gone.page()["cluster_id"]
    survivors = await cluster.followers()
    gone.kill()

    async def refuse(reader: StreamReader, writer: StreamWriter) -> None:
        with contextlib.suppress(OSError, EOFError):
            _, body = await read_handshake(reader)
            reason = (
                f"incarnation {decode_greeting(body).incarnation:016x} holds no seat in this cluster: it was removed "
                f"or replaced; empty its data directory (configuration 999999999999999 of cluster {cluster_id})"
            )
            writer.write(encode_handshake(HandshakeKind.REFUSED, reason.encode()))
            await writer.drain()
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1", gone.port - 2000), Writers(survivors) as writers:
        for node in survivors:

            async def shown(node: Node = node) -> bool:
                refusals = (await asyncio.to_thread(node.page)).get("refused_by", {})
                return f"of cluster {cluster_id}" in refusals.get(number, "")

            await eventually(shown, f"{node} shows that it is refused")
        await writers.acknowledged(200)
        assert [node.page()["membership"] for node in survivors] == ["voter", "voter"]

    async def over() -> bool:
        return not any(["refused_by" in await asyncio.to_thread(node.page) for node in survivors])

    await eventually(over, "nobody refuses them any more, and they say so")
    gone.start()
    await cluster.is_one(writers.outcomes.acknowledged)
    assert not any("refused_by" in node.page() for node in cluster.nodes)


async def greet(receiver: Node, greeting: Greeting, sent: Sequence[tuple[int, bytes]] = ()) -> tuple[int, bytes]:
    """Greet a node, send it frames if it lets us in, and wait until it has read them or hung up; gives its answer."""
    async with raw_connection(receiver.port - 2000) as (reader, writer):
        writer.write(encode_handshake(HandshakeKind.HELLO, encode_greeting(greeting)))
        answer = await read_handshake(reader)
        if answer[0] == HandshakeKind.ACCEPTED and sent:
            for frame, payload in sent:
                writer.write(frame_header(frame, [payload]) + payload)
            writer.write(encode_ping(FrameKind.PING, 1.0))
            with contextlib.suppress(OSError, EOFError):
                await reader.readexactly(FRAME_HEADER_BYTES)
        return answer


async def greeting_of(member: Node) -> Greeting:
    """What a member says of itself to whoever calls."""
    theirs = member.page()
    greeting = Greeting(
        bytes.fromhex(theirs["cluster_id"]),
        bytes(16),
        99,
        1,
        "elsewhere:9090",
        theirs["version"],
        (theirs["term"], theirs["commit_index"]),
    )
    kind, body = await greet(member, greeting)
    assert kind == HandshakeKind.ACCEPTED, body
    return decode_greeting(body)


@pytest.mark.extended
async def test_strangers_without_end_are_refused_and_members_are_not(make_cluster: Callable[..., Cluster]) -> None:
    """Something is remembered of each node that calls: of no more than 256, whatever ids they say."""
    cluster = make_cluster()
    leader = await cluster.serve()
    await cluster.all_vote()
    stranger = replace(await greeting_of(leader), incarnation=1)
    answers = [await greet(leader, replace(stranger, node_id=1000 + number)) for number in range(300)]
    assert answers[0][0] == HandshakeKind.ACCEPTED
    assert answers[-1][0] == HandshakeKind.REFUSED
    assert b"nodes have called already" in answers[-1][1]
    for node in await cluster.followers():
        node.kill()
        node.start()
        await cluster.all_vote()
    assert (await leader.call(set_key(b"k", b"v"))).ok


async def forge(member: Node, receiver: Node, sent: Sequence[tuple[int, bytes]]) -> None:
    """Speak to a node in the name of a peer, as that very process."""
    kind, body = await greet(receiver, await greeting_of(member), sent)
    assert kind == HandshakeKind.ACCEPTED, body


async def test_second_process_on_a_copy_of_a_members_data_is_not_let_in(make_cluster: Callable[..., Cluster]) -> None:
    """A copy that is started on another host, with the list of nodes of the original, knows all but its process."""
    cluster = make_cluster()
    leader = await cluster.serve()
    await cluster.all_vote()
    for member in await cluster.followers():
        original = await greeting_of(member)
        kind, body = await greet(leader, replace(original, process=original.process ^ 1))
        assert kind == HandshakeKind.REFUSED
        assert b"a copy of its data directory was started" in body
    assert (await leader.call(set_key(b"k", b"v"))).ok


async def test_forged_frames_of_a_member_are_dropped_and_counted(make_cluster: Callable[..., Cluster]) -> None:
    """Answers beyond the leader's log, a second leader of the same term, and bytes that are no frame of their kind."""
    cluster = make_cluster()  # the lies are lies only in this term
    leader = await cluster.serve()
    member, other = await cluster.followers()
    now = leader.page()
    term, commit = now["term"], now["commit_index"]
    far = commit + 10**9
    lies = {
        leader: [
            AppendReply(term, far, 0),
            AppendReply(term, commit, 10**9),
            HeartbeatReply(term, 0, far),
            Heartbeat(term, commit, 1),
            Heartbeat(term + 2**40, commit, 1),
        ],
        other: [
            Heartbeat(term, far, 1),
            CommitNotice(term, far),
            AppendRequest(term, commit, term, far, 1, batch=None),
            Heartbeat(term + 2**40, commit, 1),
        ],
    }
    rubbish = [(kind, RANDOM.randbytes(size)) for kind in range(16, 30) for size in (0, 1, 7, 300)]

    async with Writers(cluster.nodes) as writers:
        for receiver, messages in lies.items():
            for sent in [*([(frames.MACHINE, b"".join(codec.encode(message)))] for message in messages), rubbish]:

                async def counted(receiver: Node = receiver, sent: list[tuple[int, bytes]] = sent) -> bool:
                    # The member itself dials anew and cuts this connection, maybe before the frames were read.
                    before = (await asyncio.to_thread(receiver.metrics))[DROPPED]
                    await forge(member, receiver, sent)
                    return (await asyncio.to_thread(receiver.metrics))[DROPPED] >= before + len(sent)

                await eventually(counted, f"{receiver} drops {sent}")
            for kind in (0, FrameKind.PONG, FrameKind.STREAM_REQUEST, FrameKind.STREAM_END, 15):
                await forge(member, receiver, [(kind, RANDOM.randbytes(20))])
        await writers.acknowledged(200)
    assert all(node.running for node in cluster.nodes)
    await cluster.is_one(writers.outcomes.acknowledged)
