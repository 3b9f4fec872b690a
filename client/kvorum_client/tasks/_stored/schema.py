"""
The keys of tasks (docs/internals/formats/tasks.md). No other module spells a key, or reads one by position.

`JOB.key(space, id)` builds a key, `DELAYED.range(space, queue)` gives a range, and `store.parse(key).id` reads a field.
"""

from __future__ import annotations

from functools import lru_cache
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client.tasks._stored.records import FINISHED, STATES, Misfiled
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client.database import Subspace
    from kvorum_client.tasks._stored.records import Record

TASKS: Final = "kvorum.tasks"
_KINDS: Final[dict[bytes, dict[tuple[Any, ...], Kind]]] = {}  # by their packed head, then by their tag


class Key:
    """A parsed key. It has the fields of its kind; a field that a foreign key lacks raises IndexError."""

    __slots__ = ()
    kind: Kind
    surplus: tuple[Any, ...]  # the elements after the last field; only a foreign key has any
    id: str
    follower: str
    queue: str
    lane: str
    negated_priority: int
    task: str
    name: str
    worker: str
    claim: int
    why: str
    time_us: int

    @property
    def time(self) -> float:
        """In seconds since 1970; 0 if a foreign key has no such time."""
        time_us = self.get("time_us")
        return time_us / 1e6 if isinstance(time_us, int | float) and abs(time_us) < 1e30 else 0

    def get(self, field: str) -> object:
        """A field of a key that may be foreign; None if the key lacks it."""
        try:
            return getattr(self, field, None)
        except IndexError:
            return None


class Kind:
    """A kind of key. Its elements are the ``head``, the first field, the fixed ``tag``, and the other fields."""

    def __init__(self, head: str, fields: str = "", tag: tuple[str | None, ...] = ()) -> None:
        self.fields, self._head, self._tag = fields.split(), head, tag
        self._packed_head = pack((head,))
        members = {name: property(itemgetter(at + len(tag) if at else 0)) for at, name in enumerate(self.fields)}
        members["surplus"] = property(itemgetter(slice(len(tag) + len(self.fields), None)))
        # A tuple is the cheapest object to make. Type checkers see only `Key`, and so refuse an index.
        self.record: Callable[..., Key] = type("Key", (Key, tuple), {"__slots__": (), "kind": self, **members})
        self.stem = lru_cache(256, typed=True)(lambda first, *rest: pack((first, *tag, *rest), self._packed_head))
        """First fields that the keys of many jobs share, without the prefix of their space."""
        _KINDS.setdefault(self._packed_head, {})[tag] = self

    def key(self, space: Subspace, *values: Any) -> bytes:
        """The key with these fields. With only the first fields, it is how all such keys begin."""
        if self._tag:
            values = values[:1] + self._tag + values[1:]
        return pack(values, space.prefix + self._packed_head)

    def range(self, space: Subspace, *values: Any) -> tuple[bytes, bytes]:
        """The range of the keys that continue after these fields, whatever their kind."""
        return space.range((self._head, *values[:1], *self._tag, *values[1:]))

    def starting_with(self, space: Subspace, text: str) -> tuple[bytes, bytes]:
        """The range of the keys whose first field begins with a text."""
        stem = self.key(space, text).removesuffix(b"\x00")
        return stem, stem + b"\xff"


FORMAT: Final = Kind("format")
JOB: Final = Kind("job", "id")
PARTS: Final = {part: Kind(part, "id") for part in ("arguments", "result", "progress")}
PAUSE: Final = Kind("queue", "queue", tag=("waiting", None))
WAITING: Final = Kind("queue", "queue lane negated_priority time_us id", tag=("waiting",))
DELAYED: Final = Kind("queue", "queue time_us id", tag=("delayed",))
RUNNING: Final = Kind("queue", "queue worker claim", tag=("running",))
ENTRY: Final = Kind("queue", "queue state time_us id")  # of a finished job; the other entries begin alike
COUNT: Final = Kind("count", "queue name")
TOTAL: Final = Kind("count", "queue task name", tag=("task",))
UNIQUE: Final = Kind("key", "task packed_key")
SLOT: Final = Kind("slot", "task worker claim")
WORKER: Final = Kind("worker", "worker")
ALIVE: Final = Kind("worker", "worker", tag=("alive",))
CHECK: Final = Kind("worker", "worker", tag=("check",))
CLAIMING: Final = Kind("claiming", "worker")
PLACE: Final = Kind("place", "crew roster lot worker")
DECLARED: Final = Kind("schedule", "name")
STORED: Final = Kind("stored", "name")
DUE: Final = Kind("due", "queue time_us name")
SKIPPING: Final = Kind("skipping", "queue time_us name")
ENDED: Final = Kind("ended", "name")
NUDGE: Final = Kind("nudge", "name")
JOIN: Final = Kind("join", "follower")  # no key itself, but the range of the next two kinds
AWAITED: Final = Kind("join", "follower id", tag=("for",))
COPY: Final = Kind("join", "follower id", tag=("result",))
FOLLOWER: Final = Kind("follower", "id follower")
HOOKS: Final = Kind("hooks", "queue")
REVIEW: Final = Kind("review", "time_us id why")
PROBE: Final = Kind("probe", "id")
UNKNOWN: Final = Kind("")


def microseconds(time: float) -> int:
    """A time as keys hold it."""
    return round(time * 1e6)


class Keys:
    """The keys of the tasks in a program's subspace."""

    def __init__(self, space: Subspace) -> None:
        self.space = space / TASKS

    def parse(self, key: bytes) -> Key:
        """The record of a key in `space`."""
        begin = len(self.space.prefix)
        end = key.find(0, begin) + 1
        if (kinds := _KINDS.get(key[begin:end])) is None:
            return UNKNOWN.record()
        try:
            parts = unpack(key, end)
        except ValueError:
            return UNKNOWN.record()
        return (kinds.get(parts[1:3]) or kinds.get(parts[1:2]) or kinds[()]).record(parts)

    def lane_of(self, key: bytes) -> str | None:
        """The lane of a waiting entry; None if a foreign key has none."""
        return lane if isinstance(lane := self.parse(key).get("lane"), str) else None

    def list_of(self, key: bytes) -> tuple[str, str]:
        """The queue and the state of an entry, whatever follows them in its key."""
        begin = len(ENTRY.key(self.space))
        end = begin + key[begin:].replace(b"\x00\xff", b"..").index(0) + 1  # a text escapes its zero bytes
        queue = str(unpack(key[:end], begin)[0])
        return queue, next(state for state in STATES if key.startswith(pack((state,)), end))

    def entry(self, record: Record) -> bytes:
        """A job's key in the list of its state."""
        if isinstance(found := cast("object", record), Misfiled):
            return found.entry
        state, queue, prefix = record["state"], record["queue"], self.space.prefix
        if state == "running":
            return pack((record["claim"],), prefix + RUNNING.stem(queue, record["worker"]))
        is_waiting = state == "waiting"
        stem = WAITING.stem(queue, record["lane"], -record["priority"]) if is_waiting else ENTRY.stem(queue, state)
        return pack((microseconds(record["finished" if state in FINISHED else "due"]), record["id"]), prefix + stem)

    def span(self, queue: str, state: str, *more: Any) -> tuple[bytes, bytes]:
        """The range of a list. That of waiting jobs begins with the `pause_key`."""
        return ENTRY.range(self.space, queue, state, *more)

    def pause_key(self, queue: str) -> bytes:
        """The key that pauses a queue. It stands first in line, so that a worker learns of it without another read."""
        return PAUSE.key(self.space, queue)
