"""
Reads a stored job, whoever has written it.

Whatever `load` returns can be listed, moved and stored again. A job with a missing or unfit field gets a stand-in for
that field, and the field ``damaged``, which says what was wrong. Workers make a dead letter of such a job.
"""

from __future__ import annotations

import itertools
import json
import re
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client.tasks._stored.records import KEEP_S, STATES, UNFINISHED, Record
from kvorum_client.toolkit import KEY_TTL

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    Test = Callable[[Any], object]

RECORD_BYTES_MAX: Final = 1024 * 1024
"""By `weight`. kvorum's own records stay below a tenth of it."""
NAME_BYTES_MAX: Final = 3000
"""Three names fit into a key."""
HOOKS_MAX: Final = 100
_DEPTH_MAX: Final = 200
"""Python reads deeper values than it can write or pickle."""
_KEYS_BYTES: Final = 500
_LIGHT_BYTES: Final = 1500
"""So short a record cannot be too heavy."""
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]*={0,2}")
_HEX: Final = re.compile(r"(?:[0-9a-fA-F]{2}){0,3000}")
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")


def parsed(stored: bytes | None, kind: type = object) -> Any:
    """A stored JSON value; None unless it is one of this kind."""
    try:
        value = json.loads(stored or "null")
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, kind) else None


def is_name(value: Any) -> bool:
    """Whether a value is a text that a key can hold."""
    if type(value) is not str:
        return False
    if len(value) < NAME_BYTES_MAX // 2 and value.isascii():
        return True
    return not _SURROGATE.search(value) and len(value.encode()) + value.count("\0") <= NAME_BYTES_MAX


def is_names(value: Any) -> bool:
    """Whether a value is a list of such texts."""
    return type(value) is list and all(map(is_name, value))


def _is_time(value: Any) -> bool:
    return type(value) in {float, int} and abs(value) < 1e18


def _is_count(value: Any) -> bool:
    return type(value) is int and 0 <= value < 2**53


def _is_text(value: Any) -> bool:
    return type(value) is str


def _is_part(value: Any) -> object:
    if type(value) is not str:
        return value is True
    text = "".join(value.split())  # some languages break base64 into lines
    return value.isascii() and len(text) % 4 == 0 and _BASE64.fullmatch(text)


def _is_event(value: Any) -> bool:
    match value:
        case [number, at, str(), *_]:
            return _is_count(number) and (at is None or _is_time(at))
    return False


_TESTS: Final[dict[str, Test]] = {
    **dict.fromkeys(("id", "queue", "lane", "worker", "behind"), is_name),
    **dict.fromkeys(("enqueued", "due", "started", "finished", "expires", "held", "backoff"), _is_time),
    **dict.fromkeys(("attempts", "attempts_before", "attempts_max", "failures", "dropped"), _is_count),
    **dict.fromkeys(("claim", "run_us"), _is_count),
    **dict.fromkeys(("error", "broken", "damaged"), _is_text),
    **dict.fromkeys(("arguments", "result"), _is_part),
    **dict.fromkeys(("meta", "context", "trace"), lambda value: type(value) is dict),
    **dict.fromkeys(("earlier", "interrupted"), lambda value: type(value) is list and all(map(_is_event, value))),
    "task": lambda value: value and _is_text(value) and not _SURROGATE.search(value),
    "state": lambda value: value in STATES,
    "priority": lambda value: type(value) is int and abs(value) < 2**63,
    "keep": lambda value: _is_time(value) and KEY_TTL[0] <= value <= KEY_TTL[1],
    "timeout": lambda value: _is_time(value) and value > 0,
    "key": lambda value: _is_text(value) and _HEX.fullmatch(value),
    "after": is_names,
    "on_failure": lambda value: is_names(value) and len(value) <= HOOKS_MAX,
    "error_type": lambda value: value is None or _is_text(value),
    "failed": lambda value: type(value) is list and len(value) == 2 and _is_event([*value, ""]),
}
_ALWAYS: Final[dict[str, Any]] = {"id": "", "task": "(unknown)", "queue": "default", "state": "waiting", "lane": ""} | {
    "priority": 0,
    "arguments": True,
    "attempts": 0,
    "enqueued": 0,
    "due": 0,
}
_REQUIRED: Final[dict[str | None, dict[str, Any]]] = {
    "running": _ALWAYS | {"worker": "", "claim": 0, "ahead": False, "started": 0, "attempts_max": 1, "backoff": 0},
    "done": _ALWAYS | {"finished": 0, "result": True},
    "dead": _ALWAYS | {"finished": 0},
    "cancelled": _ALWAYS | {"finished": 0},
}
"""The fields that a job has in each state, with their stand-ins."""

_TEXT, _COUNT, _COMMA = r'"[ !#-\[\]-~]*"', r"(?:0|[1-9]\d{0,14})", r'(?:,(?=")|(?=[\]}]))'
_USUAL_VALUES: Final = {
    "id|queue|lane|worker|behind": _TEXT,
    "enqueued|due|started|finished|expires|backoff": rf"{_COUNT}(?:\.\d+)?",
    "attempts|attempts_max|claim|run_us": _COUNT,
    "arguments|result": r'"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=)?"|true',
    "task": f'(?!""){_TEXT}',
    "state": f'"(?:{"|".join(STATES)})"',
    "priority": f"-?{_COUNT}",
    "keep|timeout": r"[1-9]\d{0,6}(?:\.\d+)?",
    "ahead|followed|progress": "true|false",
    "key": r'"(?:[0-9a-f]{2})*"',
    "on_failure": rf"\[(?:{_TEXT}{_COMMA}){{0,{HOOKS_MAX}}}\]",
    "meta|context|trace": rf"\{{(?:{_TEXT}:{_TEXT}{_COMMA})*\}}",
}
"""Texts that are sure to pass `_TESTS`. A light record with only such fields is tested in one step."""
_USUAL_FIELD: Final = "|".join(f'(?:{names})":(?:{value})' for names, value in _USUAL_VALUES.items())
_USUAL: Final = re.compile(rf'\{{(?:"(?:{_USUAL_FIELD}){_COMMA})*\}}'.encode())


def weight(record: Record) -> int:
    """About the bytes of one copy of a job and its keys, and of the jobs that its failure would enqueue."""
    size = len(json.dumps(record)) + _KEYS_BYTES
    if hooks := record.get("on_failure"):
        size += len(hooks) * (len(json.dumps([record.get("context"), record.get("trace")])) + _KEYS_BYTES)
    return size


def load(stored: bytes, **known: str) -> Record:
    """A job. Fields that are ``known`` from its keys count, rather than the stored ones."""
    fields, faults = parsed(stored, dict), []
    if fields is None:
        fields, faults = {}, ["it is no JSON object"]
    if known or len(stored) > _LIGHT_BYTES or not _USUAL.fullmatch(stored):
        fields |= known
        faults += _remove_faulty(fields, stored)
    required = _REQUIRED.get(fields.get("state"), _ALWAYS)
    if not fields.keys() >= required.keys():
        faults += [f"it lacks the field {name!r}" for name in required if name not in fields]
        fields = required | fields
    fields.setdefault("keep", KEEP_S)
    faults += _remove_contradictions(fields)
    if faults:
        fields["damaged"] = f"its record is damaged: {faults[0]}"
        if fields["state"] in UNFINISHED:
            fields.setdefault("error", fields["damaged"])
    return cast("Record", fields)


def _remove_faulty(fields: dict[str, Any], stored: bytes) -> list[str]:
    faults = _remove_deep(fields) if stored.count(b"[") + stored.count(b"{") > _DEPTH_MAX else []
    return faults + _remove_unfit(fields) + (_remove_heavy(fields) if len(stored) > _LIGHT_BYTES else [])


def _is_deep(value: Any) -> bool:
    level = [value]
    for _ in range(_DEPTH_MAX + 1):
        nested = [each.values() if type(each) is dict else each for each in level if type(each) in {dict, list}]
        if not nested:
            return False
        level = [*itertools.chain.from_iterable(nested)]
    return True


def _remove_deep(fields: dict[str, Any]) -> list[str]:
    deep = [name for name, value in fields.items() if _is_deep(value)]
    for name in deep:
        del fields[name]
    return [f"the field {name!a:.80} is nested more than {_DEPTH_MAX} levels deep" for name in deep]


def _remove_unfit(fields: dict[str, Any]) -> list[str]:
    """A null stands for a missing field."""
    unfit = [name for name, value in fields.items() if name in _TESTS and not _TESTS[name](value)]
    return [f"the field {name!r} cannot be {value!a:.80}" for name in unfit if (value := fields.pop(name)) is not None]


def _remove_heavy(fields: dict[str, Any]) -> list[str]:
    if (size := weight(cast("Record", fields))) <= RECORD_BYTES_MAX:
        return []
    for name in [*fields]:
        if name not in Record.__annotations__ or len(json.dumps(fields[name])) > NAME_BYTES_MAX:
            del fields[name]
    return [f"it takes {size} bytes, and may take {RECORD_BYTES_MAX}; its large fields were removed"]


def _remove_contradictions(fields: dict[str, Any]) -> Iterator[str]:
    if (lane := fields["lane"]) and lane != fields["task"] and not lane.startswith(fields["task"] + " (needs kvorum "):
        fields["lane"] = ""
        yield f"the lane {lane!a:.80} is not that of its task"
    if "key" in fields and not is_name(fields["task"]):
        del fields["key"]
        yield "the name of its task is too long for a job with a key"
    if "held" in fields and not fields.get("after"):
        del fields["held"]
        yield "it is held, but names no predecessors"
