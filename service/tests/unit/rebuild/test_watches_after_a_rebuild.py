"""The changes that watches share belong to one store."""

from kvorum.thrift.adapter.watchers import SharedChanges
from kvorum_sim.memory_engine import MemoryEngine
from tests.unit.statemachine.conftest import Store


def test_shared_changes_of_a_replaced_store_are_dropped():
    """The two stores differ at the same version."""
    wrong, right = Store(MemoryEngine()), Store(MemoryEngine())
    wrong.one(wrong.commit(0, wrong.set(b"wrong", b"")))
    right.one(right.commit(0, right.set(b"right", b"")))
    changes = SharedChanges(wrong.executor)
    assert changes.after(0).key(0) == b"wrong"

    wrong.executor.take_over(right.executor)

    assert changes.after(0).key(0) == b"right"
