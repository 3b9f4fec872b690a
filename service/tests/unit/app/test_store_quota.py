"""What a store may grow to: bytes, a share of the volume beside the log, the lower of both, or nothing."""

from __future__ import annotations

import pytest

from kvorum.app.capacity.quota import StoreQuota
from kvorum.config.settings import Quota


@pytest.mark.parametrize(
    ("soft_limit_bytes", "volume_share", "limit"),
    [(0, 0.0, 0), (500, 0.0, 500), (0, 0.5, 400), (500, 0.5, 400), (300, 0.5, 300), (0, 0.05, 1)],
)
def test_quota_is_the_lower_of_bytes_and_share(soft_limit_bytes: int, volume_share: float, limit: int) -> None:
    """Reached exactly at the limit, and never where there is none."""
    quota = StoreQuota(Quota(soft_limit_bytes=soft_limit_bytes, volume_share=volume_share))

    assert quota.look(limit, 100, 1000) is (limit > 0)
    assert quota.limit_bytes == limit
    assert quota.look(max(0, limit - 1), 100, 1000) is False


@pytest.mark.parametrize(("volume_share", "room"), [(0.0, float("inf")), (0.5, 150)])
def test_only_a_share_of_the_volume_limits_the_log(volume_share: float, room: float) -> None:
    """A limit in bytes is about the store alone, so it takes nothing from an archiver."""
    quota = StoreQuota(Quota(soft_limit_bytes=260, volume_share=volume_share))
    quota.look(250, 100, 1000)
    assert quota.log_room_bytes == room


def test_quota_follows_a_volume_that_is_enlarged() -> None:
    """Nobody has to clear anything."""
    quota = StoreQuota(Quota(volume_share=0.5))

    assert quota.look(500, 0, 1000)
    assert not quota.look(500, 0, 2000)
