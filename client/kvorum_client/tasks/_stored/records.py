"""What is known of a job, as plain values that can be sent to another process."""

from __future__ import annotations

import base64
import math
import re
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import date
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypedDict

from kvorum_client.database import KvorumError, TooLargeError
from kvorum_client.toolkit import codec_named, decode_value

if TYPE_CHECKING:
    from asyncio import Future
    from collections.abc import Callable

    from kvorum_client.database import Codec


class JobNotFoundError(KvorumError):
    """The job does not exist: it was deleted or purged, or the transaction that enqueues it has not committed."""


class Record(TypedDict, total=False):
    """A job as it is stored; docs/internals/formats/tasks.md explains each field. Fields of later releases are kept."""

    # From the producer.
    id: str
    task: str
    queue: str
    lane: str
    priority: int
    state: str
    arguments: str | Literal[True]
    json: Literal[True]
    enqueued: float
    due: float
    keep: float
    attempts: int
    key: str
    behind: str
    meta: dict[str, Any]
    trace: dict[str, str]
    context: dict[str, Any]
    on_failure: list[str]
    after: list[str]
    expires: float
    timeout: float

    # From joins.
    held: float
    broken: str
    followed: bool
    dropped: int

    # From the latest claim.
    worker: str
    claim: int
    ahead: bool
    started: float
    attempts_max: int
    backoff: float
    progress: Literal[True]

    # From the ends of attempts.
    result: str | Literal[True]
    finished: float
    failures: int
    error: str
    error_type: str | None
    failed: tuple[int, float]
    earlier: list[tuple[int, float | None, str]]
    interrupted: list[tuple[int, float, str]]
    attempts_before: int
    run_us: int
    suspect: bool
    alone: bool

    # From `damage.load`.
    damaged: str


class Misfiled(dict[str, Any]):
    """A record that was found under another entry than its fields name. A changed copy of it is a plain record."""

    entry: bytes


type Stack = tuple[tuple[str, int, str], ...]
"""The file, line and function of each frame, the outermost first."""

UNFINISHED: Final = ("waiting", "delayed", "running")
FINISHED: Final = ("done", "dead", "cancelled")
STATES: Final = UNFINISHED + FINISHED
KEEP_S: Final = 86_400.0
RESULTS_BYTES_MAX: Final = 4 * 1024 * 1024
"""Of all the predecessors of a job."""

current: Final[ContextVar[JobInfo | None]] = ContextVar("kvorum job", default=None)
"""The job whose task is running here."""


def urgency(record: Record) -> tuple[int, float, str]:
    """Sorts jobs into the order in which they are claimed."""
    return -record["priority"], record["due"], record["id"]


@dataclass(frozen=True)
class Options:
    """The options of a task, as given to `Tasks.task`. Times are in seconds."""

    queue: str = "default"
    priority: int = 0
    attempts: int = 5
    backoff: float = 1.0
    final: tuple[type[BaseException], ...] = ()
    timeout: float | None = None
    limit: int | None = None
    keep: float = KEEP_S
    soft_timeout: float | None = None
    expires: float | None = None


class Claim(NamedTuple):
    """A worker's right to run a job once."""

    record: Record
    arguments: bytes
    version: int
    """Of the commit that made it."""
    is_repeated: bool = False
    """The attempt has begun before, in a child that has ended. Its ``tr`` may have committed there."""
    results: tuple[bytes, ...] = ()
    """Of the jobs that it has waited for."""
    is_once: bool = False
    """The job must not start again after an interruption."""


class Leftovers(NamedTuple):
    """Threads or processes of a job with a limit that outlast its attempt."""

    ended: Future[None]
    kill: Callable[[], None]


class Outcome(NamedTuple):
    """How an attempt has ended."""

    kind: Literal["done", "committed", "failed", "returned"]
    """``committed``: the task's transaction has ended the job. ``returned``: it goes back, and keeps its attempt."""
    result: bytes = b""
    error: str = ""
    """Why it has failed. For a job that goes back after it has begun, why it was stopped."""
    error_type: str | None = None
    final: bool = False
    """No further attempt, however many are left."""
    after: float | None = None
    """Seconds until the next attempt, instead of the back-off."""
    alone: bool = False
    """The job has crashed or blocked its child, so its further attempts share none."""
    leftovers: Leftovers | None = None
    logged: bool = False
    """The process that ran the task has logged the failure."""
    stack: Stack = ()
    """Where the task stood, if it was stopped or has crashed."""
    run_us: int = 0
    """How long the task's function took, if it has returned."""
    progress: bytes = b""
    """The last that the task has reported."""


class FailedAttempt(NamedTuple):
    """An attempt of a job that has failed."""

    number: int
    """The number of the failure, from 1. A manual retry does not reset the numbering."""
    at: float | None
    """The Unix timestamp of the failure; None if the stored job lacks it."""
    error: str


class Interruption(NamedTuple):
    """A start of a job that was interrupted, and does not count as an attempt."""

    number: int
    """The number of the interruption, from 1."""
    at: float
    reason: str


def attempts_begun(record: Record) -> int:
    """Count a job's attempts, also before a retry by hand, but not that of a ``broken`` follower: it calls no task."""
    return record.get("attempts_before", 0) + (0 if "broken" in record else record["attempts"])


def failed_attempts(record: Record) -> list[FailedAttempt]:
    """The failures that a job has kept, oldest first."""
    found = [FailedAttempt(*each[:3]) for each in record.get("earlier", ())]
    if "error" in record and (number := record.get("failures")) and record.get("dropped") != number:
        noted, at = record.get("failed", (0, None))
        found.append(FailedAttempt(number, at if noted == number else None, record["error"]))
    return found


def _for_json(value: object) -> Any:
    """A codec may give values that JSON lacks."""
    if isinstance(value, Mapping):
        return {str(_for_json(name)): _for_json(each) for name, each in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [*map(_for_json, value)]
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, int | None) or (isinstance(value, float) and math.isfinite(value)):
        return value
    return value.isoformat() if isinstance(value, date) else str(value).encode(errors="replace").decode()


_IN_JSON: Final = (
    *("id", "task", "queue", "state", "priority", "meta", "after", "attempts", "attempts_max", "starts", "progress"),
    *("error", "error_type", "error_message", "worker", "run_s"),
    *("enqueued_at", "due_at", "expires_at", "started_at", "finished_at"),
)


class JobInfo:
    """A snapshot of a job: its state, attempts, errors and result. Attributes ending in ``_at`` are Unix timestamps."""

    def __init__(self, record: Record, codec: Codec, arguments: bytes | None, result: bytes | None = None) -> None:
        self.id: str = record["id"]
        self.task: str = record["task"]
        self.queue: str = record["queue"]
        self.state: str = record["state"]
        """The job's state: ``waiting``, ``delayed``, ``running``, ``done``, ``dead`` or ``cancelled``."""
        self.priority: int = record["priority"]
        self.attempts: int = record["attempts"]
        """The number of attempts that have started. Inside a task, the number of the current attempt."""
        self.attempts_max: int | None = record.get("attempts_max")
        """The maximum number of attempts that the task allows; None until a worker has claimed the job."""
        self.error: str | None = record.get("error")
        """The error of the latest failed attempt, or the reason why kvorum cancelled the job."""
        self.error_type: str | None = record.get("error_type")
        """The module and class name of the exception in `error`; None if there was no exception."""
        self.enqueued_at: float = record["enqueued"]
        self.due_at: float = record.get("held", record["due"])
        """The time at which the next attempt is due, or the latest attempt was due."""
        self.started_at: float | None = record.get("started")
        """When the latest attempt was claimed."""
        self.finished_at: float | None = record.get("finished")
        self.worker: str | None = record.get("worker")
        """The worker that claimed the latest attempt."""
        self.trace: dict[str, str] = record.get("trace", {})
        """The producer's trace context, for ``opentelemetry.propagate.extract``."""
        self.meta: dict[str, Any] = record.get("meta", {})
        self.context: dict[str, Any] = record.get("context", {})
        """The context that `Tasks.carry` captured when the job was enqueued."""
        self.progress: Any = None
        """The latest value that the task passed to `report_progress`."""
        self.after: list[str] = record.get("after", [])
        """The ids of the jobs that this job depends on, from ``using(after=...)``."""
        self.expires_at: float | None = record.get("expires")
        """The time at which the job is cancelled if it has not started; None if the job never expires."""
        self.soft_timed_out = False
        """Inside a task: whether the soft timeout has passed. If not, a CancelledError means a stop by the worker."""
        self._results: tuple[bytes, ...] = ()
        self.stored_arguments = arguments
        """The encoded arguments; None if they are large and were not loaded. ``stored_result`` works alike."""
        self.stored_result = result
        self._codec = codec
        self._record = record

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Give defaults to the attributes that the pickles of 0.4.0 and 0.5.0 lack."""
        self.attempts_max = self.expires_at = self.progress = None
        self.context, self.after, self._results = {}, [], ()
        self.soft_timed_out = False
        self._record = {"attempts": state["attempts"]}
        vars(self).update(state)

    @property
    def arguments(self) -> tuple[list[Any], dict[str, Any]]:
        """The job's arguments, as ``(args, kwargs)``."""
        found = self._decoded("arguments", self.stored_arguments)
        match found:
            case [[*_], {}]:
                return found[0], found[1]
        msg = f"a job's arguments must be [args, kwargs], such as [[2, 3], {{}}], not {found!r:.80}"
        raise ValueError(msg)

    @property
    def result(self) -> Any:
        """The task's return value; None until the job is done."""
        if self.stored_result is None and self.state != "done":
            return None
        return self._decoded("result", self.stored_result)[0]

    @property
    def errors(self) -> list[FailedAttempt]:
        """The job's first failed attempt and its latest four, oldest first. All but the last error are shortened."""
        return failed_attempts(self._record)

    @property
    def interruptions(self) -> list[Interruption]:
        """The job's interrupted starts, which count as no attempt: the first and the latest four, oldest first."""
        return [Interruption(*each[:3]) for each in self._record.get("interrupted", ())]

    @property
    def starts(self) -> int:
        """How often the job has started: all attempts, also those before a manual retry, plus all interruptions."""
        interrupted = max((each.number for each in self.interruptions), default=0)
        return attempts_begun(self._record) + interrupted

    @property
    def run_s(self) -> float | None:
        """The run time of the task's function in seconds; None until the job is done, or if none was stored."""
        return self._record["run_us"] / 1e6 if "run_us" in self._record else None

    @property
    def results(self) -> list[Any]:
        """The return values of the jobs in `after`, in that order. Available only through `current_job`."""
        if len(self._results) != len(self.after):
            msg = f"only the task of job {self.id} has these results, as current_job().results"
            raise ValueError(msg)
        if b"" in self._results:
            share, large = RESULTS_BYTES_MAX // len(self.after), self.after[self._results.index(b"")]
            msg = f"each of {len(self.after)} results may have {share} bytes, and that of job {large} has more"
            raise TooLargeError(msg)
        return [self._decoded("results", each)[0] for each in self._results]

    @property
    def error_message(self) -> str | None:
        """The message of the exception in `error`, without its traceback and its class."""
        if self.error is None or self.error_type is None:
            return self.error
        names = [self.error_type, self.error_type.removeprefix("builtins.").removeprefix("__main__.")]
        name = "|".join(map(re.escape, names))
        last = re.split(r"(?m)^(?:  \+ Exception Group )?Traceback \(most recent call last\):\n(?=  )", self.error)[-1]
        found = re.search(rf"(?m)^(?:{name})(?:: ((?s:.*))|$)|^  \| (?:{name}): (.*)", last)
        return self.error.rpartition("\n")[2] if found is None else found[1] or found[2] or ""

    def to_dict(self) -> dict[str, Any]:
        """
        The job as JSON values, for a view to return. docs/tasks/reference.md lists the fields.

        ``arguments`` is ``[args, kwargs]``. Each entry of ``errors`` and ``interruptions`` is a dict.

        With ``values=cbor``, bytes become base64, and dates become ISO 8601. Any other value that JSON lacks becomes
        its ``str``.
        """
        fields = {name: getattr(self, name) for name in _IN_JSON} | {
            "arguments": None if self.stored_arguments is None else self._decoded("arguments", self.stored_arguments),
            "result": None if self.stored_result is None else self.result,
            "errors": [each._asdict() for each in self.errors],
            "interruptions": [each._asdict() for each in self.interruptions],
        }
        return {name: _for_json(value) for name, value in fields.items()}

    def _decoded(self, part: str, stored: bytes | None) -> Any:
        """Both parts are lists, so their first byte tells JSON from CBOR: jobs outlive a change of ``values=``."""
        if stored is None:
            msg = f"this listing has no room for the {part} of job {self.id}: call app.job(id).info()"
            raise ValueError(msg)
        codec = codec_named("json") if part == "arguments" and "json" in self._record else self._codec
        if type(codec).__module__.startswith("kvorum_client."):
            name = {b"[": "json", b"\x81": "cbor", b"\x82": "cbor", b"\xd9": "cbor"}.get(stored[:1])
            codec = codec if name is None else codec_named(name)
        return decode_value(codec, self.id, stored)

    def __repr__(self) -> str:
        return f"JobInfo(id={self.id!r}, task={self.task!r}, state={self.state!r}, attempts={self.attempts})"


class TaskQueueStats(NamedTuple):
    """The job counts of a task queue."""

    waiting: int
    delayed: int
    """The number of delayed jobs. A job that is due counts as delayed until a worker notices it."""
    running: int
    dead: int
    done: int
    """The number of jobs done since the queue was created. `cancelled` and `failures` are such totals too."""
    cancelled: int
    failures: int
    """The number of failed attempts."""
    paused: bool
    oldest_due_at: float | None
    """The earliest due time, as a Unix timestamp, of the jobs that are next in line or are delayed and overdue."""

    def to_dict(self) -> dict[str, Any]:
        """Return the fields as a dict, for a JSON response. The tuple itself would serialize as a list."""
        return self._asdict()


class WorkerInfo(NamedTuple):
    """A worker that is registered in the database."""

    id: str
    name: str
    """The worker's host and process id."""
    queues: list[str]
    slots: int
    started_at: float
    alive: bool
    """Whether the worker's lease is still valid. If not, another worker removes it and requeues its jobs."""


class ScheduleInfo(NamedTuple):
    """A snapshot of a schedule. A schedule declared in code appears as the last worker that ran it knew it."""

    name: str
    task: str
    queue: str
    when: str
    last_at: float | None
    """The Unix timestamp at which the schedule last enqueued a job."""
    next_at: float | None
    """The next due time as a Unix timestamp; None while the schedule is paused, and in the past while it is late."""
    job: str | None
    """The id of the schedule's latest job."""
    paused: bool = False
    stored: bool = False
    """True if `Tasks.set_schedule` stored the schedule, False if `Tasks.schedule` declared it."""
