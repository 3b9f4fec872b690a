"""Plain sets, deletes and additions of a commit skip the checks one by one; that changes no outcome."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.core.cluster_version import NEWEST
from kvorum.core.codec import decode_operation, encode_operation
from kvorum.core.errors import RequestRefusedError
from kvorum.core.steps import finished
from kvorum.thrift.adapter.commits import judge_commit
from kvorum.thrift.protocol.codec import tuple_type
from kvorum.thrift.settings import ThriftSettings
from kvorum_idl import AtomicCommitRequest, Operation

LIMITS = ThriftSettings(key_bytes_max=2, value_bytes_max=2, transaction_bytes_max=7, transaction_operations_max=3)
DATA = st.sampled_from([b"a", b"bb", b"a", b"bb", b"", b"ccc"])
OPERATIONS = st.fixed_dictionaries(
    {
        "type": st.sampled_from([b"set", b"set", b"set", b"delete", b"ADD", b"unknown"]),
        "key": DATA,
        "value": DATA | st.none(),
        "lease_id": st.sampled_from([None] * 6 + [0, 5]),
        "ttl_ms": st.sampled_from([None] * 6 + [0, 5000]),
    }
)


def judged(operations, family, limits=LIMITS):
    made = [tuple_type(Operation)(**operation, column_family=family) for operation in operations]
    request = tuple_type(AtomicCommitRequest)(1, made, [b"k"], 60, None, None, None, None, None, appended=False)
    try:
        commit = finished(judge_commit(request, limits, NEWEST))
    except RequestRefusedError as refused:
        return refused.refusal.code, str(refused)
    assert decode_operation(encode_operation(commit)) == commit
    return commit


@pytest.mark.slow
@settings(max_examples=400)
@given(st.lists(OPERATIONS, max_size=4))
def test_commit_is_judged_alike_whether_or_not_it_names_the_default_family(operations):
    """Operations that name their family go through every check; the mutations, or the refusal, are the same."""
    assert judged(operations, b"") == judged(operations, b"default")


@pytest.mark.parametrize(
    "limits", [ThriftSettings(), ThriftSettings(value_bytes_max=7), ThriftSettings(transaction_bytes_max=9)]
)
@pytest.mark.parametrize("value", [None, bytes(7), bytes(8), bytes(9)])
def test_addition_is_judged_alike_whether_or_not_it_names_the_default_family(value, limits):
    """An addition takes the short way only where no check could refuse it."""
    operations = [{"type": b"INCREMENT", "key": b"a", "value": value, "lease_id": None, "ttl_ms": None}]
    assert judged(operations, b"", limits) == judged(operations, b"default", limits)
