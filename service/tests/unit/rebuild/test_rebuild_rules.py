"""What starts a rebuild, and what forbids one."""

import json
from dataclasses import replace

import pytest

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
        ([Finding("", Fault.CHECKSUM, TABLE), Finding("", Fault.OUTVOTED)], False),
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


def test_source_must_be_healthy_and_small_enough():
    """A store that just fits is taken."""
    assert rules.flaw_of_source(Report(store_bytes=9), 9) is None
    assert "two stores don't fit" in rules.flaw_of_source(Report(store_bytes=9), 8)
    assert "no healthy leader" in rules.flaw_of_source(Report(is_damaged=True), 9)


HOLDER = Report(is_ready=True, applied_index=7, store_bytes=9)


@pytest.mark.parametrize(
    ("change", "flaw"),
    [
        ({"is_ready": False}, "no healthy majority"),
        ({"is_damaged": True}, "no healthy majority"),
        ({"applied_index": 6}, "no healthy majority"),
        ({"quorum": 3}, "no healthy majority"),
        ({"knows_dispute": True}, "only right copy"),
        ({"store_bytes": 10}, "stores are larger"),
    ],
)
def test_full_node_discards_only_beside_a_quorum_that_holds_its_whole_log(change, flaw):
    """The log ends at 7, and the volume has room for 9 bytes."""
    assert rules.flaw_of_discard([HOLDER, HOLDER], 2, 7, 9) is None
    assert flaw in rules.flaw_of_discard([HOLDER, replace(HOLDER, **change)], 2, 7, 9)


def test_report_may_have_fields_of_another_release():
    """They are ignored."""
    assert Report.decode(json.dumps(json.loads(HOLDER.encode()) | {"differing": []}).encode()) == HOLDER


@pytest.mark.parametrize("fault", [Fault.CHECKSUM, Fault.READ])
def test_lasting_damage_in_the_log_leads_to_a_new_volume(fault):
    """A bad sector is a failed read that never passes."""
    assert rules.REPLACE_VOLUME in rules.flaw_of_files([Finding("", fault, LOG)])


@pytest.mark.parametrize("data", [b"", b"[]", b"{}", Report(receivers=7).encode()])
def test_malformed_report_is_the_peers_fault(data):
    """Any other exception would end the node that has asked."""
    with pytest.raises(RemoteError):
        Report.decode(data)
