"""Nodes that are short of space trim their logs without regard for the archiver."""

import random

from kvorum.archiver.copier import Copier
from kvorum.archiver.nodes import Nodes
from tests.unit.backup.world import World


def test_round_ends_although_the_log_is_cut_before_each_read(monkeypatch):
    """It reports the failure, and a later round archives again."""
    world, cuts = World(random.Random(0), monkeypatch), iter(range(100))
    cluster, answer = world.cluster, world.open

    def answer_after_a_cut(*request):
        next(cuts)
        cluster.write()
        cluster.first_index = cluster.applied_index + 1
        return answer(*request)

    copier = Copier(Nodes(["node"], world.admin), world.prefix, ())
    world.open = answer_after_a_cut
    copier.round()
    assert "cut their logs" in copier.failure

    world.open = answer
    copier.round()
    assert copier.failure is None
