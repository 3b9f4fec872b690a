"""The audit of `make power-loss` finds each kind of loss."""

import kvorum
from power_loss.ledger import commit, flaw


def test_audit_finds_lost_and_partial_commits():
    """A commit without a receipt is no flaw: the power may have failed before its answer."""
    with kvorum.connect("memory:?values=bytes&timeout=120") as db:
        receipts = [db.run(commit) for _ in range(3)]
        assert flaw(db, receipts) == flaw(db, receipts[:-1]) == ""
        assert "ends with commit 3" in flaw(db, [*receipts, 4])
        assert "given again" in flaw(db, [1, 2, 2, 3])
        db.set(("slot", 2), b"older")
        assert "large values" in flaw(db, receipts)
        db.delete(("row", 2))
        assert "the rows" in flaw(db, receipts)
