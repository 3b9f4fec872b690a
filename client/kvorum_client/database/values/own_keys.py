"""Tells the keys that kvorum itself keeps among a program's. Their values have formats of their own."""

from __future__ import annotations

import re
from typing import Final

_TEXT: Final = rb"\x02(?:[^\0]|\0\xff)*+\0"
"""A packed string."""
_HOME: Final = re.compile(
    rb"\x02(?:kvorum\.(?:tasks|queues|celery|cache)|django-(?:cache|sessions|locks)|flask-cache)\0"
    rb"|\x02(?:langgraph|key-value)\0\x02(?:value|chunks)\0"
    rb"|\x02(?:channels|socketio)\0%b\x02(?:topic|queue|members?|done|spent)\0"
    rb"|\x02limits\0\x02LIMITER/" % _TEXT
)
_OF_TABLES: Final = (
    (re.compile(rb"\x02definition\0\Z"), re.compile(rb'\A\{"format": ?\d+, ?"key":')),
    (re.compile(rb"\x02record\0"), re.compile(rb'"\$sort":\{')),
    (re.compile(rb"\x02(?:index|unique|walk)\0"), re.compile(rb'\A(?:"[0-9a-f]*"|true)\Z')),
)
"""A table may have any name, so its values must look right too."""


def is_own(key: bytes, value: bytes) -> bool:
    """Whether a pair is of tasks, a queue, a table or a back end, in any subspace."""
    return bool(_HOME.search(key)) or any(named.search(key) and holds.search(value) for named, holds in _OF_TABLES)
