"""The console's list of memory caches."""

from __future__ import annotations

from tests.support.caches import use_cache
from tests.unit.console.conftest import console


async def test_caches_of_a_file_within_the_subspace(url, page):
    """A console with a subspace in its URL lists only the caches in there."""
    await use_cache(url, "shopping", "pages")
    await use_cache(url, "shop", "pages", writes=5, max_bytes=10_000, max_entries=3)

    found = await page.ask("caches")
    async with console(url, "shop") as confined:
        (row,) = (await confined.ask("caches"))["rows"]

    assert [each["name"] for each in found["rows"]] == ["shop/pages", "shopping/pages"]
    assert (found["bytes"], found["max_bytes"], found["count"]) == (4 * 1257, 128 * 2**20, 2)
    figures = {"bytes": 3 * 1257, "max_bytes": 10_000, "entries": 3, "max_entries": 3}
    assert row == found["rows"][0] == row | figures | {"hits": 1, "misses": 2, "evictions": 2}
    assert "pages" not in str(await page.ask("cluster")), "anybody may see that view"
