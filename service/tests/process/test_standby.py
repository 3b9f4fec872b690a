"""The thread that renews the leases of a blocking program while the client's loop is blocked."""

import contextlib
import functools
import threading

import pytest

import kvorum
from kvorum_client.database.locks import standby
from kvorum_client.database.opening.loop_thread import LoopThread, loop_thread
from kvorum_client.toolkit import Bridge
from tests.process.shops import WAIT_S, until
from tests.support.patience import PatientCluster


@contextlib.contextmanager
def blocked():
    go = threading.Event()
    loop_thread().loop.call_soon_threadsafe(go.wait, WAIT_S)
    try:
        yield
    finally:
        go.set()


def test_lock_needs_no_new_thread(monkeypatch):
    """A process may have reached its limit of threads."""

    def refuse(_):
        raise RuntimeError

    with kvorum.connect("memory:") as db:
        monkeypatch.setattr(standby, "_standbys", functools.cache(standby._Standby))
        monkeypatch.setattr(LoopThread, "standby", property(refuse))
        with db.lock("job") as lock:
            assert not lock.lost


def test_hung_program_loses_its_lease(monkeypatch):
    """Nothing else would end it."""
    monkeypatch.setattr(standby, "HUNG_S", 0.5)
    with kvorum.connect("memory:") as db, contextlib.suppress(kvorum.LeaseLostError), db.lease(1) as lease, blocked():
        until(lambda: lease.lost)


def test_standby_knows_the_members_and_tells_of_a_lease_that_is_gone(tmp_path):
    """The node of the URL is dead by the first renewal."""
    with PatientCluster(tmp_path) as cluster:
        cluster.start()
        given = next(node for node in cluster.nodes if node is not cluster.leader())
        with kvorum.connect(f"kvorum://{given.endpoint}?timeout={WAIT_S}") as db:
            client = Bridge(db).db.client
            db.set("k", 1)
            until(lambda: db.get("k") and len(client.caller.nodes.topology.members) == 3)
            given.kill()
            with pytest.raises(kvorum.LeaseLostError), db.lease(600) as lease:  # noqa: PT012
                kept, spare = lease._holding._lease, loop_thread().standby
                before = kept.certain_until
                with blocked():
                    spare.call(kept._renew_on_spare())
                assert kept.certain_until > before

                loop_thread().call(client.revoke_lease(lease.id))
                with blocked():
                    spare.call(kept._renew_on_spare())
                    assert lease.lost
