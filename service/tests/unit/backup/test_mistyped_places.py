"""A URL that lacks a slash is not taken for a path."""

from __future__ import annotations

import pytest

from kvorum.backup.folders import PlaceError
from kvorum.backup.places import locate


@pytest.mark.parametrize("place", ["s3:/bucket/shop/", "s3:bucket/", "GS:/bucket/one", "az:bucket"])
def test_url_without_its_two_slashes_is_refused(place) -> None:
    """Otherwise a backup that was meant for a bucket could stay on the local disk."""
    with pytest.raises(PlaceError, match="two slashes"):
        locate(place, environment={})
    assert locate(f"./{place}", environment={})
