"""The operations of a large commit are read and permitted in bulk, with the results that they have one by one."""

import random
from collections import defaultdict

import pytest

from kvorum.core.operations import AtomicCommit, Mutation, MutationKind
from kvorum.core.steps import finished
from kvorum.security.accounts import Grant, Right
from kvorum.security.rights import Rights
from kvorum.thrift.adapter.permissions import forbidden_commit
from kvorum.thrift.protocol import codec
from kvorum.thrift.protocol.fast import request_reader
from kvorum.thrift.protocol.scanner import Progress, Scanner
from kvorum_idl import Operation


@pytest.mark.parametrize("count", [8, 251, 500, 620])
@pytest.mark.parametrize("other", [{}, {"value": None}, {"column_family": b"f"}, {"ttl_ms": 7}])
def test_operations_are_read_as_they_were_sent(wire, count, other):
    """An operation of another form may stand anywhere among the plain ones."""
    chance = random.Random(count)
    for place in (0, chance.randrange(count), count - 1):
        sizes = chance.choices([0, 1, 40, 3000], k=count)
        sent = [Operation(b"set", chance.randbytes(3), chance.randbytes(size)) for size in sizes]
        vars(sent[place]).update(other)
        data = wire.message("atomicCommit", 1, read_version=0, operations=sent, read_conflict_keys=[])
        scanner = Scanner(1 << 24, {b"atomicCommit": codec.list_rules("atomicCommit", defaultdict(lambda: count))})
        assert scanner.scan(data, 0, 10**6) == Progress.DONE
        scanned = codec.decode_request("atomicCommit", data, 0, scanner).operations

        expected = [(o.type, o.key, o.value, o.column_family or b"", o.lease_id, o.ttl_ms) for o in sent]
        assert (finished(scanned.read()) if isinstance(scanned, codec.LongList) else scanned) == expected
        assert request_reader("atomicCommit")(data, 0, count)[2].operations == expected


def test_commit_is_refused_as_its_first_forbidden_mutation():
    """The grants have a hole, leave out a family, and allow no reading."""
    rights = Rights("ana", [Grant(Right.WRITE, b"", b"b", b"d"), Grant(Right.WRITE, None, b"e", b"g")])
    chance, outcomes = random.Random(0), set()

    def refusal(*mutations):
        return finished(forbidden_commit(AtomicCommit(0, mutations), rights, None))

    for _ in range(300):
        keys = chance.choices(chance.choice([b"bc", b"ef", b"cf"]), k=chance.choice([8, 8, 8, 260]))
        mutations = [Mutation(MutationKind.SET, b"", bytes([key])) for key in keys]
        kind = chance.choice([MutationKind.SET, MutationKind.DELETE, MutationKind.REMOVE, MutationKind.CLEAR_RANGE])
        other = Mutation(kind, chance.choice([b"", b"family"]), bytes([chance.choice(b"abcdefg")]))
        mutations[chance.choice([0, 3, -1])] = other
        assert refusal(*mutations) == refusal(other)
        outcomes.add(refusal(other) is None)
    assert outcomes == {True, False}
