"""The hostile inputs of `make abuse`: a few of them every time, and proof that they find what is wrong."""

from __future__ import annotations

import itertools

from abuse import parser
from abuse.inputs import BLOCK, STREAM, client_inputs, http_inputs, peer_inputs, streams
from kvorum.consensus.upkeep.versions import age_flaw
from kvorum.peers.frames import HANDSHAKE_HEADER_BYTES, decode_greeting, handshake_bytes
from kvorum.thrift.adapter import batches, commits, points, ranges, writes


def test_abuse_one_block_of_hostile_inputs_is_borne() -> None:
    """A thousand inputs through the entry of the client port."""
    assert [] == parser.play(seed=1, block=1)


def test_abuse_a_missing_check_is_found_and_named(monkeypatch) -> None:
    """Here nobody looks whether the name of a family is text."""
    for calls in (batches, commits, points, ranges, writes):
        monkeypatch.setattr(calls, "checked_family", lambda raw: raw.decode().encode())
    found = parser.play(seed=1, block=1)

    assert found
    assert "seed 1, block 1" in found[0]


def test_abuse_a_seed_gives_the_same_inputs_again() -> None:
    """Else no failure could be shown a second time."""
    makers = (client_inputs, http_inputs, lambda seed, block: peer_inputs(seed, block, bytes(16)))
    for make in makers:
        first, again, other = (list(make(7, block)) for block in (1, 1, 2))
        assert first == again != other
        assert BLOCK == len(first)


def test_abuse_strangers_greet_with_a_release_that_nodes_admit() -> None:
    """Else no node would read the frames that follow."""
    for data in list(peer_inputs(7, 1, bytes(16)))[::2]:
        end = handshake_bytes(data[:HANDSHAKE_HEADER_BYTES])
        assert age_flaw(decode_greeting(data[HANDSHAKE_HEADER_BYTES:end])) is None


def test_abuse_only_the_last_input_of_a_connection_may_end_it() -> None:
    """What follows a damaged message on its connection would never be looked at."""
    sent = [inputs for _, inputs in streams(client_inputs(7, 1))]

    assert list(client_inputs(7, 1)) == list(itertools.chain.from_iterable(sent))
    assert STREAM == max(len(inputs) for block in range(1, 11) for _, inputs in streams(client_inputs(7, block)))
