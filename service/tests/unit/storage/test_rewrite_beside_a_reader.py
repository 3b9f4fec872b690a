"""A rewrite whose replaced tables a reader holds must not use up the headroom."""

import random
from contextlib import closing
from math import inf

from kvorum.space.plan import Plan
from kvorum.storage.rocksdb import EngineTuning
from kvorum.storage.rocksdict_engine import RocksdictEngine
from tests.support.waiting import until


def test_rewrite_waits_for_the_reader_if_space_is_short(tmp_path):
    """All free space counts as headroom here. Without a reader, the rewrite may use it."""
    chance, tuning = random.Random(0), EngineTuning(scale=1 / 1024, space_plan=lambda: Plan(kept_free_bytes=inf))
    with closing(RocksdictEngine.open(tmp_path, tuning)) as engine:
        batch = engine.batch()
        for number in range(400):
            batch.put(b"%03d" % number, chance.randbytes(10_000))
        engine.write(batch)
        engine.compact()
        until(lambda: engine.files().rested_s, "the first rewrite ends")

        view = engine.snapshot()
        engine.compact()
        until(lambda: engine.files().lacks_space, "the rewrite waits")
        assert engine.statistics().held_bytes < engine.files().bytes / 2
        del view
        until(lambda: engine.files().rested_s, "the rewrite ends")
