"""Lists all sections and keys, and says what to write in place of an unknown name."""

from __future__ import annotations

from typing import Final

from kvorum.config.settings import Section, Settings

SECTIONS: Final[dict[str, type[Section]]] = {
    name: field.annotation
    for name, field in Settings.model_fields.items()
    if isinstance(field.annotation, type) and issubclass(field.annotation, Section)
}

PREDECESSORS_KEYS: Final = {
    "bloom_filter": ("enabled", "bits_per_key"),
    "cache": ("cache_index_and_filter_blocks", "pin_l0_filter_and_index_blocks_in_cache", "high_priority_pool_ratio"),
    "compaction": (
        "compaction_priority",
        "target_file_size_base_mb",
        "target_file_size_multiplier",
        "max_bytes_for_level_base_mb",
        "max_bytes_for_level_multiplier",
    ),
    "compression": ("l0_compression", "l1_compression", "bottom_compression"),
    "concurrency": ("max_read_concurrency",),
    "memory": ("write_buffer_manager_limit_mb", "enable_write_buffer_manager"),
    "performance": ("statistics_level", "enable_statistics", "stats_dump_period_sec"),
    "rocksdb": ("block_size_kb", "max_background_jobs", "bytes_per_sync", "dynamic_level_bytes"),
}
"""Storage tuning in the predecessor's files that this engine does not have. A file may hold these keys."""


def keys_of(section: str) -> list[str]:
    """The settings of a section; none if there is no such section."""
    return list(SECTIONS[section].model_fields) if section in SECTIONS else []


def sections_with(key: str) -> list[str]:
    """The sections that have a setting of this name."""
    return [section for section in SECTIONS if key in keys_of(section)]


def advice(section: str, key: str = "") -> str:
    """What to write instead of an unknown key or section."""
    choices = []
    if homes := sections_with(key):
        choices.append("move it to " + " or ".join(f"[{home}]" for home in homes))
    if section in SECTIONS:
        choices.append(f"write a key of [{section}]: {', '.join(keys_of(section))}")
    elif not homes:
        choices.append(f"write one of the sections {', '.join(SECTIONS)}")
    return f"Remove it, or {', or '.join(choices)}"
