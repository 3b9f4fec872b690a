"""A blocking caller asks the leader and a follower at once, on real nodes that freeze."""

import math
import subprocess
import sys

import pytest

import kvorum
from kvorum.testing import LocalCluster
from kvorum_client._base import times
from kvorum_client._calls import witnesses
from kvorum_client._connections import line
from kvorum_client.backends.cache import Cache
from tests.support.patience import PatientCluster
from tests.support.waiting import until

ROUNDS = "kvorum_raft_read_index_duration_seconds_count"
ANSWERS = "kvorum_witness_answers_total"


def total(cluster, metric):
    return sum(node.metrics().get(metric, 0) for node in cluster.nodes)


def until_witnessed(cluster, call):
    """Repeat a call until a witness answers and the leader makes no round."""

    def is_witnessed():
        for _ in range(witnesses.ROUNDS_BEFORE_DIAL):
            call()
        rounds, answers = total(cluster, ROUNDS), total(cluster, ANSWERS)
        call()
        return total(cluster, ROUNDS) == rounds and total(cluster, ANSWERS) > answers

    until(is_witnessed, "a call without the leader's round")


@pytest.fixture
def cluster(request, tmp_path, monkeypatch):
    """A busy machine must not look like a late node."""
    monkeypatch.setattr(times, "WITNESS_S", 0.3)
    monkeypatch.setattr(line, "PATIENCE_S", 0.3)
    monkeypatch.setattr(line, "LEND_S", 10_000)
    monkeypatch.setattr(witnesses, "CROWDED_S", math.inf)
    cluster_class, size = getattr(request, "param", (PatientCluster, 3))
    with cluster_class(tmp_path, size=size) as made:
        made.start()
        made.leader()
        yield made


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("cluster", [(PatientCluster, 3), (PatientCluster, 5)], indirect=True, ids=["3", "5"])
def test_usual_calls_need_no_round_of_the_leader_but_a_quorum(cluster):
    """One address is enough, if the option allows further connections."""
    leader = cluster.leader()
    followers = [node for node in cluster.nodes if node is not leader]
    url = f"kvorum://{followers[0].endpoint}"
    with kvorum.connect(f"{url}?witnesses=false") as db:
        db.set("k", 1)
        assert {db.get("k") for _ in range(3 * witnesses.ROUNDS_BEFORE_DIAL)} == {1}
        assert total(cluster, ANSWERS) == 0

    with kvorum.connect(f"{url}?witnesses=true&timeout=3") as db:
        cache = Cache(db, in_memory=True)
        reads = [lambda: db.get_many(["k", "l"]), lambda: list(db.items()), lambda: db.get("k")]
        for call in (lambda: cache.set("k", 1), lambda: cache.delete("k"), *reads):
            until_witnessed(cluster, call)
        for node in followers:
            node.pause()
        with pytest.raises(kvorum.UnavailableError):
            db.get("k")
        for node in followers:
            node.resume()


@pytest.mark.extended
@pytest.mark.parametrize("cluster", [(LocalCluster, 3)], indirect=True, ids=["3"])
def test_no_read_is_old_while_each_node_freezes_in_turn(cluster):
    """Afterwards the reader has a witness again."""
    with kvorum.connect(cluster.url) as reader, kvorum.connect(cluster.url) as writer:
        for number, node in enumerate(2 * cluster.nodes):
            until_witnessed(cluster, lambda: reader.get("k"))
            node.pause()
            writer.set("k", number)
            if number < len(cluster.nodes):
                assert reader.get("k") == number
            node.resume()
            assert reader.get("k") == number


@pytest.mark.extended
def test_first_write_after_a_handover_is_stored(cluster):
    """The witness has a new mark, but the former leader says that it has done nothing."""
    with kvorum.connect(cluster.url) as db:
        cache, former = Cache(db, in_memory=True), cluster.leader()
        until_witnessed(cluster, lambda: cache.set("k", 1))
        subprocess.run([sys.executable, "-m", "kvorum", "leader", "move", "--endpoints", former.endpoint], check=True)
        assert cluster.leader() is not former

        assert [cache.set("k", 2), cache.get("k")] == [True, 2]
