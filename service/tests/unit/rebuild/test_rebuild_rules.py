"""What starts a rebuild, and what forbids one."""

import pytest

from kvorum.core.cluster import Configuration, Member
from kvorum.core.damage import Fault, Finding
from kvorum.core.errors import RemoteError
from kvorum.integrity.mark import decode_mark
from kvorum.rebuild import rules
from kvorum.rebuild.report import Report

TABLE, LOG = "state.1/000009.sst", "log/1.wal"


@pytest.mark.parametrize(
    ("findings", "starts"),
    [
        ([Finding("", Fault.CHECKSUM, TABLE)], True),
        ([Finding("", Fault.READ, TABLE)], False),
        ([Finding("", Fault.CHECKSUM, TABLE), Finding("", Fault.READ, TABLE)], False),
        ([Finding("", Fault.CHECKSUM, LOG)], False),
        ([Finding("", Fault.CHECKSUM, "state/MANIFEST-000005")], False),
        (decode_mark(f"Corruption: block checksum mismatch in /data/{TABLE} offset 0 size 9"), True),
        (decode_mark(f"IO error: While pread offset 0 len 9: /data/{TABLE}: Input/output error"), False),
        (decode_mark(""), False),
    ],
)
def test_only_a_wrong_checksum_in_a_table_starts_a_rebuild(findings, starts):
    """The last three marks are those of 0.10.0."""
    assert rules.calls_for_rebuild(findings) == starts


@pytest.mark.parametrize(
    ("groups", "outside"),
    [([], []), ([[0, 1], [2]], [2, 3]), ([[0], [2]], [0, 1, 2, 3]), ([[0, 3], [1]], [0, 1, 2, 3])],
)
def test_only_a_majority_of_voters_is_copied(groups, outside):
    """Node 3 is a learner."""
    members = Configuration.of(Member(n, f"n{n}:1", f"n{n}:2", voter=n < 3) for n in range(4))
    assert rules.outside_majority(groups, members) == outside


def test_source_must_be_healthy_equal_and_small_enough():
    """Either node may know of the difference."""
    own = Report(node_id=1)
    assert rules.flaw_of_source(Report(store_bytes=9), own, 9) is None
    assert "two stores don't fit" in rules.flaw_of_source(Report(store_bytes=9), own, 8)
    assert "no healthy leader" in rules.flaw_of_source(Report(is_damaged=True), own, 9)
    assert "differ" in rules.flaw_of_source(Report(differing=[0]), own, 9)
    assert "differ" in rules.flaw_of_source(Report(), Report(node_id=1, differing=[0]), 9)


@pytest.mark.parametrize("data", [b"", b"[]", b"{}", Report(differing=7).encode()])
def test_malformed_report_is_the_peers_fault(data):
    """Any other exception would end the node that has asked."""
    with pytest.raises(RemoteError):
        Report.decode(data)
