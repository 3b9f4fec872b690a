"""Frames between nodes: whatever bytes a peer sends, they are read or refused as the peer's fault."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kvorum.consensus.base import frames
from kvorum.core.cluster import Configuration, Member
from kvorum.core.errors import ErrorCode, Refusal, RemoteError
from kvorum.core.limits import MEMBERS_CEILING
from kvorum.core.machine import Role

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

SEATS = [Member(node, f"node{node}:9090", f"node{node}:7090") for node in range(3)]
REFUSAL = Refusal(ErrorCode.OVERLOADED, "später")

KINDS: list[tuple[Callable[[bytes], Any], Sequence[bytes]]] = [
    (frames.decode_forward, frames.encode_forward(2, 7, [frames.ForwardItem(5, b"a"), (9, b"")], resync=True)),
    (frames.decode_forward_reply, frames.encode_forward_reply(frames.ForwardReply(frames.REFUSED, 2, 7, REFUSAL))),
    (frames.decode_read, frames.encode_read(7, confirm=True)),
    (frames.decode_read_reply, frames.encode_read_reply(7, 12)),
    (frames.decode_report, frames.encode_report(frames.Report(True, Role.LEADER, True, 2, 0, 9, 8, 1000, 5))),
    (frames.decode_admin, frames.encode_admin(3, {"action": "remove", "node": 2, "text": "ä"})),
    (frames.decode_members, frames.encode_members(frames.Members(bytes(16), 7, Configuration.of(SEATS)))),
]
each_kind = pytest.mark.parametrize(("decode", "parts"), KINDS, ids=[decode.__name__ for decode, _ in KINDS])


@each_kind
@given(rest=st.binary(max_size=80))
@example(rest=b"\xff" * 80)
def test_any_bytes_are_a_frame_or_a_remote_error(decode, parts, rest):
    """Nothing else is ever raised: the process would end."""
    del parts
    for payload in (rest, bytes((frames.VERSION,)) + rest):
        try:
            decode(payload)
        except RemoteError:
            continue


@each_kind
@given(data=st.data())
def test_a_damaged_frame_is_another_frame_or_a_remote_error(decode, parts, data):
    """A byte changed, the end missing, or something behind it."""
    payload = bytearray(b"".join(parts))
    at = data.draw(st.integers(0, len(payload) - 1))
    payload[at] ^= data.draw(st.integers(0, 255))
    del payload[data.draw(st.integers(0, len(payload))) :]
    payload += data.draw(st.binary(max_size=3))
    try:
        decode(bytes(payload))
    except RemoteError:
        return


def admin(text: str) -> bytes:
    return frames.encode_admin(1, {})[0] + text.encode()


@pytest.mark.parametrize(
    "text",
    ['{"timeout_ms": 1' + "0" * 400 + "}", '{"client": "\\ud800:9090"}', "[" * 100_000, "[]", "{}" + " " * 300_000],
    ids=["number that no clock takes", "half a character", "depth", "no object", "length"],
)
def test_membership_frame_that_nobody_can_work_with_is_refused(text):
    """Where it is read, and not where the leader computes a deadline or writes an endpoint into its log."""
    with pytest.raises(RemoteError, match="does not parse"):
        frames.decode_admin(admin(text))


def test_membership_answer_may_quote_the_longest_request():
    """It grows when it is quoted; that is no reason for the leader to end."""
    _, content = frames.decode_admin(admin('{"action": "' + "\u0080" * 120_000 + '"}'))

    assert frames.encode_admin(1, {"text": repr(content["action"])})


def test_forward_at_the_end_of_all_positions_is_refused():
    """The answer could not name the position behind it."""
    parts = frames.encode_forward(1, 2**64 - 1, [frames.ForwardItem(0, b"")], resync=True)
    with pytest.raises(RemoteError, match="position"):
        frames.decode_forward(b"".join(parts))


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ([], "no voter"),
        ([Member(1, "a:1", "a:2", voter=False)], "no voter"),
        ([SEATS[0], SEATS[1], SEATS[0]], "names a node twice"),
        ([Member(node, "a:1", "a:2") for node in range(MEMBERS_CEILING + 1)], "the most is 1024"),
    ],
)
def test_configuration_that_no_cluster_has_is_refused(members, reason):
    """A quorum of it would be nobody, or more than there are."""
    told = frames.Members(bytes(16), 7, Configuration(tuple(members)))
    with pytest.raises(RemoteError, match=reason):
        frames.decode_members(b"".join(frames.encode_members(told)))
