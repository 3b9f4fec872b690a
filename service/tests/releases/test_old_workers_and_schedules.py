"""What the workers of an earlier release do with paused and with stored schedules."""

from __future__ import annotations

import time
from unittest.mock import patch

import pytest

import kvorum
from kvorum_client.recipes import jobs
from tests.releases import mailer
from tests.releases.released import EARLIER, alone
from tests.releases.test_old_tasks import working
from tests.support.waiting import until

pytestmark = pytest.mark.parametrize("release", [each for each in EARLIER if each.has_tasks], ids=str)


def test_old_worker_obeys_a_pause_and_leaves_stored_schedules(release, make_cluster, tmp_path) -> None:
    """All three are overdue. The old worker looks at "hourly" before it fires "nightly"."""
    url = alone(make_cluster(1), release) + "?values=cbor&timeout=120"
    with kvorum.connect(url) as db:
        app = mailer.tasks_of(db)
        with patch.object(jobs, "wall", lambda: time.time() - 2 * 86_400):
            for each in app.schedules.values():
                app.connection.run(db.db.client.run(lambda tr, each=each: each.tick(app.store, tr)))
            app.set_schedule("stored", app.tasks["echo"], every=60, args=["stored"])
        app.pause_schedule("hourly")
        with working(release, url, tmp_path):
            until(lambda: app.list_schedules("nightly")[0].job, "a job of the schedule that is not paused")
            found = [(each.name, each.paused, bool(each.job)) for each in app.list_schedules()]
            assert found == [("hourly", True, False), ("nightly", False, True), ("stored", False, False)]
            assert [app.run_schedule(name).result(120) for name in ("hourly", "stored")] == ["hourly", "stored"]
