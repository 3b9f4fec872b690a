"""
How many files and connections this process may have open, and how they are shared.

A node that cannot open its next file ends. So clients get at most half of the descriptors, the store a quarter
(`storage.rocksdb`), and the HTTP port an eighth.
"""

from __future__ import annotations

import contextlib
import resource
from typing import Final

DESCRIPTORS_MAX: Final = 1024 * 1024
"""Used where the system sets no limit; more than any node needs."""


def raise_limit() -> int:
    """Raise the soft limit on open files to the hard one, if allowed; returns the limit in force."""
    soft, hard = (
        DESCRIPTORS_MAX if limit == resource.RLIM_INFINITY else min(limit, DESCRIPTORS_MAX)
        for limit in resource.getrlimit(resource.RLIMIT_NOFILE)
    )
    if soft < hard:
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
            return hard
    return soft


def clients_max(wanted: int, limit: int) -> int:
    """Client connections for a node that is configured for ``wanted`` of them."""
    return min(wanted, limit // 2)


def http_max(limit: int) -> int:
    """Connections of the HTTP port."""
    return min(256, limit // 8)
