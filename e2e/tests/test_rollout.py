"""New pods one by one under load, without an error that a client sees."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.release import Release
    from cluster.writers import Writers

pytestmark = pytest.mark.cluster

MOVES_MAX = 3
"""Leadership moves at most once per pod."""


@pytest.mark.smoke
def test_rollout_restart_costs_no_call(release: Release, writers: Callable[..., Writers]) -> None:
    """With the client's default time budget no call fails or stays unknown; leadership moves at most once per pod."""
    release.install()
    running = writers()
    before = release.view(release.leader())

    release.restart()
    release.rolled_out()
    release.ready(3)
    running.go_on()
    after = release.view(release.leader())

    seen = running.finish()
    assert (seen.final["failed"], seen.final["unknown"]) == (0, 0), seen.final["errors"]
    assert after.term - before.term <= MOVES_MAX
