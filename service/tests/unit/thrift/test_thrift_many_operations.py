"""The operations of a large commit are read and permitted in bulk, with the results that they have one by one."""

import random
from collections import defaultdict
from itertools import permutations

import pytest

from kvorum.core.cluster_version import NEWEST
from kvorum.core.errors import RequestRefusedError
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind
from kvorum.core.steps import finished
from kvorum.security.accounts import Grant, Right
from kvorum.security.rights import Rights
from kvorum.thrift.adapter import commits
from kvorum.thrift.adapter.permissions import forbidden_commit
from kvorum.thrift.protocol import codec
from kvorum.thrift.protocol.fast import request_reader
from kvorum.thrift.protocol.scanner import Progress, Scanner
from kvorum.thrift.settings import ThriftSettings
from kvorum_idl import Operation

FORMS = [{}, {"value": None}, {"column_family": b"f", "ttl_ms": 7}, {"column_family": b"f", "ttl_ms": 8}]


@pytest.mark.parametrize("count", [8, 251, 520])
@pytest.mark.parametrize(("usual", "other"), [({}, {}), *permutations(FORMS, 2)])
def test_operations_are_read_as_they_were_sent(wire, count, usual, other):
    """An operation of another form may stand anywhere among those that are alike."""
    chance = random.Random(count)
    for place in (0, chance.randrange(count), count - 1):
        sizes = chance.choices([0, 1, 40, 3000], k=count)
        sent = [Operation(b"set", chance.randbytes(3), chance.randbytes(size)) for size in sizes]
        for at, operation in enumerate(sent):
            vars(operation).update(other if at == place else usual)
        data = wire.message("atomicCommit", 1, read_version=0, operations=sent, read_conflict_keys=[])
        scanner = Scanner(1 << 24, {b"atomicCommit": codec.list_rules("atomicCommit", defaultdict(lambda: count))})
        assert scanner.scan(data, 0, 10**6) == Progress.DONE
        scanned = codec.decode_request("atomicCommit", data, 0, scanner).operations

        expected = [(o.type, o.key, o.value, o.column_family or b"", o.lease_id, o.ttl_ms) for o in sent]
        assert (finished(scanned.read()) if isinstance(scanned, codec.LongList) else scanned) == expected
        assert request_reader("atomicCommit")(data, 0, count)[2].operations == expected


def test_long_list_goes_on_after_an_unknown_field(wire):
    """The generated reader takes the first step, and thriftpy2 the others."""
    sent = [Operation(b"delete", b"k%03d" % n) for n in range(520)]
    data = wire.message("atomicCommit", 1, read_version=0, operations=sent, read_conflict_keys=[])
    data = data.replace(b"k300", b"k300\x02\x00\x63\x01")
    scanner = Scanner(1 << 24, {b"atomicCommit": codec.list_rules("atomicCommit", defaultdict(lambda: 520))})
    assert scanner.scan(data, 0, 10**6) == Progress.DONE

    found = finished(codec.decode_request("atomicCommit", data, 0, scanner).operations.read())
    assert found == [(b"delete", each.key, None, b"", None, None) for each in sent]


def test_plain_operations_are_judged_as_all_others(wire, monkeypatch):
    """The commit is the same, or else the refusal, whichever of two operations has a flaw."""
    chance, requests = random.Random(0), []
    choices = [
        [b"set", b"delete", b"INCREMENT"],
        [b"k"] * 9 + [b""],
        [bytes(8)] * 6 + [b"", None],
        [None, None, b"default", b"f", b"f", b"\xff"],
        [None] * 6 + [5, 0],
        [None] * 4 + [5000, 5000, 1],
    ]
    for _ in range(400):
        sent = [Operation(*map(chance.choice, choices)) for _ in range(2)]
        data = wire.message("atomicCommit", 1, read_version=0, operations=sent, read_conflict_keys=[])
        requests.append(request_reader("atomicCommit")(data, 0, 2)[2])

    def judged(request):
        try:
            return finished(commits.judge_commit(request, ThriftSettings(), NEWEST))
        except RequestRefusedError as error:
            return repr(error)

    def take_none(operations, _):
        yield
        return [None] * len(operations), [*enumerate(operations)], 0

    quick = [*map(judged, requests)]
    monkeypatch.setattr(commits, "_take_plain", take_none)
    assert quick == [*map(judged, requests)]
    assert {type(each) for each in quick} == {AtomicCommit, str}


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
