"""A `file:` database of an earlier release, used by programs that end within moments."""

from __future__ import annotations

import time

import kvorum
from tests.releases.released import named


def test_ttl_runs_out_between_two_short_programs(tmp_path):
    """The cluster version rises at the first opening: no program lives long enough for the periodic check."""
    named("0.2.0").extract("file", tmp_path)
    with kvorum.connect(f"file:{tmp_path}/data") as db:
        db.set("brief", 1, ttl=1)
    time.sleep(2)
    with kvorum.connect(f"file:{tmp_path}/data") as db:
        assert db.get("brief") is None
