"""
Whether a compaction fits the disk. No compaction may fill it: RocksDB would then refuse all flushes.

A *merge* is the compaction that RocksDB begins by itself: it rewrites all newly flushed files at once. A *rewrite* is
the compaction after a sweep, which goes through the whole store in stretches. Four questions are asked:

| who asks | question | answer |
|---|---|---|
| the plan | How much must the writes leave free for their merge? | `kept_for_merge` |
| the store | May RocksDB begin a merge now? | `merge_fits` |
| the store | How much does the next stretch of a rewrite need? | `stretch_needs` |
| the store | Does a stretch fit although a reader keeps its input? | `stretch_fits_beside_reader` |
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.space.usage import STORE_COPIES

if TYPE_CHECKING:
    from kvorum.core.ports import EngineFiles

MEBIBYTE: Final = 1024 * 1024

MERGE_MARGIN: Final = 1.25
"""So many times the size of the unmerged files stay free for their compaction."""

WRITING_MARGIN: Final = 1.125
"""Log and flushes go on during a compaction, so it needs so many times the size of what it writes."""

ROUNDING_BYTES: Final = MEBIBYTE
"""By so much the unmerged files can be larger than RocksDB says: it rounds the size of each level."""

STRETCH_OVERSHOOT: Final = 2
"""A stretch also rewrites the files that reach into it, so it may write so many times its length."""


def kept_for_merge(store: EngineFiles, uncommitted_bytes: int) -> float:
    """The unmerged files outgrow the headroom if compactions fall behind, or if they come from a larger volume."""
    return MERGE_MARGIN * (store.unmerged_bytes + store.unflushed_bytes + STORE_COPIES * uncommitted_bytes)


def output_max(free_bytes: float, replay_bytes: int) -> float:
    """How much a compaction may write. The three functions below compare with this size."""
    return max(0, free_bytes - replay_bytes) / WRITING_MARGIN


def merge_fits(output_max_bytes: float, *, unmerged_bytes: int, unflushed_bytes: int) -> bool:
    """What is flushed before the next look takes space twice: as a file, and in the merge of that file."""
    return output_max_bytes >= unmerged_bytes + ROUNDING_BYTES + 2 * unflushed_bytes


def stretch_needs(*, store_bytes: int, unmerged_bytes: int, step_bytes: int, kept_share: float) -> float:
    """A stretch begins with a merge, and goes on in steps. Only the share of the rows that is alive gets written."""
    return max(STRETCH_OVERSHOOT * min(store_bytes * kept_share, step_bytes), unmerged_bytes * kept_share)


def stretch_fits_beside_reader(
    output_max_bytes: float, *, headroom_bytes: float, store_bytes: int, unmerged_bytes: int, stretch_bytes: float
) -> bool:
    """While a reader holds the replaced tables, each stretch takes space and frees none. So the headroom must stay."""
    return output_max_bytes - headroom_bytes >= min(store_bytes, STRETCH_OVERSHOOT * stretch_bytes + unmerged_bytes)
